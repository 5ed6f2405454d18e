//! After each commit, openraft calls every follower only to tell it so: half of all calls between members. Only the
//! leader answers nodes from its state, so the next entry or heartbeat tells followers soon enough.
//!
//! Such a call is left out. It must not get a made-up answer: each answer also confirms the leader for reads.

use std::future::ready;

use futures::{Stream, StreamExt as _};
use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;

use crate::types::{LogPayload, TypeConfig};

type Call = AppendEntriesRequest<TypeConfig>;

/// Leaves out the empty calls that follow commands. Those after other entries stay: a member that is removed gets no later
/// call. A heartbeat is a stream of its own.
pub(crate) fn without_commit_notices(
    calls: impl Stream<Item = Call> + Unpin,
) -> impl Stream<Item = Call> + Unpin {
    let mut follows_commands = false;
    calls.filter(move |call| {
        if call.entries.is_empty() {
            return ready(!follows_commands);
        }
        follows_commands = call
            .entries
            .iter()
            .all(|entry| matches!(entry.payload, EntryPayload::Normal(LogPayload::Commands(_))));
        ready(true)
    })
}

#[cfg(test)]
mod tests {
    use futures::stream;
    use openraft::type_config::alias::EntryPayloadOf;

    use super::*;
    use crate::types::{RaftEntry, Vote, log_id};

    fn notice() -> Call {
        AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(log_id(1, 1, 7)),
            entries: Vec::new(),
            leader_commit: Some(log_id(1, 1, 7)),
        }
    }

    fn append(payload: EntryPayloadOf<TypeConfig>) -> Call {
        let log_id = log_id(1, 1, 8);
        AppendEntriesRequest {
            entries: vec![RaftEntry { log_id, payload }],
            ..notice()
        }
    }

    fn commands() -> Call {
        append(EntryPayload::Normal(LogPayload::Commands(Vec::new())))
    }

    /// The number of entries in each call that is sent.
    async fn sent<const N: usize>(calls: [Call; N]) -> Vec<usize> {
        let sent = without_commit_notices(stream::iter(calls));
        sent.map(|call| call.entries.len()).collect().await
    }

    #[tokio::test]
    async fn notices_of_committed_commands_are_left_out() {
        let calls = [commands(), notice(), notice(), commands(), notice()];
        assert_eq!(sent(calls).await, [1, 1]);
        assert_eq!(sent([notice()]).await, [0], "a heartbeat");
    }

    #[tokio::test]
    async fn followers_learn_the_commit_of_other_entries_at_once() {
        let membership = EntryPayload::Membership(openraft::Membership::default());
        for payload in [membership, EntryPayload::Blank] {
            assert_eq!(
                sent([commands(), append(payload), notice()]).await,
                [1, 1, 0]
            );
        }
    }
}
