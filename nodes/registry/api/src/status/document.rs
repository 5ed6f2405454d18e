//! The status as JSON, and the rows of its tables. Commands of other releases read it: add fields, and change none.

use std::collections::BTreeSet;
use std::time::Duration;

use roadstead_metadata_client::{MemberAnswer, StatusResponse};
use serde_json::{Value, json};

use super::{ClusterReport, PushService, Status};
use crate::cluster_state::NodeStatus;
use crate::node_reports::QuotaLimit;

/// A member of the metadata service.
#[derive(Debug)]
pub struct MemberStatus {
    pub address: String,
    /// `None` if it does not answer.
    pub version: Option<String>,
    /// `leader`, `voter` or `learner`, or the reason why it has stopped.
    pub role: String,
    pub has_problem: bool,
    pub running: Option<Duration>,
}

impl Status {
    pub fn document(&self) -> Value {
        let problems: Vec<_> = self
            .problems
            .iter()
            .map(|problem| &problem.sentence)
            .collect();
        json!({
            "summary": self.summary.text,
            "problems": problems,
            "serves_pulls": self.summary.serves_pulls,
            "accepts_pushes": self.summary.pushes == PushService::Accepted,
            "uploads": self.uploads,
            "free_space": self.disk.map(|disk| disk.to_string()),
            "collection": self.collection,
            "configuration": self.setup.configuration,
            "login": self.setup.login,
            "tls": self.setup.has_tls,
            "quotas": self.quotas_in_force(),
            "machines": self.cluster.as_ref().map_or_default(machines),
            "parts": self.parts(),
        })
    }

    /// The quotas that each running server enforces. `None` if none tells.
    fn quotas_in_force(&self) -> Option<Vec<QuotaLimit>> {
        if self.cluster.is_none() {
            return self.setup.quotas.clone();
        }

        let of_nodes = self.nodes().iter().filter_map(|node| node.setup()?.quotas);
        of_nodes.reduce(|mut common, of_node| {
            common.retain(|quota| of_node.contains(quota));
            common
        })
    }

    pub fn members(&self) -> Vec<MemberStatus> {
        let Some(cluster) = &self.cluster else {
            return Vec::new();
        };

        let member = |(address, answer): &MemberAnswer| {
            let status = answer.as_ref().ok();
            MemberStatus {
                address: address.clone(),
                version: status.map(|status| status.version.clone()),
                role: status.map_or_else(|| "no answer".to_owned(), role),
                has_problem: status
                    .is_none_or(|status| status.leader.is_none() || !status.failure.is_empty()),
                running: status.map(|status| Duration::from_secs(status.up_seconds)),
            }
        };
        cluster.answers.iter().map(member).collect()
    }

    fn parts(&self) -> Vec<Value> {
        let mut parts = Vec::new();
        let mut add = |kind: &str, name: &str, state: &str, version: Option<&str>| {
            let machine = self.machine_of(kind, name);
            parts.push(json!({"kind": kind, "name": name, "state": state, "version": version, "machine": machine}));
        };

        for gateway in &self.gateways {
            add(
                "gateway",
                &gateway.name,
                &gateway.state(),
                Some(&gateway.version),
            );
        }
        for node in self.nodes() {
            add("node", &node.address, node.state(), Some(&node.version));
        }
        for member in self.members() {
            add(
                "member",
                &member.address,
                &member.role,
                member.version.as_deref(),
            );
        }
        for mirror in &self.mirrors {
            let name = format!("{} {}", mirror.prefix, mirror.url);
            add("mirror", name.trim_start(), &mirror.state(), None);
        }
        for peer in self.peers() {
            add("peer", &peer.status.name, peer.state.label(), None);
        }
        parts
    }

    /// The machine that runs a part. Its gateway and its member have the machine's address, and its node has that for clients.
    fn machine_of(&self, kind: &str, name: &str) -> Option<&String> {
        let cluster = self.cluster.as_ref()?;
        cluster.machines().find(|machine| match kind {
            "gateway" | "member" => *machine == name,
            "node" => cluster
                .node_of(machine)
                .is_some_and(|node| node.address == name),
            _ => false,
        })
    }
}

fn machines(cluster: &ClusterReport) -> Vec<Value> {
    let is_blind = cluster.is_blind();
    let machine = |address: &String| {
        let node = cluster.node_of(address);
        let member = cluster.answer_at(address);

        let state = if node.is_none() && cluster.state.failed_starts.contains_key(address) {
            "cannot start"
        } else if !cluster.is_down(address) {
            node.map_or("not serving", NodeStatus::state)
        } else if is_blind {
            "no answer"
        } else {
            "down"
        };
        let version = member
            .map(|status| &status.version)
            .or_else(|| node.map(|node| &node.version));
        json!({"name": address, "state": state, "member": member.map(role), "version": version})
    };

    let addresses: BTreeSet<_> = cluster.machines().collect();
    addresses.into_iter().map(machine).collect()
}

fn role(status: &StatusResponse) -> String {
    if !status.failure.is_empty() {
        return format!("failed: {}", status.failure);
    }

    let votes = status
        .members
        .iter()
        .any(|member| member.id == status.id && member.voter);
    let role = match status.leader {
        None => "knows no leader",
        Some(leader) if leader == status.id => "leader",
        Some(_) if votes => "voter",
        Some(_) => "learner",
    };
    role.to_owned()
}
