//! The nodes and gateways of a cluster as clients see them, for `roadstead cluster status` and the web UI's Status.
//!
//! Nodes and gateways announce their state to each member, which needs neither a quorum nor the storage. A node that
//! reaches no member writes its announcement to the storage instead.

use std::collections::BTreeMap;
use std::time::Duration;

use roadstead_metadata_client::{
    Member, MemberAnswer, Node, NodeId, Nodes, StatusResponse, Timestamp,
};
use roadstead_repository::NodeFiles;
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{Driver, StoreError};
use roadstead_util::{PendingWrites, system_clock};
use serde::{Deserialize, Serialize};

use crate::failed_requests::FailureSeries;
use crate::gateways::{GatewayStatus, slow_node_problems};
use crate::node_reports::{self, NodeDetails, NodeReport, ServerSetup};
use crate::state::Api;

pub const LOST_GROUP: &str = "The metadata service has lost its state, so pushes are refused. Unless the disks of most members return, run `roadstead cluster recover`";

pub(crate) const CUT_OFF: NodeFiles = NodeFiles {
    directory: own::CUT_OFF_NODES,
    limit: 1 << 19,
};

/// Three times the interval at which a node writes its announcement.
const STORED_FOR: Duration = Duration::from_secs(30);

/// Longer than an election and a join.
const JOINED_WITHIN: Duration = Duration::from_secs(20);

/// The state of a node. That of a gateway has only the time, and itself in `gateways`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "independent facts, which other releases read by name"
)]
pub struct Announcement {
    pub(crate) at: Timestamp,
    pub(crate) address: String,
    pub(crate) version: String,
    /// Its entry of `cluster.machines`.
    pub machine: Option<String>,
    pub(crate) lacks_lease: bool,
    /// For longer than a join takes.
    pub(crate) keeps_lacking_lease: bool,
    /// No member answers it.
    pub(crate) is_cut_off: bool,
    /// The id of the cluster in its storage, while it has no lease.
    pub(crate) cluster: String,
    /// Its directory hangs, or is gone.
    pub(crate) lacks_storage: bool,
    /// It has not started read-only.
    pub(crate) runs_jobs: bool,
    /// The epoch of its lease. Without it, nodes of 1.2.0 write undo lists for this node.
    pub(crate) reads_notes_under: Option<u64>,
    /// The free space of its directory, if it is low.
    pub low_space: Option<String>,
    pub report: NodeReport,
    pub(crate) details: NodeDetails,
    pub(crate) gateways: Vec<GatewayStatus>,
    /// The last words of a process whose node could not start. Such an announcement has no address.
    pub(crate) failed_start: Option<FailedStart>,
    /// The problem of a separate member with its configuration file. Such an announcement has no address either.
    pub(crate) member_settings: Option<MemberSettingsProblem>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct FailedStart {
    /// The entry of `cluster.machines`, or else the node's host.
    pub(crate) name: String,
    pub(crate) reason: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct MemberSettingsProblem {
    pub(crate) id: u64,
    pub(crate) sentence: String,
}

impl Announcement {
    /// The present state of this server, from its memory.
    pub(crate) fn of(api: &Api) -> Self {
        let backend = api.backend();
        let problems = node_reports::own_problems(api);
        let observed = api.observed.lock().clone();

        Self {
            at: backend.metadata.clock()().into(),
            version: roadstead_telemetry::program_version().to_owned(),
            machine: backend.config.machine().map(str::to_owned),
            lacks_lease: !backend.lease.is_held(),
            keeps_lacking_lease: observed
                .unleased_since
                .is_some_and(|since| since.elapsed() > JOINED_WITHIN),
            runs_jobs: !backend.is_read_only(),
            report: NodeReport::of(api, &problems),
            details: NodeDetails::of(api, &problems),
            gateways: api.gateways.states(),
            address: observed.address,
            is_cut_off: observed.is_cut_off,
            cluster: observed.cluster,
            lacks_storage: observed.lacks_storage,
            low_space: observed.low_space,
            failed_start: None,
            member_settings: None,
            reads_notes_under: backend.lease.epoch(),
        }
    }
}

/// The reports that did not pass through a member: those of nodes that are cut off.
#[derive(Debug, Default)]
pub struct StoredReports {
    cut_off: Vec<Announcement>,
}

impl StoredReports {
    pub async fn read(store: &dyn Driver) -> Result<Self, StoreError> {
        let files = store.list_paths(&CUT_OFF.directory).await?;
        let now = system_clock()();

        let decode = |content: &[u8]| serde_json::from_slice(content).ok();
        let read = CUT_OFF.read::<Announcement>(store, &files, decode).await?;

        // A node that was killed leaves its file behind.
        let recent = Timestamp::from(now - STORED_FOR)..Timestamp::from(now + STORED_FOR);
        let is_recent = |announcement: &Announcement| recent.contains(&announcement.at);
        Ok(Self {
            cut_off: read.into_values().flatten().filter(is_recent).collect(),
        })
    }
}

#[derive(Debug, Default)]
pub struct NodeStatus {
    pub address: String,
    pub version: String,
    pub lease: Option<(NodeId, Node)>,
    /// Its bucket fails.
    pub is_degraded: bool,
    pub announced: Announcement,
    /// The gateways whose checks it fails.
    down_at: Vec<String>,
    /// It or the member of its machine is silent, so its lease and its last announcement prove nothing.
    is_silent: bool,
    /// It is the process that has made this status.
    pub(crate) is_observer: bool,
}

/// Why clients miss a node. The gravest comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeFault {
    NoAnswer,
    NoStorage,
    NoLease,
    Degraded,
    OutOfService,
    Unreachable,
    RefusesPushes,
}

impl NodeStatus {
    /// A single registry has an empty address.
    pub(crate) fn of_server(api: &Api) -> Self {
        let announced = Announcement::of(api);
        Self {
            address: announced.address.clone(),
            version: announced.version.clone(),
            is_degraded: api.options.health.is_degraded(),
            announced,
            is_observer: true,
            ..Self::default()
        }
    }

    /// Whether it can answer clients at all. A lease alone does not show that: a node announces itself only once it serves.
    pub(crate) fn answers_clients(&self) -> bool {
        let own = &self.announced;
        let has_announced = self.is_observer || !own.address.is_empty();
        has_announced && !self.is_silent && !own.lacks_storage && !own.details.lacks_certificate
    }

    /// Whether balancers send it requests, too. Clients of a machine need no gateway to reach it.
    pub(crate) fn takes_requests(&self) -> bool {
        let is_reached = self.announced.machine.is_some() || self.down_at.is_empty();
        let is_in_service = !self.is_draining() && self.announced.report.failing_checks.is_empty();
        self.answers_clients() && is_reached && is_in_service
    }

    /// Whether its directory or its bucket fails.
    pub(crate) fn lacks_storage(&self) -> bool {
        self.is_degraded || self.announced.lacks_storage
    }

    /// The ages in the last announcement of a silent node would never grow.
    pub(crate) fn failed_requests(&self) -> Option<FailureSeries> {
        let announced = self.announced.details.failed_requests;
        announced.filter(|_| !self.is_silent)
    }

    pub(crate) fn has_problem(&self, kind: &str) -> bool {
        self.announced.details.problem_kinds.contains(kind)
    }

    pub(crate) fn has_hanging_writes(&self) -> bool {
        self.has_problem(PendingWrites::PROBLEM_KIND)
    }

    pub(crate) fn setup(&self) -> Option<ServerSetup> {
        self.announced.details.setup.clone()
    }

    pub fn is_draining(&self) -> bool {
        self.lease.as_ref().is_some_and(|(_, lease)| lease.draining)
    }

    /// The time since it joined, at this time of the log.
    pub fn joined_for(&self, now: Timestamp) -> Option<Duration> {
        let (_, lease) = self.lease.as_ref()?;
        Some(Duration::from_millis(now.0.saturating_sub(lease.joined.0)))
    }

    pub fn state(&self) -> &'static str {
        if self.is_draining() {
            return "draining";
        }

        match self.fault() {
            Some(NodeFault::NoAnswer) => "no answer",
            Some(NodeFault::NoStorage) => "no storage",
            Some(NodeFault::NoLease) => "no lease",
            Some(NodeFault::Degraded) => "degraded",
            Some(NodeFault::OutOfService) => "out of service",
            Some(NodeFault::Unreachable) => "unreachable",
            Some(NodeFault::RefusesPushes) => "refuses pushes",
            None => "serving",
        }
    }

    pub fn fault(&self) -> Option<NodeFault> {
        let own = &self.announced;
        if self.is_silent {
            Some(NodeFault::NoAnswer)
        } else if own.lacks_storage {
            Some(NodeFault::NoStorage)
        } else if own.lacks_lease {
            Some(NodeFault::NoLease)
        } else if self.is_degraded {
            Some(NodeFault::Degraded)
        } else if !own.report.failing_checks.is_empty() {
            Some(NodeFault::OutOfService)
        } else if !self.down_at.is_empty() {
            Some(NodeFault::Unreachable)
        } else if own.report.refuses_pushes {
            Some(NodeFault::RefusesPushes)
        } else {
            None
        }
    }

    /// A sentence about its fault.
    pub fn problem(&self) -> Option<String> {
        let address = &self.address;
        let checks = self.announced.report.failing_checks.join(", ");

        Some(match self.fault()? {
            NodeFault::NoAnswer => format!("Node {address} does not answer"),
            NodeFault::NoStorage => format!(
                "The storage of node {address} hangs or is gone, so it serves nothing: check its disk or mount"
            ),
            NodeFault::NoLease => {
                let cause = if self.announced.is_cut_off {
                    "it reaches no member. Check its list of members, its secret, and firewalls"
                } else {
                    "no leader renews it. Its log has the cause"
                };
                format!("Node {address} has no lease, and stores no pushes: {cause}")
            }
            NodeFault::Degraded => format!("The storage fails at node {address}"),
            NodeFault::OutOfService if address.is_empty() => {
                format!("The health check {checks} fails")
            }
            NodeFault::OutOfService => {
                format!("Node {address} is out of service; failing health checks: {checks}")
            }
            NodeFault::Unreachable => format!(
                "Gateway {} finds no node at {address}. If it runs, check its `cluster.advertise`, and firewalls",
                self.down_at.join(", ")
            ),
            NodeFault::RefusesPushes => {
                format!("The storage refuses node {address} an operation that pushes need")
            }
        })
    }
}

#[derive(Debug, Default)]
pub struct ClusterState {
    /// By address.
    pub nodes: Vec<NodeStatus>,
    /// By name.
    pub gateways: Vec<GatewayStatus>,
    pub is_group_lost: bool,
    /// By machine or host: why its node has just failed to start.
    pub(crate) failed_starts: BTreeMap<String, String>,
    /// By the id of a separate member: why its configuration file is not in force.
    pub(crate) member_settings: BTreeMap<u64, String>,
}

impl ClusterState {
    /// If a quorum has confirmed the `leases`, they are newer than what their nodes have announced.
    pub fn new(
        members: &[MemberAnswer],
        leases: &Nodes,
        is_confirmed: bool,
        stored: StoredReports,
    ) -> Self {
        let mut announcements = announcements_oldest_first(members, stored);

        // The problem of a silent machine names its gateway, whose last words prove nothing.
        let mut gateways = gateways(&announcements);
        gateways.retain(|gateway| !is_member_silent(members, &gateway.name));

        let failed_starts = announcements
            .iter()
            .filter_map(|announcement| announcement.failed_start.clone())
            .map(|start| (start.name, start.reason))
            .collect();

        let member_settings = announcements
            .iter()
            .filter_map(|announcement| announcement.member_settings.clone())
            .map(|problem| (problem.id, problem.sentence))
            .collect();

        // Gateways, members and failed starts announce no address. Of each node, the latest announcement counts.
        announcements.retain(|announcement| !announcement.address.is_empty());
        let mut latest: BTreeMap<_, _> = announcements
            .into_iter()
            .map(|announcement| (announcement.address.clone(), announcement))
            .collect();
        let are_nodes_heard = !latest.is_empty();

        let node_status = |address: &String, version: &String, announced: Announcement| {
            let machine = announced.machine.as_deref();
            let is_silent = machine.is_some_and(|machine| is_member_silent(members, machine));
            let is_degraded =
                statuses(members).any(|status| status.degraded_nodes.contains(address));
            let down_at = gateways
                .iter()
                .filter(|gateway| gateway.down.contains(address))
                .map(|gateway| gateway.name.clone())
                .collect();

            NodeStatus {
                address: address.clone(),
                version: version.clone(),
                lease: None,
                is_degraded,
                announced,
                down_at,
                is_silent,
                is_observer: false,
            }
        };

        let mut nodes = Vec::new();
        for (id, lease) in leases {
            let mut announced = latest.remove(&lease.address).unwrap_or_default();

            // A confirmed lease overrides the announcement, unless the node is cut off or keeps failing to join: if only the
            // leader's answers get lost, it grants leases that the node cannot use.
            if is_confirmed && !announced.is_cut_off && !announced.keeps_lacking_lease {
                announced.lacks_lease = false;
            }

            let has_announced = !announced.address.is_empty();
            let mut node = node_status(&lease.address, &lease.version, announced);
            node.lease = Some((*id, lease.clone()));

            // Without a quorum, the lease of a dead node does not end.
            if !is_confirmed && are_nodes_heard && !has_announced {
                node.is_silent = true;
            }
            nodes.push(node);
        }

        // The remaining announcements are those of nodes that the leases do not list.
        let unleased = || latest.values().filter(|announced| announced.lacks_lease);
        for announced in unleased() {
            nodes.push(node_status(
                &announced.address,
                &announced.version,
                announced.clone(),
            ));
        }
        nodes.sort_by(|one, other| one.address.cmp(&other.address));

        // The members have started anew if the storage of a node names a cluster that none of them knows.
        let are_all_blank = statuses(members).count() == members.len()
            && statuses(members).all(|status| status.blank);
        let is_new_group = (is_confirmed || are_all_blank)
            && unleased().any(|announced| is_cluster_forgotten(members, &announced.cluster));

        Self {
            is_group_lost: (is_new_group && leases.is_empty()) || are_most_disks_lost(members),
            nodes,
            gateways,
            failed_starts,
            member_settings,
        }
    }

    /// The observing server knows its own state better than the members do, and also if none answers.
    pub(crate) fn insert_own(&mut self, mut own: NodeStatus) {
        if self.gateways.is_empty() {
            self.gateways.clone_from(&own.announced.gateways);
        }

        if let Some(listed) = self
            .nodes
            .iter_mut()
            .find(|node| node.address == own.address)
        {
            own.lease = listed.lease.take();
            own.down_at = std::mem::take(&mut listed.down_at);
            *listed = own;
        } else {
            self.nodes.push(own);
        }
    }

    /// The failed requests of all nodes together, if they are a problem now.
    pub(crate) fn lasting_failures(&self) -> Option<FailureSeries> {
        FailureSeries::lasting(self.nodes.iter().filter_map(NodeStatus::failed_requests))
    }

    /// Whether separate gateways have served lately, and none does now.
    pub(crate) fn lacks_gateway(&self) -> bool {
        let has_machines = self
            .nodes
            .iter()
            .any(|node| node.announced.machine.is_some());
        !has_machines
            && !self.gateways.is_empty()
            && self.gateways.iter().all(|gateway| gateway.silent.is_some())
    }

    pub fn gateway_problems(&self) -> impl Iterator<Item = String> {
        let is_listed = |address: &str| self.nodes.iter().any(|node| node.address == address);

        // A machine serves its clients itself. If it cannot reach another node, that node's problem says so.
        let is_of_machine = |gateway: &GatewayStatus| {
            self.nodes
                .iter()
                .any(|node| node.announced.machine.as_ref() == Some(&gateway.name))
        };
        let separate = self
            .gateways
            .iter()
            .filter(move |gateway| !is_of_machine(gateway));

        let of_separate = separate.flat_map(move |gateway| {
            let name = &gateway.name;
            let of_parts = gateway
                .problems
                .iter()
                .map(move |sentence| format!("{sentence} (at gateway {name})"));
            gateway.problem(is_listed).into_iter().chain(of_parts)
        });
        of_separate.chain(slow_node_problems(&self.gateways))
    }
}

/// The statuses of the members that have answered.
fn statuses(members: &[MemberAnswer]) -> impl Iterator<Item = &StatusResponse> {
    members.iter().flat_map(|(_, answer)| answer)
}

/// Whether the member at this address was asked, and has not answered.
fn is_member_silent(members: &[MemberAnswer], address: &str) -> bool {
    members
        .iter()
        .any(|(asked, answer)| asked == address && answer.is_err())
}

/// Whether no member that answers belongs to the cluster with this id. An empty id names no cluster.
fn is_cluster_forgotten(members: &[MemberAnswer], id: &str) -> bool {
    !id.is_empty() && statuses(members).all(|status| status.cluster != id)
}

/// The announcements from the storage and from all members, so that one process may have several.
fn announcements_oldest_first(
    members: &[MemberAnswer],
    stored: StoredReports,
) -> Vec<Announcement> {
    let from_members = statuses(members)
        .flat_map(|status| &status.reports)
        .filter_map(|report| serde_json::from_slice::<Announcement>(report).ok());

    let mut announcements = stored.cut_off;
    announcements.extend(from_members);
    announcements.sort_by_key(|announcement| announcement.at);
    announcements
}

/// The state of a gateway according to one announcement.
struct GatewayReport<'a> {
    gateway: &'a GatewayStatus,
    /// The announcement is that of the gateway, not of a node.
    is_own: bool,
}

/// A gateway's own word counts most, and then that of a node which hears it.
fn gateways(announcements: &[Announcement]) -> Vec<GatewayStatus> {
    let mut reports = Vec::new();
    for announcement in announcements {
        let is_own = announcement.address.is_empty();
        let gateways = announcement.gateways.iter();
        reports.extend(gateways.map(|gateway| GatewayReport { gateway, is_own }));
    }

    // The map keeps the last report of each name, so the most reliable one must come last.
    reports.sort_by_key(|report| (report.is_own, report.gateway.silent.is_none()));
    let by_name: BTreeMap<_, _> = reports
        .into_iter()
        .map(|report| (&report.gateway.name, report))
        .collect();

    by_name
        .into_values()
        .map(|report| GatewayStatus {
            is_announced: report.is_own,
            ..report.gateway.clone()
        })
        .collect()
}

/// Whether so many voters run on an empty disk that the others are no majority.
fn are_most_disks_lost(members: &[MemberAnswer]) -> bool {
    let best = statuses(members).max_by_key(|status| (!status.blank, status.term, status.applied));
    let Some(best) = best else {
        return false;
    };

    // A machine with a new disk answers under another id, so the address counts as well.
    let is_blank = |voter: &&Member| {
        members.iter().any(|(address, answer)| {
            let Ok(status) = answer else {
                return false;
            };
            status.blank && (status.id == voter.id || *address == voter.addr)
        })
    };

    let voters = best.members.iter().filter(|member| member.voter);
    let lost = voters.clone().filter(is_blank).count();
    lost > 0 && 2 * lost >= voters.count()
}

/// What the members that answer say of themselves, short of a failure.
pub fn member_remarks(members: &[MemberAnswer]) -> Vec<String> {
    let mut sentences = Vec::new();
    for (address, answer) in members {
        let Ok(status) = answer else {
            continue;
        };

        for remark in [&status.slow_disk, &status.waiting] {
            if !remark.is_empty() {
                sentences.push(format!("Member {} at {address}: {remark}", status.id));
            }
        }
    }
    sentences
}
