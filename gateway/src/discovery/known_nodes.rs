//! The nodes of a cluster: the list that a quorum has confirmed, or the best of the sources that need none.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use roadstead_config::ExpectedStatus;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{ExpectedProof, NodeInfo};

/// Longer than the polling interval and an election together.
const CONFIRMED_FOR: Duration = Duration::from_secs(3);

/// After the quorum has returned, a node that started meanwhile needs up to 20 s to prove its storage and to join.
const JOINS_WITHIN: Duration = Duration::from_secs(30);

/// The nodes with a lease, according to one source.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct NodeList {
    pub(super) nodes: Vec<NodeInfo>,
    /// The log's time of the last join, by which lists are compared: health checks find the nodes that have left.
    pub(super) last_join: u64,
    pub(super) expect: Option<ExpectedStatus>,
    /// Only in a saved list: the cluster's id.
    pub(super) cluster: Option<String>,
    /// Only in a saved list: see [`KnownNodes::record_auth`].
    pub(super) protected: BTreeSet<String>,
}

#[derive(Debug, Default)]
pub(super) struct KnownNodes {
    list: NodeList,
    /// The first and the last of the quorum's answers without a gap between them.
    confirmed: Option<(Instant, Instant)>,
    /// Nodes without a lease by name, and when a member last reported each.
    announced: BTreeMap<String, (NodeInfo, Instant)>,
    pub(super) fallback: Vec<NodeInfo>,
    protected: BTreeSet<String>,
    /// The cluster's id.
    pub(super) cluster: Option<String>,
    pub(super) has_asked_members: bool,
    pub(super) has_resolved_fallback: bool,
}

impl KnownNodes {
    pub(super) fn is_unconfirmed(&self) -> bool {
        let confirmed = self.confirmed;
        confirmed.is_none_or(|(_, last)| last.elapsed() > CONFIRMED_FOR)
    }

    pub(super) fn last_join(&self) -> u64 {
        self.list.last_join
    }

    pub(super) fn is_complete(&self) -> bool {
        self.confirmed.is_some() || (self.has_asked_members && self.has_resolved_fallback)
    }

    /// A node that asks for a login before the cluster enforces one stays listed, and closes the cluster. That ends when
    /// the node is open again, when the cluster takes the demand over, or when a quorum does not list the node.
    pub(super) fn record_auth(&mut self, node: &str, is_protected: bool) {
        if !is_protected {
            self.protected.remove(node);
        } else if self.list.expect != Some(ExpectedStatus::Unauthorized) {
            self.protected.insert(node.to_owned());
            self.forget_unlisted();
        }
    }

    /// Forgets the nodes that have not joined, once they had the time.
    fn forget_unlisted(&mut self) {
        let confirmed = self.confirmed.filter(|_| !self.is_unconfirmed());
        if confirmed.is_some_and(|(first, _)| first.elapsed() > JOINS_WITHIN) {
            self.announced.clear();
            self.fallback.clear();
            let listed = &self.list.nodes;
            self.protected
                .retain(|name| listed.iter().any(|node| node.name == *name));
        }
    }

    /// Takes over the answer of a quorum.
    pub(super) fn confirm(&mut self, list: NodeList) {
        let now = Instant::now();
        let continued = self.confirmed.filter(|_| !self.is_unconfirmed());
        let first = continued.map_or(now, |(first, _)| first);
        self.confirmed = Some((first, now));
        self.list = list;
        if self.list.expect == Some(ExpectedStatus::Unauthorized) {
            self.protected.clear();
        }
        self.forget_unlisted();
    }

    /// Considers a list that may be old. It can demand a login, and never lifts that demand.
    pub(super) fn suggest(&mut self, list: NodeList, source: &str) {
        if !self.is_unconfirmed() {
            return;
        }
        if self.list.expect != Some(ExpectedStatus::Unauthorized) {
            self.list.expect = list.expect.or(self.list.expect);
        }
        let rank = |it: &NodeList| (!it.nodes.is_empty(), it.last_join);
        if rank(&list) > rank(&self.list) {
            tracing::info!(
                nodes = list.nodes.len(),
                "no quorum of the metadata service answers; using the node list from {source}"
            );
            (self.list.nodes, self.list.last_join) = (list.nodes, list.last_join);
        }
    }

    /// Takes over the nodes that one member has heard from. Others stay for a while: it may just have started.
    pub(super) fn add_announced(&mut self, nodes: impl Iterator<Item = NodeInfo>) {
        let now = Instant::now();
        self.announced
            .retain(|_, (_, at)| at.elapsed() <= JOINS_WITHIN);
        self.announced
            .extend(nodes.map(|node| (node.name.clone(), (node, now))));
    }

    /// All nodes, each once.
    pub(super) fn nodes(&self) -> Vec<NodeInfo> {
        // Without a quorum the gateway cannot know whether a node has a lease; the node refuses writes itself.
        let takes_writes = self.is_unconfirmed();
        let unlisted = self.announced.values().map(|(node, _)| node);
        let protected = self.protected.iter().filter_map(|it| NodeInfo::parse(it));
        let unlisted = unlisted.chain(&self.fallback).cloned().chain(protected);
        let unlisted = unlisted.map(|node| NodeInfo {
            takes_writes,
            ..node
        });
        let demanded = (!self.protected.is_empty()).then_some(ExpectedStatus::Unauthorized);
        let (expect, mut names) = (demanded.or(self.list.expect), BTreeSet::new());
        let all = self.list.nodes.iter().cloned().chain(unlisted);
        all.filter(|node| names.insert(node.name.clone()))
            .map(|node| NodeInfo {
                expect,
                proof: Some(self.proof(&node.name)),
                ..node
            })
            .collect()
    }

    fn proof(&self, name: &str) -> ExpectedProof {
        let nodes = &self.list.nodes;
        let is_listed = nodes.iter().any(|node| node.name == name);
        ExpectedProof {
            // Until they have joined a new metadata service, nodes do not know its id.
            cluster: self.cluster.clone().filter(|_| !nodes.is_empty()),
            is_advertised: is_listed || self.announced.contains_key(name),
        }
    }

    /// The list for the next start, unless nothing is known.
    pub(super) fn to_save(&self) -> Option<NodeList> {
        let mut list = self.list.clone();
        let is_listed = |name: &str| self.list.nodes.iter().any(|node| node.name == name);
        let unlisted = self.announced.values().map(|(node, _)| node);
        list.nodes
            .extend(unlisted.filter(|node| !is_listed(&node.name)).cloned());
        list.cluster.clone_from(&self.cluster);
        list.protected.clone_from(&self.protected);
        (!list.nodes.is_empty() || !list.protected.is_empty()).then_some(list)
    }

    /// The effect of an unreachable metadata service, for the log.
    pub(super) fn consequence(&self) -> &'static str {
        if !self.list.nodes.is_empty() {
            "keeping the last node list"
        } else if !self.announced.is_empty() {
            "using the nodes that have announced themselves to a member"
        } else if self.fallback.is_empty() {
            "no node of the cluster is known. To start without any member, a gateway needs metadata.dir or gateway.fallback"
        } else {
            "using the nodes of gateway.fallback"
        }
    }
}

impl NodeList {
    /// JSON. A later version may add fields.
    pub(super) fn encode(&self, members: &[String]) -> Vec<u8> {
        let node = |node: &NodeInfo| json!({"address": node.name, "draining": node.draining});
        let mut saved = json!({
            "expect": self.expect.map(|status| if status == ExpectedStatus::Ok { 200 } else { 401 }),
            "last_join": self.last_join,
            "members": members,
            "nodes": self.nodes.iter().map(node).collect::<Vec<_>>(),
        });
        // A gateway of 1.2.0 that reads this file demands a proof only of the nodes in `proving`.
        let proving = self.nodes.iter().map(|node| node.name.clone()).collect();
        for (field, names) in [("protected", &self.protected), ("proving", &proving)] {
            if !names.is_empty() {
                saved[field] = json!(names);
            }
        }
        if let Some(cluster) = &self.cluster {
            saved["cluster"] = json!(cluster);
        }
        saved.to_string().into_bytes()
    }

    /// `None` for damaged bytes, and for the list of a cluster that has none of these members.
    pub(super) fn decode(bytes: &[u8], members: &[String]) -> Option<Self> {
        let saved: Value = serde_json::from_slice(bytes).ok()?;
        let mut its_members = saved["members"].as_array()?.iter();
        its_members.find(|its| members.iter().any(|own| *its == own))?;
        let node = |node: &Value| {
            Some(NodeInfo {
                draining: node["draining"].as_bool()?,
                ..NodeInfo::parse(node["address"].as_str()?)?
            })
        };
        let protected = saved["protected"].as_array().into_iter().flatten();
        Some(Self {
            protected: protected
                .filter_map(Value::as_str)
                .map(str::to_owned)
                .collect(),
            cluster: saved["cluster"].as_str().map(str::to_owned),
            nodes: saved["nodes"].as_array()?.iter().filter_map(node).collect(),
            last_join: saved["last_join"].as_u64()?,
            expect: saved["expect"].as_u64().map(|status| match status {
                200 => ExpectedStatus::Ok,
                _ => ExpectedStatus::Unauthorized,
            }),
        })
    }
}

#[cfg(test)]
mod tests;
