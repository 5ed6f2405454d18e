//! Transfers leadership: the leader resigns and asks a follower to start an election, which saves the election timeout.

use std::time::Duration;

use openraft::raft::VoteRequest;
use openraft::rt::WatchReceiver as _;
use roadstead_proto::metadata::v1 as wire;
use tokio::time::{sleep, timeout};

use crate::peer_network::{Lane, addressee};
use crate::raft_config::FOLLOWER_LEASE;
use crate::raft_member::RaftMember;
use crate::types::{Raft, RaftMetrics, Vote, log_id};

/// Followers lag by a round trip. Slower ones are not awaited.
const CATCH_UP_WITHIN: Duration = Duration::from_millis(500);

/// The last heartbeat may still be in flight.
const ROUND_TRIP: Duration = Duration::from_millis(50);

/// Members refuse to vote within the lease of a leader that they have just heard.
const LEASE_OVER: Duration = FOLLOWER_LEASE.saturating_add(ROUND_TRIP);

/// An election while all members are running.
const ELECTED_WITHIN: Duration = Duration::from_secs(3);

/// Up to this many voters, the leader and its heir are a majority.
const TWO_SUFFICE: usize = 3;

/// Ends this member's leadership of `term`. Returns whether it has ended.
///
/// openraft has no call for that, but a leader follows as soon as it grants a higher vote. Votes are ordered by term,
/// then by id: this one is for no real member, and lower than every vote of the next term, so it deposes no successor.
/// Granting a vote that is never counted is safe whatever the log.
pub(crate) async fn resign(raft: &Raft, term: u64) -> bool {
    let me = raft.server_metrics().borrow_watched().id;
    let vote = Vote::new(term, u64::MAX);
    let request = VoteRequest {
        vote,
        last_log_id: Some(log_id(u64::MAX, u64::MAX, 0)),
        // Otherwise a leader grants no vote within its lease.
        leadership_transfer_from: Some(Vote::new_committed(term, me)),
    };
    let answer = raft.vote(request).await;
    answer.is_ok_and(|answer| answer.vote >= vote)
}

/// Hands over to a follower that answers and passes `is_heir`. Returns when another member leads, or when none can.
pub(crate) async fn hand_over(leader: &RaftMember, is_heir: impl Fn(u64) -> bool) {
    let RaftMember { raft, network, .. } = leader;
    let metrics = raft.metrics().borrow_watched().clone();
    let (me, term) = (metrics.id, metrics.current_term);
    let voters: Vec<u64> = metrics.membership_config.voter_ids().collect();
    let mut heirs = voters.clone();
    heirs.retain(|id| *id != me && is_heir(*id) && network.contacts.callers_of(*id).is_some());
    if !metrics.state.is_leader() || heirs.is_empty() {
        return;
    }
    let _paused = leader.proposer.pause();
    let Some(heir) = caught_up(raft, &heirs).await else {
        return;
    };
    let Some(member) = metrics.membership_config.membership().get_node(&heir) else {
        return;
    };
    let Ok(peer) = network.peer(&network.locate(member), Lane::Raft) else {
        return;
    };
    tracing::info!(heir, "handing over leadership");
    if !resign(raft, term).await {
        return;
    }
    let elect_heir = || {
        let (mut peer, mut seen) = (peer.clone(), raft.server_metrics());
        let to = Some(addressee(heir, member));
        async move {
            let term = Some(term);
            peer.stand(wire::StandRequest { to, term }).await?;
            let elected = seen.wait_until(|now| now.current_leader.is_some_and(|id| id != me));
            let _elected_or_stopped = elected.await.is_ok();
            Ok::<_, tonic::Status>(())
        }
    };
    // The first attempt fails if the heir cannot call this member. The second one has the votes of the other followers.
    let lease_over = sleep(LEASE_OVER);
    if voters.len() <= TWO_SUFFICE && matches!(timeout(LEASE_OVER, elect_heir()).await, Ok(Ok(())))
    {
        return;
    }
    lease_over.await;
    match timeout(ELECTED_WITHIN, elect_heir()).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => {
            tracing::warn!(%error, heir, "could not hand over leadership; the other members elect a leader after a timeout");
        }
        Err(_elapsed) => tracing::warn!(heir, "no new leader within 3 s of the hand-over"),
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
    let complete = seen.wait_until(|metrics| matches!(best(metrics), Some((_, true))));
    let _in_time = timeout(CATCH_UP_WITHIN, complete).await.is_ok();
    best(&seen.borrow_watched()).map(|(id, _)| id)
}
