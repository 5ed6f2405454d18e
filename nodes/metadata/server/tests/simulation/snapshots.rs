//! Transfer of a large state to a restarted member, over slow connections.

use std::time::Duration;

use roadstead_machine::{Command, Segment, SessionId};
use roadstead_metadata_client::{Metadata as _, RemoteMetadata};
use roadstead_oci::{Algorithm, Hasher};
use tokio::time::{Instant, sleep};

use super::member::{BEGINNING, elapsed};
use super::net::Process;
use super::node::BUDGET;
use super::work::origin;
use super::world::World;
use super::{Mutant, on_a_thread, truth};

/// Bandwidth of a connection: 8 Mbit/s, and half as much again as one append may take.
const BYTES_PER_MILLI: u64 = 1_500;

/// Number and length of staging keys in the state, whose transfer takes some seconds.
const SEGMENTS: u64 = 1_000;
const PLACE: usize = 8 << 10;

const SOON: Duration = Duration::from_mins(2);

async fn append(remote: &RemoteMetadata, from: u64) {
    let command = Command::Append {
        origin: origin(SessionId([1; 16]), BEGINNING),
        from,
        segment: Segment {
            staging_key: format!("{from:->PLACE$}"),
            length: 1,
        },
        state: Hasher::new(Algorithm::Sha256).save(),
    };
    while remote.propose(command.clone()).await.is_err() {
        sleep(Duration::from_millis(100)).await;
    }
}

/// The result of the transfer.
struct Sent {
    has_arrived: bool,
    lasted: Duration,
    /// Terms with a leader during the transfer.
    terms: Vec<u64>,
    /// Whether the receiver knew no leader for a while, after it had heard one.
    has_missed_heartbeats: bool,
}

async fn send() -> Sent {
    truth::begin(false);
    let mut world = World::quiet(3).await;
    while world.leader().is_none() {
        sleep(Duration::from_millis(100)).await;
    }
    let process = Process::new("writer:1");
    let addresses = world.addresses();
    let remote = RemoteMetadata::over(world.net.from(&process), addresses, BUDGET, elapsed());
    let remote = remote.expect("a client");
    append(&remote, 0).await;
    let (leader, before) = world.leader().expect("a leader");
    let away = (leader + 1) % world.members.len();
    world.members[away].crash(false);
    for from in 1..SEGMENTS {
        append(&remote, from).await;
    }
    world.net.narrow(BYTES_PER_MILLI);
    world.start(away).await;
    let (begun, mut from, mut terms) = (Instant::now(), SEGMENTS, vec![before]);
    let goal = world.members[leader].applied();
    let has_arrived = |world: &World| world.members[away].applied() >= goal;
    let mut was_ready = Vec::new();
    while !has_arrived(&world) && begun.elapsed() < SOON {
        append(&remote, from).await;
        from += 1;
        terms.extend(world.leader().map(|(_, term)| term));
        terms.dedup();
        was_ready.push(world.members[away].is_ready());
        sleep(Duration::from_millis(50)).await;
    }
    world.net.close();
    Sent {
        has_arrived: has_arrived(&world),
        lasted: begun.elapsed(),
        terms,
        has_missed_heartbeats: was_ready.windows(2).any(|two| two == [true, false]),
    }
}

#[test]
fn a_snapshot_delays_no_heartbeat() {
    for seed in 0..2 {
        let Sent {
            has_arrived,
            lasted,
            terms,
            has_missed_heartbeats,
        } = on_a_thread(seed, None, send);
        assert!(has_arrived, "seed {seed}: no snapshot in {terms:?}");
        assert!(
            lasted > Duration::from_secs(4),
            "the transfer was too short: {lasted:?}"
        );
        assert_eq!(terms.len(), 1, "seed {seed}: {terms:?}");
        assert!(!has_missed_heartbeats, "seed {seed}");
    }
}

#[test]
fn snapshots_that_delay_heartbeats_are_detected() {
    let sent = |seed| on_a_thread(seed, Some(Mutant::SharedConnection), send);
    let found = (0..2).any(|seed| sent(seed).has_missed_heartbeats);
    assert!(found, "no heartbeat was missed");
}
