//! What a log entry costs a group without faults: calls between members, and tasks that wake.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::{join, join_all, poll_fn};
use roadstead_machine::{Command, SessionId};
use roadstead_metadata_client::{Metadata as _, RemoteMetadata};
use tokio::time::{Instant, sleep};

use super::member::{BEGINNING, elapsed};
use super::net::Process;
use super::node::BUDGET;
use super::work::origin;
use super::world::World;
use super::{on_a_thread, truth};
use crate::raft_member::{RaftMember, log_leader_changes};

const SEEDS: u64 = 3;

/// Proposals of each client.
const PROPOSALS: u32 = 200;

/// Three members with a leader, and a client.
struct QuietGroup {
    world: World,
    remote: RemoteMetadata,
    leader: usize,
}

impl QuietGroup {
    async fn start() -> Self {
        truth::begin(false);
        let world = World::quiet(3).await;
        let connector = world.net.from(&Process::new("writer:1"));
        let remote = RemoteMetadata::over(connector, world.addresses(), BUDGET, elapsed());
        let remote = remote.expect("a client");
        remote.now().await.expect("a leader");
        let (leader, _term) = world.leader().expect("a leader");
        Self {
            world,
            remote,
            leader,
        }
    }

    /// The follower with the lowest id, and the other one.
    fn followers(&self) -> [usize; 2] {
        [[1, 2], [0, 2], [0, 1]][self.leader]
    }

    fn member(&self, at: usize) -> Arc<RaftMember> {
        let running = self.world.members[at].running.as_ref();
        Arc::clone(&running.expect("a running member").member)
    }

    /// Sets the longest duration of a member's writes.
    fn pace(&self, at: usize, millis: u64) {
        self.world.members[at].pace.store(millis, Ordering::Relaxed);
    }

    /// The calls that a member has received.
    fn calls(&self, at: usize) -> u32 {
        self.world.net.calls_to(&self.world.members[at].address)
    }

    async fn propose(&self, pause: Duration) {
        for _ in 0..PROPOSALS {
            let origin = origin(SessionId([1; 16]), BEGINNING);
            let proposed = self.remote.propose(Command::Cancel { origin }).await;
            proposed.expect("an outcome");
            sleep(pause).await;
        }
    }
}

#[test]
fn a_commit_costs_no_call_of_its_own() {
    for seed in 0..SEEDS {
        let calls = on_a_thread(seed, None, async || {
            let group = QuietGroup::start().await;
            let [slower, follower] = group.followers();
            // The quorum waits for this follower, and nothing is due when its answer commits an entry.
            group.pace(slower, 100);
            let before = group.calls(follower);
            group.propose(Duration::from_millis(10)).await;
            group.calls(follower) - before
        });
        let with_heartbeats = PROPOSALS..PROPOSALS * 5 / 4;
        assert!(with_heartbeats.contains(&calls), "seed {seed}: {calls}");
    }
}

#[test]
fn a_follower_that_the_quorum_does_not_need_gets_batches() {
    for seed in 0..SEEDS {
        let interval = on_a_thread(seed, None, async || {
            let group = QuietGroup::start().await;
            let [slower, faster] = group.followers();
            for (at, millis) in [(group.leader, 1), (faster, 1), (slower, 12)] {
                group.pace(at, millis);
            }
            let (before, begun) = (group.calls(slower), Instant::now());
            join_all((0..8).map(|_| group.propose(Duration::ZERO))).await;
            begun.elapsed() / (group.calls(slower) - before)
        });
        // In simulated time. Without batches, calls follow each other within 7 ms.
        assert!(interval.as_millis() >= 14, "seed {seed}: {interval:?}");
    }
}

#[test]
fn the_end_of_raft_is_noticed_without_waking_for_entries() {
    let (polls, failure) = on_a_thread(0, None, async || {
        let group = QuietGroup::start().await;
        let member = group.member(group.leader);
        let watched = Arc::clone(&member);
        let watching = tokio::spawn(async move {
            let watchers = join(watched.fails(), log_leader_changes(watched.raft.clone()));
            let (mut watchers, mut polls) = (pin!(watchers), 0);
            let counted = poll_fn(|context| {
                polls += 1;
                watchers.as_mut().poll(context)
            });
            let (failure, ()) = counted.await;
            (polls, failure.to_string())
        });
        group.propose(Duration::ZERO).await;
        assert!(!watching.is_finished());
        member.raft.shutdown().await.expect("an orderly end");
        watching.await.expect("a failure")
    });
    assert_eq!(failure, "raft: raft stopped");
    assert!(polls < 10, "{polls} polls for {PROPOSALS} entries");
}

#[test]
fn the_only_voter_keeps_its_term() {
    on_a_thread(0, None, async || {
        truth::begin(false);
        let world = World::quiet(1).await;
        sleep(Duration::from_secs(2)).await;
        let leader = world.leader().expect("a leader");
        sleep(Duration::from_secs(20)).await;
        assert_eq!(world.leader(), Some(leader));
    });
}
