//! Timeouts of the group. One round trip and one sync must fit into a heartbeat, even on a busy machine.

use std::time::Duration;

use openraft::{Config, ConfigError, SnapshotPolicy};

/// Interval of heartbeats in milliseconds, and the timeout of each append: a call that takes longer is cancelled
/// and repeated. If all calls are too slow, followers still hear the leader, but nothing can be committed. So the value
/// is as large as an election timeout of three heartbeats allows.
const HEARTBEAT: u64 = 250;

/// openraft uses the first as the timeout of a request for a vote, and the second as the leader's lease.
const ELECTION_MIN: u64 = 300;
const ELECTION_MAX: u64 = 600;

/// A follower asks for pre-votes after the leader's lease and one to two times this. So a lost leader costs 0.9 to 1.2
/// seconds, and a disk may be as slow without an election.
pub(crate) const ELECTION_TIMEOUT: Duration = Duration::from_millis(ELECTION_MIN);

/// A follower does not vote for another member within this time after a heartbeat.
pub(crate) const FOLLOWER_LEASE: Duration = Duration::from_millis(ELECTION_MAX);

/// Entries in one message; its bytes are limited too.
pub(crate) const MESSAGE_ENTRIES: u64 = 64;

/// Entries kept before a snapshot, so that a slightly delayed follower needs no snapshot.
const KEEP: u64 = 128;

/// Timeout for the transfer of a snapshot, in milliseconds.
const SNAPSHOT_WITHIN: u64 = 120_000;

pub(crate) fn raft_config() -> Result<Config, ConfigError> {
    Config {
        cluster_name: "roadstead".to_owned(),
        heartbeat_interval: HEARTBEAT,
        election_timeout_min: ELECTION_MIN,
        election_timeout_max: ELECTION_MAX,
        // `election.rs` starts them, after a pre-vote.
        enable_elect: false,
        enable_leader_restore: Some(false),
        max_payload_entries: MESSAGE_ENTRIES,
        install_snapshot_timeout: SNAPSHOT_WITHIN,
        max_in_snapshot_log_to_keep: KEEP,
        // The store triggers snapshots by size.
        snapshot_policy: SnapshotPolicy::Never,
        ..Config::default()
    }
    .validate()
}
