//! Learns from the members that no node will take a command. The storage cannot tell: a cluster's claim outlives its nodes.

use std::sync::Arc;
use std::time::Duration;

use roadstead_metadata_client::Metadata;
use roadstead_util::{OutdatedProcess, is_outdated};
use tokio::time::{Instant, sleep, timeout};

use crate::AdminError;

/// Longer than an election.
const QUORUM_WITHIN: Duration = Duration::from_secs(4);

/// A firewall may hide the members of a working cluster, whose leader takes a command well within this time.
const TAKEN_WITHIN: Duration = Duration::from_secs(15);

const ASK_EVERY: Duration = Duration::from_secs(1);

/// Returns the reason. It keeps asking, since the lease of a killed node lasts for some seconds.
pub(super) async fn until_no_node_can_answer(members: Arc<dyn Metadata>) -> AdminError {
    let mut confirmed_at = Instant::now();
    loop {
        if let Ok(Ok(view)) = timeout(QUORUM_WITHIN, members.cluster_view()).await {
            confirmed_at = Instant::now();
            match view.nodes.values().min_by_key(|node| node.epoch) {
                None => return AdminError::NoNode,
                Some(oldest) if is_outdated(&oldest.version) => {
                    return OutdatedProcess(format!("the node at {}", oldest.address)).into();
                }
                Some(_) => {}
            }
        } else if confirmed_at.elapsed() >= QUORUM_WITHIN && knows_no_leader(&*members).await {
            return AdminError::NoQuorum;
        } else if confirmed_at.elapsed() >= TAKEN_WITHIN {
            return AdminError::NoMembers;
        }

        sleep(ASK_EVERY).await;
    }
}

/// False if no member answers.
async fn knows_no_leader(members: &dyn Metadata) -> bool {
    let answers = members.members().await;
    let statuses: Vec<_> = answers.into_iter().flat_map(|(_, answer)| answer).collect();
    !statuses.is_empty() && statuses.iter().all(|status| status.leader.is_none())
}
