//! The nodes and gateways of a cluster as clients see them, for `roadstead cluster status` and the web UI's Status.
//!
//! Nodes and gateways announce their state to each member, which needs neither a quorum nor the storage. A node that
//! reaches no member writes its announcement to the storage instead.

use std::collections::BTreeMap;
use std::time::Duration;

use roadstead_metadata_client::{Member, MemberAnswer, Node, NodeId, Nodes, Timestamp};
use roadstead_repository::NodeFiles;
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{Driver, StoreError};
use roadstead_util::system_clock;
use serde::{Deserialize, Serialize};

use crate::gateways::GatewayStatus;
use crate::node_reports::{self, NodeReport, NodeReports};

pub const LOST_GROUP: &str = "The metadata service has lost its state, so pushes are refused. Unless the disks of most members return, run `roadstead cluster recover`";

pub(crate) const CUT_OFF: NodeFiles = NodeFiles {
    directory: own::CUT_OFF_NODES,
    limit: 1 << 19,
};

/// Three times the interval at which a node writes its announcement.
const STORED_FOR: Duration = Duration::from_secs(30);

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
    /// No member answers it.
    pub(crate) is_cut_off: bool,
    /// The id of the cluster in its storage, while it has no lease.
    pub(crate) cluster: String,
    /// Its directory hangs, or is gone.
    pub(crate) lacks_storage: bool,
    /// It has not started read-only. Nodes of 1.1.0 do not tell.
    pub(crate) runs_jobs: bool,
    /// The free space of its directory, if it is low.
    pub low_space: Option<String>,
    pub report: NodeReport,
    pub(crate) gateways: Vec<GatewayStatus>,
}

/// The reports that did not pass through a member: those of nodes that are cut off, or of 1.0.0.
#[derive(Debug, Default)]
pub struct StoredReports {
    by_lease: NodeReports,
    cut_off: Vec<Announcement>,
}

impl StoredReports {
    pub async fn read(store: &dyn Driver) -> Result<Self, StoreError> {
        let (files, now) = (
            store.list_paths(&CUT_OFF.directory).await?,
            system_clock()(),
        );
        let decode = |content: &[u8]| serde_json::from_slice(content).ok();
        let read = CUT_OFF.read::<Announcement>(store, &files, decode).await?;
        let (from, until) = (
            Timestamp::from(now - STORED_FOR),
            Timestamp::from(now + STORED_FOR),
        );
        let is_recent = |it: &Announcement| (from..until).contains(&it.at);
        Ok(Self {
            by_lease: node_reports::read(store).await?,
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
    /// It is part of a machine whose member does not answer, so its lease and its last announcement prove nothing.
    is_silent: bool,
}

impl NodeStatus {
    pub fn is_draining(&self) -> bool {
        self.lease.as_ref().is_some_and(|(_, it)| it.draining)
    }

    /// The time since it joined, at this time of the log.
    pub fn joined_for(&self, now: Timestamp) -> Option<Duration> {
        let (_, lease) = self.lease.as_ref()?;
        Some(Duration::from_millis(now.0.saturating_sub(lease.joined.0)))
    }

    pub fn state(&self) -> &'static str {
        match self.fault() {
            _ if self.is_draining() => "draining",
            Some((state, _)) => state,
            None => "serving",
        }
    }

    pub fn problem(&self) -> Option<String> {
        self.fault().map(|(_, sentence)| sentence)
    }

    /// The gravest reason why clients miss this node: its state, and a sentence.
    fn fault(&self) -> Option<(&'static str, String)> {
        let (address, own) = (&self.address, &self.announced);
        let (checks, gateways) = (
            own.report.failing_checks.join(", "),
            self.down_at.join(", "),
        );
        Some(
            if let (true, Some(machine)) = (self.is_silent, &own.machine) {
                let remedy = "check that it runs, and that its port is reachable";
                (
                    "no answer",
                    format!("Machine {machine} does not answer: {remedy}"),
                )
            } else if own.lacks_storage {
                let cause = "hangs or is gone, so it serves nothing: check its disk or mount";
                (
                    "no storage",
                    format!("The storage of node {address} {cause}"),
                )
            } else if own.lacks_lease {
                let cause = if own.is_cut_off {
                    "it reaches no member. Check its list of members, its secret, and firewalls"
                } else {
                    "no leader renews it. Its log has the cause"
                };
                (
                    "no lease",
                    format!("Node {address} has no lease, and stores no pushes: {cause}"),
                )
            } else if self.is_degraded {
                let effect =
                    "it serves last-known content, and refuses pushes that no other node can take";
                (
                    "degraded",
                    format!("The storage fails at node {address}: {effect}"),
                )
            } else if !checks.is_empty() {
                let sentence =
                    format!("Node {address} is out of service; failing health checks: {checks}");
                ("out of service", sentence)
            } else if !gateways.is_empty() {
                let remedy = "If it runs, check its `cluster.advertise`, and firewalls";
                (
                    "unreachable",
                    format!("Gateway {gateways} finds no node at {address}. {remedy}"),
                )
            } else if own.report.refuses_pushes {
                let sentence =
                    format!("The storage refuses node {address} an operation that pushes need");
                ("refuses pushes", sentence)
            } else {
                return None;
            },
        )
    }
}

#[derive(Debug, Default)]
pub struct ClusterState {
    /// By address.
    pub nodes: Vec<NodeStatus>,
    /// By name.
    pub gateways: Vec<GatewayStatus>,
    pub is_group_lost: bool,
}

impl ClusterState {
    /// If a quorum has confirmed the `leases`, they are newer than what their nodes have announced.
    pub fn new(
        members: &[MemberAnswer],
        (leases, is_confirmed): (&Nodes, bool),
        mut stored: StoredReports,
    ) -> Self {
        let statuses = || members.iter().flat_map(|(_, answer)| answer);
        let reports = statuses().flat_map(|status| &status.reports);
        let mut all = stored.cut_off;
        all.extend(reports.filter_map(|it| serde_json::from_slice::<Announcement>(it).ok()));
        all.sort_by_key(|it| it.at);
        let gateways = gateways(&all);
        all.retain(|it| !it.address.is_empty());
        let mut latest: BTreeMap<_, _> =
            all.into_iter().map(|it| (it.address.clone(), it)).collect();
        let node = |address: &String, version: &String, announced: Announcement| {
            let failing = gateways.iter().filter(|it| it.down.contains(address));
            let mut silent = members.iter().filter(|(_, answer)| answer.is_err());
            NodeStatus {
                is_silent: silent.any(|(at, _)| announced.machine.as_ref() == Some(at)),
                address: address.clone(),
                version: version.clone(),
                lease: None,
                is_degraded: statuses().any(|it| it.degraded_nodes.contains(address)),
                announced,
                down_at: failing.map(|it| it.name.clone()).collect(),
            }
        };
        let mut nodes = Vec::new();
        for (id, lease) in leases {
            let report = stored.by_lease.remove(&NodeFiles::lease_name(lease));
            let mut announced = latest
                .remove(&lease.address)
                .unwrap_or_else(|| Announcement {
                    report: report.unwrap_or_default(),
                    ..Announcement::default()
                });
            announced.lacks_lease &= !is_confirmed;
            let mut status = node(&lease.address, &lease.version, announced);
            status.lease = Some((*id, lease.clone()));
            nodes.push(status);
        }
        let unleased = || latest.values().filter(|it| it.lacks_lease);
        nodes.extend(unleased().map(|it| node(&it.address, &it.version, it.clone())));
        nodes.sort_by(|one, other| one.address.cmp(&other.address));
        let is_forgotten = |id: &String| !id.is_empty() && statuses().all(|it| it.cluster != *id);
        let is_blank = statuses().count() == members.len() && statuses().all(|it| it.blank);
        let is_new_group =
            (is_confirmed || is_blank) && unleased().any(|it| is_forgotten(&it.cluster));
        Self {
            is_group_lost: (is_new_group && leases.is_empty()) || are_most_disks_lost(members),
            nodes,
            gateways,
        }
    }

    pub fn gateway_problems(&self) -> impl Iterator<Item = String> {
        let is_listed = |address: &str| self.nodes.iter().any(|it| it.address == address);
        self.gateways
            .iter()
            .filter_map(move |it| it.problem(is_listed))
    }
}

/// A gateway's own word counts most, and then that of a node which hears it.
fn gateways(announcements: &[Announcement]) -> Vec<GatewayStatus> {
    let mut all = Vec::new();
    for announcement in announcements {
        let is_own = announcement.address.is_empty();
        all.extend(announcement.gateways.iter().map(|it| (is_own, it)));
    }
    all.sort_by_key(|(is_own, it)| (*is_own, it.silent.is_none()));
    let by_name: BTreeMap<_, _> = all.into_iter().map(|it| (&it.1.name, it)).collect();
    let status = |(is_announced, known): (bool, &GatewayStatus)| GatewayStatus {
        is_announced,
        ..known.clone()
    };
    by_name.into_values().map(status).collect()
}

/// Whether so many voters run on an empty disk that the others are no majority.
fn are_most_disks_lost(members: &[MemberAnswer]) -> bool {
    let is_blank = |voter: &&Member| {
        members.iter().any(|(address, answer)| {
            (answer.as_ref())
                .is_ok_and(|it| it.blank && (it.id == voter.id || *address == voter.addr))
        })
    };
    let statuses = members.iter().flat_map(|(_, answer)| answer);
    let best = statuses.max_by_key(|it| (!it.blank, it.term, it.applied));
    let voters = best.iter().flat_map(|it| &it.members).filter(|it| it.voter);
    let lost = voters.clone().filter(is_blank).count();
    lost > 0 && 2 * lost >= voters.count()
}

/// What the members that answer say of themselves, short of a failure.
pub fn member_remarks(members: &[MemberAnswer]) -> Vec<String> {
    let mut sentences = Vec::new();
    for (address, status) in members
        .iter()
        .filter_map(|(at, it)| Some((at, it.as_ref().ok()?)))
    {
        let remarks = [&status.slow_disk, &status.waiting]
            .into_iter()
            .filter(|it| !it.is_empty());
        sentences.extend(remarks.map(|it| format!("Member {} at {address}: {it}", status.id)));
    }
    sentences
}
