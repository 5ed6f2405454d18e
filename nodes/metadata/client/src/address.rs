//! Each address belongs to one node. A second node with the same address takes it only when the first has certainly
//! ended; otherwise its start fails with the name of the first.

use std::sync::Arc;
use std::time::Duration;

use roadstead_machine::NodeId;
use roadstead_util::FailureStreak;
use tokio::time::sleep;

use crate::lease_renewer::{JoinError, LEASE, LEASE_MARGIN};
use crate::{ClusterView, Lease, Metadata};

/// Whether the process of that node is known to have ended, because it ran on the same machine.
pub type HasEnded = Arc<dyn Fn(NodeId) -> bool + Send + Sync>;

/// A node renews its lease every 1.5 seconds, and waits up to 3 seconds for an answer.
const SILENT_FOR: Duration = Duration::from_secs(5);

/// A request that a process sent just before it was killed may arrive this much later.
pub(crate) const LATE_BY: Duration = Duration::from_millis(500);

/// A new leader has heard no node yet. Within this time it ends the lease of a node that
/// has stopped, even across one election.
const ENDED_WITHIN: Duration = LEASE
    .saturating_add(LEASE_MARGIN)
    .saturating_mul(2)
    .saturating_add(Duration::from_secs(5));

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Waits until no other node holds the address. Returns the epoch of the latest lease there, 0 for none.
pub(crate) async fn wait_for_address(
    metadata: &dyn Metadata,
    address: &str,
    own: NodeId,
    has_ended: Option<&HasEnded>,
    lease: &Lease,
) -> Result<u64, JoinError> {
    let started = lease.now();
    let failures = FailureStreak::default();
    loop {
        let since = lease.now().saturating_sub(started);
        let view = metadata.cluster_view().await?;
        let at_address = view.nodes.iter().filter(|(_, at)| at.address == address);
        let Some((id, latest)) = at_address.max_by_key(|(_, at)| at.epoch) else {
            return Ok(0);
        };
        let is_free = *id == own || has_ended.is_none_or(|has_ended| has_ended(*id));
        if is_free || is_silent(&view, *id) {
            return Ok(latest.epoch);
        }
        if is_alive(&view, *id, since) {
            return Err(JoinError::Taken {
                address: address.to_owned(),
                node: *id,
                version: latest.version.clone(),
            });
        }
        if failures.begin() {
            tracing::info!(address, node = %id, "another node has this address: waiting until it has ended");
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn is_silent(view: &ClusterView, node: NodeId) -> bool {
    view.last_renewed
        .get(&node)
        .is_some_and(|ago| *ago > SILENT_FOR)
}

/// Whether the leader heard the node after the wait began, `since` ago.
fn is_alive(view: &ClusterView, node: NodeId, since: Duration) -> bool {
    match view.last_renewed.get(&node) {
        Some(ago) => *ago + LATE_BY < since,
        None => since > ENDED_WITHIN,
    }
}
