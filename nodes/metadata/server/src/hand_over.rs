//! A leader that stops asks a follower to start an election, which saves the election timeout.
//!
//! A follower refuses to vote within the lease of a leader that it has just heard. So the leader stops its heartbeats
//! first, for the duration of that lease, which is shorter than an election timeout.

use std::time::Duration;

use roadstead_proto::metadata::v1 as wire;
use tokio::time::timeout;

use crate::peer_network::{Lane, PeerNetwork};
use crate::propose::Proposer;
use crate::raft_config::FOLLOWER_LEASE;
use crate::types::{Raft, RaftMetrics};

/// Followers lag by a round trip. Slower ones are not awaited.
const CATCH_UP_WITHIN: Duration = Duration::from_millis(500);

/// The last heartbeat may still be in flight.
const ROUND_TRIP: Duration = Duration::from_millis(50);

/// An election while all members are running.
const ELECTED_WITHIN: Duration = Duration::from_secs(3);

/// Returns when another member leads, or when no follower can.
pub(crate) async fn hand_over(raft: &Raft, proposer: &Proposer, network: &PeerNetwork) {
    let metrics = raft.metrics().borrow().clone();
    let voters = metrics.membership_config.voter_ids();
    let others: Vec<u64> = voters.filter(|id| *id != metrics.id).collect();
    if metrics.current_leader != Some(metrics.id) || others.is_empty() {
        return;
    }
    let Some(heir) = caught_up(raft, &others).await else {
        return;
    };
    let Some(member) = metrics.membership_config.membership().get_node(&heir) else {
        return;
    };
    let to = Some(wire::Addressee {
        id: heir,
        incarnation: member.incarnation.to_vec(),
    });
    let Ok(mut peer) = network.peer(&member.addr, Lane::Raft) else {
        return;
    };
    tracing::info!(heir, "handing over leadership");
    proposer.close();
    raft.runtime_config().heartbeat(false);
    tokio::time::sleep(FOLLOWER_LEASE + ROUND_TRIP).await;
    if let Err(error) = peer.stand(wire::StandRequest { to }).await {
        tracing::warn!(%error, heir, "could not hand over leadership; the other members elect a leader after a timeout");
        return;
    }
    let me = metrics.id;
    let another = |metrics: &RaftMetrics| metrics.current_leader.is_some_and(|leader| leader != me);
    let mut seen = raft.metrics();
    if !matches!(
        timeout(ELECTED_WITHIN, seen.wait_for(another)).await,
        Ok(Ok(_))
    ) {
        tracing::warn!(heir, "no new leader within 3 s of the hand-over");
    }
}

/// The follower with the longest log, preferably a complete one.
async fn caught_up(raft: &Raft, others: &[u64]) -> Option<u64> {
    let mut seen = raft.metrics();
    let best = |metrics: &RaftMetrics| {
        let matched = metrics.replication.clone().unwrap_or_default();
        let has = |id: &u64| {
            matched
                .get(id)
                .copied()
                .flatten()
                .map(|log_id| log_id.index)
        };
        let best = others.iter().copied().max_by_key(has)?;
        Some((best, has(&best) >= metrics.last_log_index))
    };
    let all = async {
        loop {
            let now = best(&seen.borrow_and_update());
            if let Some((id, true)) = now {
                return Some(id);
            }
            if seen.changed().await.is_err() {
                return None;
            }
        }
    };
    match timeout(CATCH_UP_WITHIN, all).await {
        Ok(found) => found,
        Err(_elapsed) => best(&raft.metrics().borrow()).map(|(id, _)| id),
    }
}
