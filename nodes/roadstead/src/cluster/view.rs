//! The state of a cluster, from the answers of its members: the basis of both forms of `status`.

use std::collections::BTreeMap;

use roadstead_metadata_client::{
    AdminError, CLOCKS_APART, Certificate, Member, Nodes, SettingChanges, StatusResponse,
    Timestamp, decode_nodes,
};
use roadstead_mirror::MirrorSpaceStatus;
use roadstead_server::cluster_state::{ClusterState, NodeStatus, StoredReports};

/// The answers of the members, by address.
pub(super) type MemberAnswers = Vec<(String, Result<StatusResponse, AdminError>)>;

/// The state of a cluster.
pub(super) struct ClusterReport {
    pub(super) answers: MemberAnswers,
    pub(super) nodes: Nodes,
    /// Whether the nodes come from a leader that a quorum confirms.
    pub(super) has_quorum: bool,
    /// From the storage of the nodes, or why that could not be read.
    pub(super) mirrors: Result<Vec<MirrorSpaceStatus>, String>,
    /// Sentences about nodes with different settings for retention.
    pub(super) retention: Vec<String>,
    /// The nodes, also those without a lease, and the gateways.
    pub(super) state: ClusterState,
    /// Why the reports in the storage are missing from the state.
    pub(super) unread: Option<String>,
    /// `cluster.machines`.
    pub(super) machines: Vec<String>,
}

/// The state of the metadata service.
pub(super) enum GroupState {
    Led(u64),
    /// Too few voters answer: so many, of so many.
    NoQuorum(usize, usize),
    /// Enough voters answer, and there is no leader.
    NoLeader(usize, usize),
    Blank,
    Silent,
}

impl ClusterReport {
    /// `nodes` is the leader's answer, if there is one.
    pub(super) fn new(answers: MemberAnswers, nodes: Option<Nodes>) -> Self {
        let has_quorum = nodes.is_some();
        let mut view = Self {
            answers,
            nodes: nodes.unwrap_or_default(),
            has_quorum,
            mirrors: Ok(Vec::new()),
            retention: Vec::new(),
            state: ClusterState::default(),
            unread: None,
            machines: Vec::new(),
        };
        if !has_quorum && let Some(best) = view.best() {
            view.nodes = decode_nodes(&best.nodes).unwrap_or_default();
        }
        view.with_stored(Ok(StoredReports::default()))
    }

    pub(super) fn with_stored(mut self, stored: Result<StoredReports, String>) -> Self {
        self.unread = stored.as_ref().err().cloned();
        let leases = (&self.nodes, self.has_quorum);
        self.state = ClusterState::new(&self.answers, leases, stored.unwrap_or_default());
        self
    }

    /// Whether there is a quorum, each listed node serves or drains, each machine answers, and no member has failed.
    pub(super) fn is_well(&self) -> bool {
        let works = |node: &NodeStatus| node.is_draining() || node.problem().is_none();
        self.has_quorum
            && self.state.nodes.iter().all(works)
            && !self.machines().any(|it| self.is_silent(it))
            && self.statuses().all(|status| status.failure.is_empty())
    }

    /// Whether the member at this address was asked, and has not answered.
    pub(super) fn is_silent(&self, address: &str) -> bool {
        let mut answers = self.answers.iter();
        answers.any(|(at, answer)| at == address && answer.is_err())
    }

    /// Whether this is an entry of `cluster.machines`, in the command's configuration or in that of a node.
    pub(super) fn is_machine(&self, address: &str) -> bool {
        self.machines().any(|it| it == address)
    }

    pub(super) fn machines(&self) -> impl Iterator<Item = &String> {
        let announced = self.state.nodes.iter().flat_map(|it| &it.announced.machine);
        announced.chain(&self.machines)
    }

    /// A slow disk delays calls, which then look like a fault of the network.
    pub(super) fn has_slow_disk(&self) -> bool {
        self.statuses().any(|status| !status.slow_disk.is_empty())
    }

    pub(super) fn mirrors(&self) -> &[MirrorSpaceStatus] {
        self.mirrors.as_deref().unwrap_or_default()
    }

    /// The member with the most recent knowledge: the leader, else the one with the most applied entries in the
    /// latest term.
    pub(super) fn best(&self) -> Option<&StatusResponse> {
        let knowledge = |status: &&StatusResponse| {
            let leads = status.leader == Some(status.id);
            let knows = status.leader.is_some();
            (!status.blank, leads, knows, status.term, status.applied)
        };
        self.statuses().max_by_key(knowledge)
    }

    fn statuses(&self) -> impl Iterator<Item = &StatusResponse> {
        self.answers
            .iter()
            .filter_map(|(_, answer)| answer.as_ref().ok())
    }

    pub(super) fn status_of(&self, id: u64) -> Option<&StatusResponse> {
        self.statuses().find(|status| status.id == id)
    }

    pub(super) fn group_state(&self) -> GroupState {
        let Some(best) = self.best() else {
            return GroupState::Silent;
        };
        if self.has_quorum
            && let Some(leader) = best.leader
        {
            return GroupState::Led(leader);
        }
        let voters = best.members.iter().filter(|member| member.voter);
        let takes_part = |member: &&Member| {
            let status = self.status_of(member.id);
            status.is_some_and(|status| !status.blank && status.failure.is_empty())
        };
        let answering = voters.clone().filter(takes_part).count();
        match voters.count() {
            0 => GroupState::Blank,
            all if answering <= all / 2 => GroupState::NoQuorum(answering, all),
            all => GroupState::NoLeader(answering, all),
        }
    }

    pub(super) fn members(&self) -> &[Member] {
        self.best().map_or(&[], |best| &best.members)
    }

    pub(super) fn role(&self, member: &Member) -> &'static str {
        let leader = self.best().and_then(|best| best.leader);
        match (member.voter, leader == Some(member.id)) {
            (_, true) if self.has_quorum => "leader",
            (true, _) => "voter",
            (false, _) => "learner",
        }
    }

    /// The number of log entries that a member lacks. Only the leader knows it.
    pub(super) fn behind(&self, member: &Member) -> Option<u64> {
        let last = self.best()?.last_log?;
        Some(last.saturating_sub(member.matched?))
    }

    /// Why the leader cannot call a member that runs: it answers this command, or calls the leader.
    pub(super) fn one_way<'a>(&self, member: &'a Member) -> Option<&'a str> {
        let status = self.status_of(member.id);
        let answers = status.is_some_and(|status| !status.blank && status.failure.is_empty());
        let is_explained = self.has_slow_disk() || status.is_some_and(|it| !it.waiting.is_empty());
        let failure = member.unreachable.as_deref().filter(|_| !is_explained);
        // A blank member refuses the leader's calls until it is readmitted.
        failure.filter(|_| answers || (member.calls && status.is_none()))
    }

    /// Absent from members of builds before 1.0.0.
    pub(super) fn changes(&self) -> Option<&SettingChanges> {
        self.best()?.changes.as_ref()
    }

    /// The certificates that are ordered for the cluster.
    pub(super) fn certificates(&self) -> &[Certificate] {
        self.best().map_or(&[], |best| &best.certificates)
    }

    /// Seconds until a certificate expires, by the group's clock. `None` if it has expired or is not yet issued.
    pub(super) fn seconds_until_expiry(&self, certificate: &Certificate) -> Option<u64> {
        let present = self.best().map_or(0, |best| best.present);
        Some(certificate.not_after?.checked_sub(present)? / 1000)
    }

    /// Seconds since the node joined, by the group's clock.
    pub(super) fn joined_for(&self, node: &NodeStatus) -> Option<u64> {
        let present = self.best().map_or(0, |best| best.present);
        Some(node.joined_for(Timestamp(present))?.as_secs())
    }

    /// Members, nodes and gateways by version. A machine counts as its member, or else as its node.
    pub(super) fn versions(&self) -> BTreeMap<&str, Vec<String>> {
        let mut versions = BTreeMap::<&str, Vec<String>>::new();
        for status in self.statuses() {
            let name = format!("member {}", status.id);
            versions.entry(&status.version).or_default().push(name);
        }
        let is_member = |address: &str| self.members().iter().any(|it| it.addr == address);
        for node in self
            .state
            .nodes
            .iter()
            .filter(|it| !it.announced.machine.as_deref().is_some_and(is_member))
        {
            let name = format!("node {}", node.address);
            versions.entry(&node.version).or_default().push(name);
        }
        let gateways = self.state.gateways.iter();
        for gateway in gateways.filter(|it| it.silent.is_none() && !self.is_machine(&it.name)) {
            let name = format!("gateway {}", gateway.name);
            versions.entry(&gateway.version).or_default().push(name);
        }
        versions
    }

    /// The two members whose clocks differ most (the faster clock first), and the difference in seconds, if it is
    /// large.
    pub(super) fn clocks_apart(&self) -> Option<(u64, u64, u64)> {
        let clocks = || {
            self.statuses()
                .filter_map(|status| Some((status.clock?, status.id)))
        };
        let ((last, ahead), (first, behind)) = (clocks().max()?, clocks().min()?);
        let apart = (last - first) / 1000;
        (apart >= CLOCKS_APART).then_some((ahead, behind, apart))
    }

    /// Seconds by which the node's clock is ahead of the cluster's time, if it has told a member.
    pub(super) fn clock_offset(&self, node: &NodeStatus) -> Option<i64> {
        let mut clocks = self.statuses().flat_map(|status| &status.node_clocks);
        Some(clocks.find(|it| it.address == node.address)?.offset)
    }

    pub(super) fn cluster(&self) -> Option<&str> {
        let named = self.best().map(|best| best.cluster.as_str());
        named.filter(|name| !name.is_empty())
    }
}
