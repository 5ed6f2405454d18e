//! A commit needs only a quorum. A follower that has fallen behind it gets its entries in batches, each with one call and
//! one sync, instead of following entry by entry. If the quorum needs it again, one commit is late by [`BATCH_EVERY`].
//!
//! Only the follower with the lowest id is left behind. Its shorter log loses an election, and openraft lets a candidate
//! with a higher id win the same term: so the lag costs no further round of votes.

use std::time::Duration;

use openraft::raft::AppendEntriesRequest;
use tokio::time::Instant;

use crate::raft_config::MESSAGE_ENTRIES;
use crate::types::TypeConfig;

/// Several entries of a busy group, and far less than a heartbeat.
const BATCH_EVERY: Duration = Duration::from_millis(20);

/// A follower that gets larger messages is catching up, and must not be slowed down.
const BATCH_BYTES: usize = 64 << 10;

/// Of each [`CYCLE`] calls to a follower that is behind, the last [`PROMPT`] are not delayed. So a follower that is faster
/// than the others catches up within half a second, and commits are as fast as it is again.
const CYCLE: u32 = 28;
const PROMPT: u32 = 3;

/// Counts the calls to a follower that is behind.
#[derive(Debug, Default)]
pub(crate) struct FollowerLag(u32);

impl FollowerLag {
    /// When the call after this one may begin, if it is delayed.
    pub(crate) fn next_batch(&mut self) -> Option<Instant> {
        let is_delayed = self.0 < CYCLE - PROMPT;
        self.0 = (self.0 + 1) % CYCLE;
        is_delayed.then(|| Instant::now() + BATCH_EVERY)
    }
}

/// Whether a call with this many bytes brings entries that were committed without the follower, and brings all of them.
pub(crate) fn is_just_behind(call: &AppendEntriesRequest<TypeConfig>, bytes: usize) -> bool {
    let first = call.entries.first().map(|entry| entry.log_id);
    first.is_some()
        && first <= call.leader_commit
        && (call.entries.len() as u64) < MESSAGE_ENTRIES
        && bytes < BATCH_BYTES
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use openraft::EntryPayload;

    use super::*;
    use crate::types::{RaftEntry, Vote, log_id};

    fn call(entries: Range<u64>, committed: u64) -> AppendEntriesRequest<TypeConfig> {
        let id = |index| log_id(1, 1, index);
        let entry = |index| RaftEntry {
            log_id: id(index),
            payload: EntryPayload::Blank,
        };
        AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(id(entries.start - 1)),
            entries: entries.map(entry).collect(),
            leader_commit: Some(id(committed)),
        }
    }

    #[test]
    fn a_lagging_follower_can_catch_up_again_and_again() {
        let mut lag = FollowerLag::default();
        for _ in 0..3 {
            assert!((PROMPT..CYCLE).all(|_| lag.next_batch().is_some()));
            assert!((0..PROMPT).all(|_| lag.next_batch().is_none()));
        }
    }

    #[test]
    fn a_follower_that_is_needed_or_far_behind_is_not_delayed() {
        assert!(is_just_behind(&call(8..10, 8), 100));
        assert!(!is_just_behind(&call(8..10, 7), 100), "needed for a commit");
        assert!(!is_just_behind(&call(8..8, 9), 100), "a heartbeat");
        let full = call(8..8 + MESSAGE_ENTRIES, 1000);
        assert!(!is_just_behind(&full, 100), "more entries follow");
        assert!(!is_just_behind(&call(8..10, 1000), BATCH_BYTES), "large");
    }
}
