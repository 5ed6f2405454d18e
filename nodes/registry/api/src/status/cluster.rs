//! The state of a cluster, from the answers of its members: the basis of `status` and of `cluster status`.

use std::collections::BTreeMap;
use std::time::Duration;

use roadstead_commands::MirrorSpaceStatus;
use roadstead_config::Config;
use roadstead_metadata_client::{
    AdminError, CLOCKS_APART, Certificate, Member, NodeId, Nodes, SettingChanges, StatusResponse,
    Timestamp, decode_nodes,
};

use crate::cluster_state::{ClusterState, NodeStatus, StoredReports};

/// The answers of the members, by address.
pub type MemberAnswers = Vec<(String, Result<StatusResponse, AdminError>)>;

/// The state of a cluster.
#[derive(Debug)]
pub struct ClusterReport {
    pub answers: MemberAnswers,
    pub nodes: Nodes,
    /// Whether the nodes come from a leader that a quorum confirms.
    pub has_quorum: bool,
    /// From the storage of the nodes, or why that could not be read.
    pub mirrors: Result<Vec<MirrorSpaceStatus>, String>,
    /// Sentences about nodes with different settings for retention.
    pub retention: Vec<String>,
    /// The nodes, also those without a lease, and the gateways.
    pub state: ClusterState,
    /// Why the reports in the storage are missing from the state.
    pub unread: Option<String>,
    /// `cluster.machines`.
    pub machines: Vec<String>,
    /// The time since each node last renewed its lease, if the leader was asked for it.
    pub last_renewed: BTreeMap<NodeId, Duration>,
}

/// The state of the metadata service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupState {
    Led(u64),
    /// A member hears a leader that the observer cannot call.
    OutOfReach,
    /// Too few voters answer: so many, of so many.
    NoQuorum(usize, usize),
    /// Enough voters answer, and there is no leader.
    NoLeader(usize, usize),
    Blank,
    Silent,
}

impl ClusterReport {
    /// `nodes` is the leader's answer, if there is one.
    pub fn new(answers: MemberAnswers, nodes: Option<Nodes>) -> Self {
        let has_quorum = nodes.is_some();
        let mut report = Self {
            answers,
            nodes: nodes.unwrap_or_default(),
            has_quorum,
            mirrors: Ok(Vec::new()),
            retention: Vec::new(),
            state: ClusterState::default(),
            unread: None,
            machines: Vec::new(),
            last_renewed: BTreeMap::new(),
        };

        // Without a quorum, the last leases that a member knows are the only ones to show.
        if !has_quorum && let Some(best) = report.best() {
            report.nodes = decode_nodes(&best.nodes).unwrap_or_default();
        }

        report.with_stored(Ok(StoredReports::default()))
    }

    #[must_use]
    pub fn with_stored(mut self, stored: Result<StoredReports, String>) -> Self {
        self.unread = stored.as_ref().err().cloned();

        let stored = stored.unwrap_or_default();
        self.state = ClusterState::new(&self.answers, &self.nodes, self.has_quorum, stored);
        self
    }

    /// Adds the machines that the cluster should have.
    #[must_use]
    pub fn expecting(mut self, config: &Config) -> Self {
        self.machines = config
            .machines()
            .map_or_default(|machines| machines.all.clone());
        self
    }

    /// Whether the member at this address was asked, and has not answered.
    pub fn is_silent(&self, address: &str) -> bool {
        self.error_at(address).is_some()
    }

    pub(super) fn error_at(&self, address: &str) -> Option<&AdminError> {
        let (_, answer) = self.answers.iter().find(|(asked, _)| asked == address)?;
        answer.as_ref().err()
    }

    pub fn answer_at(&self, address: &str) -> Option<&StatusResponse> {
        let (_, answer) = self.answers.iter().find(|(asked, _)| asked == address)?;
        answer.as_ref().ok()
    }

    pub fn member_at(&self, address: &str) -> Option<&Member> {
        self.members().iter().find(|member| member.addr == address)
    }

    pub fn node_of(&self, machine: &str) -> Option<&NodeStatus> {
        self.state
            .nodes
            .iter()
            .find(|node| node.announced.machine.as_deref() == Some(machine))
    }

    /// A machine's address without the port, unless another machine has the same host.
    pub fn short_name<'a>(&self, address: &'a str) -> &'a str {
        fn host(address: &str) -> &str {
            address
                .rsplit_once(':')
                .map_or(address, |(host, _port)| host)
        }

        let is_shared = self
            .machines()
            .any(|other| other != address && host(other) == host(address));
        if is_shared || !self.is_machine(address) {
            address
        } else {
            host(address)
        }
    }

    /// Whether this is an entry of `cluster.machines`, in the command's configuration or in that of a node.
    pub fn is_machine(&self, address: &str) -> bool {
        self.machines().any(|machine| machine == address)
    }

    pub fn machines(&self) -> impl Iterator<Item = &String> {
        let announced = self
            .state
            .nodes
            .iter()
            .flat_map(|node| &node.announced.machine);
        announced.chain(&self.machines)
    }

    /// A slow disk delays calls, which then look like a fault of the network.
    pub fn has_slow_disk(&self) -> bool {
        self.statuses().any(|status| !status.slow_disk.is_empty())
    }

    pub fn mirrors(&self) -> &[MirrorSpaceStatus] {
        self.mirrors.as_deref().unwrap_or_default()
    }

    /// The member with the most recent knowledge: the leader, else the one with the most applied entries in the
    /// latest term.
    pub fn best(&self) -> Option<&StatusResponse> {
        let knowledge = |status: &&StatusResponse| {
            let leads = status.leader == Some(status.id);
            let knows_leader = status.leader.is_some();
            (
                !status.blank,
                leads,
                knows_leader,
                status.term,
                status.applied,
            )
        };
        self.statuses().max_by_key(knowledge)
    }

    pub(super) fn statuses(&self) -> impl Iterator<Item = &StatusResponse> {
        self.answers
            .iter()
            .filter_map(|(_, answer)| answer.as_ref().ok())
    }

    pub fn status_of(&self, id: u64) -> Option<&StatusResponse> {
        self.statuses().find(|status| status.id == id)
    }

    pub fn group_state(&self) -> GroupState {
        let Some(best) = self.best() else {
            return GroupState::Silent;
        };

        if self.has_quorum
            && let Some(leader) = best.leader
        {
            return GroupState::Led(leader);
        }
        if best
            .leader
            .is_some_and(|leader| self.status_of(leader).is_none())
        {
            return GroupState::OutOfReach;
        }

        let voters = best.members.iter().filter(|member| member.voter);
        let answering = voters
            .clone()
            .filter(|voter| self.status_of(voter.id).is_some_and(takes_part))
            .count();

        match voters.count() {
            0 => GroupState::Blank,
            all if answering <= all / 2 => GroupState::NoQuorum(answering, all),
            all => GroupState::NoLeader(answering, all),
        }
    }

    /// Whether this process may itself be cut off. A member that does not answer may then be well.
    pub fn is_blind(&self) -> bool {
        matches!(
            self.group_state(),
            GroupState::Silent | GroupState::OutOfReach
        )
    }

    pub fn members(&self) -> &[Member] {
        self.best().map_or(&[], |best| &best.members)
    }

    pub fn role(&self, member: &Member) -> &'static str {
        let leader = self.best().and_then(|best| best.leader);
        if self.has_quorum && leader == Some(member.id) {
            "leader"
        } else if member.voter {
            "voter"
        } else {
            "learner"
        }
    }

    /// The number of log entries that a member lacks. Only the leader knows it.
    pub fn behind(&self, member: &Member) -> Option<u64> {
        let last = self.best()?.last_log?;
        Some(last.saturating_sub(member.matched?))
    }

    /// Why the leader cannot call a member that runs: it answers this command, or calls the leader.
    pub fn one_way<'a>(&self, member: &'a Member) -> Option<&'a str> {
        let status = self.status_of(member.id);

        let is_waiting = status.is_some_and(|status| !status.waiting.is_empty());
        let is_explained = self.has_slow_disk() || is_waiting;
        if is_explained {
            return None;
        }

        // A blank member refuses the leader's calls until it is readmitted.
        let is_running = status.map_or(member.calls, takes_part);
        if !is_running {
            return None;
        }

        member.unreachable.as_deref()
    }

    pub fn changes(&self) -> Option<&SettingChanges> {
        self.best()?.changes.as_ref()
    }

    /// The certificates that are ordered for the cluster.
    pub fn certificates(&self) -> &[Certificate] {
        self.best().map_or(&[], |best| &best.certificates)
    }

    /// Seconds until a certificate expires, by the group's clock. `None` if it has expired or is not yet issued.
    pub fn seconds_until_expiry(&self, certificate: &Certificate) -> Option<u64> {
        let present = self.best().map_or(0, |best| best.present);
        Some(certificate.not_after?.checked_sub(present)? / 1000)
    }

    /// Seconds since the node joined, by the group's clock.
    pub fn joined_for(&self, node: &NodeStatus) -> Option<u64> {
        let present = self.best().map_or(0, |best| best.present);
        Some(node.joined_for(Timestamp(present))?.as_secs())
    }

    /// Members, nodes and gateways by version. A machine counts as its member, or else as its node.
    pub fn versions(&self) -> BTreeMap<&str, Vec<String>> {
        let mut versions = BTreeMap::<&str, Vec<String>>::new();
        for status in self.statuses() {
            let name = format!("member {}", status.id);
            versions.entry(&status.version).or_default().push(name);
        }

        for node in &self.state.nodes {
            let machine = node.announced.machine.as_deref();
            let is_member = machine.is_some_and(|address| self.member_at(address).is_some());
            if !is_member {
                let name = format!("node {}", node.address);
                versions.entry(&node.version).or_default().push(name);
            }
        }

        for gateway in &self.state.gateways {
            if gateway.silent.is_none() && !self.is_machine(&gateway.name) {
                let name = format!("gateway {}", gateway.name);
                versions.entry(&gateway.version).or_default().push(name);
            }
        }

        versions
    }

    /// The two members whose clocks differ most (the faster clock first), and the difference in seconds, if it is
    /// large.
    pub fn clocks_apart(&self) -> Option<(u64, u64, u64)> {
        let clocks = || {
            self.statuses()
                .filter_map(|status| Some((status.clock?, status.id)))
        };
        let (latest_ms, member_ahead) = clocks().max()?;
        let (earliest_ms, member_behind) = clocks().min()?;

        let seconds_apart = (latest_ms - earliest_ms) / 1000;
        if seconds_apart < CLOCKS_APART {
            return None;
        }
        Some((member_ahead, member_behind, seconds_apart))
    }

    /// Seconds by which the node's clock is ahead of the cluster's time, if it has told a member.
    pub fn clock_offset(&self, node: &NodeStatus) -> Option<i64> {
        let mut clocks = self.statuses().flat_map(|status| &status.node_clocks);
        let clock = clocks.find(|clock| clock.address == node.address)?;
        Some(clock.offset)
    }

    pub fn cluster(&self) -> Option<&str> {
        let named = self.best().map(|best| best.cluster.as_str());
        named.filter(|name| !name.is_empty())
    }
}

/// Whether a member that answers takes part in the group: it has its state, and reports no failure.
fn takes_part(status: &StatusResponse) -> bool {
    !status.blank && status.failure.is_empty()
}
