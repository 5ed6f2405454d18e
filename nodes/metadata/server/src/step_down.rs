//! A leader steps down if it has no quorum, if its disk hangs, or if a follower would serve more nodes than it does.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::rt::{Instant as _, WatchReceiver as _};
use roadstead_proto::metadata::v1 as wire;
use tokio::time::sleep;

use crate::callers::CALLED_WITHIN;
use crate::hand_over::{hand_over, resign};
use crate::raft_member::RaftMember;
use crate::types::RaftMetrics;

/// The times below are counted in checks, so that a pause of the process does not count.
const CHECK_EVERY: Duration = Duration::from_millis(250);

/// A quorum is missing after two heartbeats without its answer.
const QUORUM_WITHIN: Duration = Duration::from_secs(1);

/// Longer than a slow sync, and short enough that the next leader can renew the leases in time.
const WITHOUT_QUORUM_FOR: Duration = Duration::from_secs(2);

/// Several nodes that miss the leader at once need little confirmation.
const SEVERAL_MISS_FOR: Duration = Duration::from_millis(500);

/// A single caller may be at fault itself. After a pause or a lost connection it avoids the leader for two seconds, and
/// may wait for its next renewal.
const ONE_MISSES_FOR: Duration = Duration::from_millis(3_500);

/// For how long each condition has held in the current term.
#[derive(Default)]
struct Term {
    number: u64,
    led: Duration,
    without_quorum: Duration,
    missed: Duration,
}

/// Adds one check to the time for which a condition has held.
fn count(time: &mut Duration, holds: bool) -> Duration {
    *time = if holds {
        *time + CHECK_EVERY
    } else {
        Duration::ZERO
    };
    *time
}

impl RaftMember {
    /// Watches this member while it leads.
    pub(crate) async fn watch_leadership(self: Arc<Self>) {
        let mut term = Term::default();
        loop {
            sleep(CHECK_EVERY).await;
            let own = self.callers.recent();
            let metrics = self.raft.metrics().borrow_watched().clone();
            if !metrics.state.is_leader() {
                continue;
            }
            if term.number != metrics.current_term {
                term = Term {
                    number: metrics.current_term,
                    ..Term::default()
                };
            }
            // The only voter gets no answers, and needs none.
            let is_alone = metrics.membership_config.voter_ids().eq([metrics.id]);
            let acknowledged = metrics.last_quorum_acked;
            let lacks_quorum =
                !is_alone && acknowledged.is_none_or(|at| at.elapsed() > QUORUM_WITHIN);
            if count(&mut term.without_quorum, lacks_quorum) >= WITHOUT_QUORUM_FOR {
                tracing::warn!(
                    term = term.number,
                    "too few members answer this leader: giving up leadership"
                );
                resign(&self.raft, term.number).await;
            } else if !is_alone && self.store.hangs() {
                // Raft then waits for its new vote to be written, and sends no heartbeat.
                tracing::warn!(
                    term = term.number,
                    "this leader cannot write: giving up leadership"
                );
                resign(&self.raft, term.number).await;
            } else if count(&mut term.led, true) >= CALLED_WITHIN {
                // Before that, followers still report the nodes that searched for this leader.
                self.check_callers(&metrics, &own, &mut term.missed).await;
            }
        }
    }

    async fn check_callers(
        &self,
        metrics: &RaftMetrics,
        own: &wire::Callers,
        missed: &mut Duration,
    ) {
        let of_follower = |id| {
            let callers = self.network.contacts.callers_of(id)?;
            Some((id, stranded(own, &callers)?))
        };
        let voters = metrics.membership_config.voter_ids();
        let better: Vec<(u64, usize)> = voters.filter_map(of_follower).collect();
        let most = better.iter().map(|(_, stranded)| *stranded).max();
        let patience = if most > Some(1) {
            SEVERAL_MISS_FOR
        } else {
            ONE_MISSES_FOR
        };
        if count(missed, most.is_some()) < patience {
            return;
        }
        *missed = Duration::ZERO;
        tracing::warn!(
            nodes_cut_off = most,
            nodes_served = own.nodes.len(),
            "nodes reach other members, but not this leader: giving up leadership; check metadata.addr, DNS and firewalls"
        );
        let is_heir = |id| most.is_some_and(|most| better.contains(&(id, most)));
        hand_over(self, is_heir).await;
    }
}

/// The number of nodes that reach a follower and not the leader, if they outnumber those that reach the leader. The next
/// leader then serves more nodes even if it loses all of those, so leadership cannot move in a circle.
///
/// Nodes that have not joined yet do not name themselves. They count as one, and only if the leader has no caller at all.
fn stranded(leader: &wire::Callers, follower: &wire::Callers) -> Option<usize> {
    let served: BTreeSet<&Vec<u8>> = leader.nodes.iter().collect();
    let nodes = follower.nodes.iter().filter(|node| !served.contains(node));
    let stranded = nodes.count().max(usize::from(follower.any && !leader.any));
    (stranded > served.len()).then_some(stranded)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn callers(nodes: &[u8]) -> wire::Callers {
        wire::Callers {
            nodes: nodes.iter().map(|node| vec![*node; 16]).collect(),
            any: !nodes.is_empty(),
        }
    }

    #[test]
    fn only_more_nodes_than_the_leader_serves_move_leadership() {
        let of = |leader, follower| stranded(&callers(leader), &callers(follower));
        assert_eq!(of(&[], &[]), None);
        assert_eq!(of(&[], &[1]), Some(1));
        assert_eq!(of(&[1], &[2]), None, "a tie");
        assert_eq!(of(&[1], &[1, 2]), None, "the first has found the leader");
        assert_eq!(of(&[1], &[2, 3]), Some(2));
        assert_eq!(of(&[1, 2], &[3, 4]), None);
    }

    #[test]
    fn unnamed_callers_count_only_against_a_leader_without_callers() {
        let unnamed = wire::Callers {
            nodes: Vec::new(),
            any: true,
        };
        assert_eq!(stranded(&callers(&[]), &unnamed), Some(1));
        assert_eq!(stranded(&unnamed, &unnamed), None);
        assert_eq!(stranded(&unnamed, &callers(&[1])), Some(1), "a gateway");
    }
}
