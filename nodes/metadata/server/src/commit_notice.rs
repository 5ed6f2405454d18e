//! After each commit, openraft calls every follower only to tell it so: half of all calls between members. Only the
//! leader answers nodes from its state, so the next entry or heartbeat tells followers soon enough.
//!
//! Such a call gets the answer that the follower has just given, for the same vote and log position. To raft that is a
//! repeated message. Reads do not rely on it: openraft confirms a leader over new clients, which know no earlier answer.

use std::time::Duration;

use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;
use tokio::time::Instant;

use crate::types::{LogId, LogPayload, RaftEntry, TypeConfig, Vote};

/// The age of an answer that is repeated at most. If the call was a heartbeat as well, the follower waits this much
/// longer for the next one.
const REPEATED_WITHIN: Duration = Duration::from_millis(50);

/// A call that appends commands to a follower's log.
#[derive(Debug)]
pub(crate) struct SentCommands {
    vote: Vote,
    last: LogId,
    committed: Option<LogId>,
    sent: Instant,
}

impl SentCommands {
    /// `None` for other entries: a member that is removed gets no later call.
    pub(crate) fn of(call: &AppendEntriesRequest<TypeConfig>) -> Option<Self> {
        let has_commands = |entry: &RaftEntry| {
            matches!(entry.payload, EntryPayload::Normal(LogPayload::Commands(_)))
        };
        let last = call.entries.last()?.log_id;
        call.entries.iter().all(has_commands).then(|| Self {
            vote: call.vote,
            last,
            committed: call.leader_commit,
            sent: Instant::now(),
        })
    }

    /// Whether the follower's acknowledgement of these commands also answers the next call.
    pub(crate) fn answers(&self, next: &AppendEntriesRequest<TypeConfig>) -> bool {
        next.entries.is_empty()
            && next.vote == self.vote
            && next.prev_log_id == Some(self.last)
            && next.leader_commit > self.committed
            && self.sent.elapsed() < REPEATED_WITHIN
    }
}

#[cfg(test)]
mod tests {
    use openraft::CommittedLeaderId;

    use super::*;

    fn id(index: u64) -> LogId {
        LogId::new(CommittedLeaderId::new(1, 1), index)
    }

    fn call(previous: u64, committed: u64) -> AppendEntriesRequest<TypeConfig> {
        AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(id(previous)),
            entries: Vec::new(),
            leader_commit: Some(id(committed)),
        }
    }

    fn append(
        previous: u64,
        payload: EntryPayload<TypeConfig>,
    ) -> AppendEntriesRequest<TypeConfig> {
        let log_id = id(previous + 1);
        AppendEntriesRequest {
            entries: vec![RaftEntry { log_id, payload }],
            ..call(previous, previous)
        }
    }

    fn commands() -> EntryPayload<TypeConfig> {
        EntryPayload::Normal(LogPayload::Commands(Vec::new()))
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_prompt_notice_of_a_commit_is_answered() {
        let sent = SentCommands::of(&append(7, commands())).unwrap();
        assert!(sent.answers(&call(8, 8)));
        assert!(!sent.answers(&call(8, 7)), "a heartbeat");
        assert!(!sent.answers(&call(9, 9)), "another position");
        assert!(!sent.answers(&append(8, commands())), "a new entry");
        let mut later_term = call(8, 8);
        later_term.vote = Vote::new_committed(2, 1);
        assert!(!sent.answers(&later_term));
        tokio::time::advance(REPEATED_WITHIN).await;
        assert!(!sent.answers(&call(8, 8)), "an old answer");
    }

    #[tokio::test]
    async fn followers_learn_the_commit_of_other_entries_at_once() {
        let membership = EntryPayload::Membership(openraft::Membership::default());
        assert!(SentCommands::of(&append(7, membership)).is_none());
        assert!(SentCommands::of(&append(7, EntryPayload::Blank)).is_none());
        assert!(SentCommands::of(&call(7, 7)).is_none());
    }
}
