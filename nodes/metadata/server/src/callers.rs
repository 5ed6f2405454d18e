//! The processes that have called this member lately. Nodes call followers only while they search for the leader, so
//! the callers of followers show a leader that it cannot be reached.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_machine::NodeId;
use roadstead_proto::metadata::v1 as wire;
use tokio::time::Instant;

/// Two intervals between renewals. It also spans the pause of a node between two failed renewals, and a call to a silent
/// leader.
pub(crate) const CALLED_WITHIN: Duration = Duration::from_secs(3);

/// Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Callers(Arc<Mutex<LastCalls>>);

#[derive(Debug, Default)]
struct LastCalls {
    renewals: BTreeMap<NodeId, Instant>,
    any: Option<Instant>,
}

impl Callers {
    /// Records a call of a node, a gateway or a command.
    pub(crate) fn record_call(&self) {
        self.0.lock().any = Some(Instant::now());
    }

    /// Records a request to renew a lease: the only frequent call that names its node.
    pub(crate) fn record_renewal(&self, node: NodeId) {
        self.0.lock().renewals.insert(node, Instant::now());
    }

    /// The callers of the last [`CALLED_WITHIN`]. Forgets earlier ones.
    pub(crate) fn recent(&self) -> wire::Callers {
        let now = Instant::now();
        let is_recent = |at: Instant| now.duration_since(at) < CALLED_WITHIN;
        let mut calls = self.0.lock();
        calls.renewals.retain(|_, at| is_recent(*at));
        wire::Callers {
            nodes: calls.renewals.keys().map(|id| id.0.to_vec()).collect(),
            any: calls.any.is_some_and(is_recent),
        }
    }
}
