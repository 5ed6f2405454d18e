//! The one status of a registry or cluster.
//!
//! ```text
//! workers, alarms ──▶ a node's problems ──▶ its announcement ──▶ members ──┐
//!                                                     the storage ─────────┴──▶ Status ──▶ web UI, JSON, exit code
//! ```
//! A node and a command observe it by the same code, and need neither a quorum nor a leader for that. The
//! monitor puts the same problems into the metrics and the log.

mod cluster;
mod cluster_problems;
mod document;
mod mirrors;
mod monitor;
mod node_problems;
mod observe;
mod summary;

use roadstead_replication::{PeerReport, SiteReport};
use roadstead_storage_driver::DiskSpace;
use roadstead_util::Problem;

use crate::cluster_state::NodeStatus;
use crate::node_reports::ServerSetup;
pub use cluster::{ClusterReport, GroupState, MemberAnswers};
pub use document::MemberStatus;
pub use mirrors::MirrorStatus;
pub(crate) use monitor::Monitor;
pub use summary::{PushService, Summary};

#[derive(Debug)]
pub struct Status {
    pub summary: Summary,
    /// Each once, the gravest first.
    pub problems: Vec<Problem>,
    /// `None` for a single registry.
    pub cluster: Option<ClusterReport>,
    pub gateways: Vec<crate::GatewayStatus>,
    pub mirrors: Vec<MirrorStatus>,
    pub setup: ServerSetup,
    pub disk: Option<DiskSpace>,
    /// `None` while the metadata service does not answer.
    pub uploads: Option<usize>,
    /// What the garbage collection is doing.
    pub collection: Option<String>,
    replication: Option<SiteReport>,
}

impl Status {
    /// Empty for a single registry.
    pub fn nodes(&self) -> &[NodeStatus] {
        self.cluster
            .as_ref()
            .map_or(&[], |cluster| &cluster.state.nodes)
    }

    pub fn peers(&self) -> &[PeerReport] {
        self.replication.as_ref().map_or(&[], |site| &site.peers)
    }
}
