//! `tests/golden/v1.txt`: stored and sent bytes stay readable. Add a file per version; never edit one.

use std::collections::{BTreeMap, BTreeSet};

use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{CommittedLeaderId, EntryPayload};
use roadstead_machine::Command;

use super::*;

fn log_id(index: u64) -> LogId {
    LogId::new(CommittedLeaderId::new(3, 2), index)
}

fn membership() -> openraft::Membership<u64, Member> {
    let member = Member {
        addr: "meta-1:7000".to_owned(),
        incarnation: [5; 16],
    };
    openraft::Membership::new(vec![BTreeSet::from([1])], BTreeMap::from([(1, member)]))
}

fn entries() -> Vec<RaftEntry> {
    let command = BatchedCommand {
        until: Timestamp(2_000),
        entry: LogEntry {
            at: Timestamp(1_000),
            command: Command::Purge {
                idle_since: Timestamp(5),
            },
        },
    };
    let payloads = [
        EntryPayload::Blank,
        EntryPayload::Normal(LogPayload::Commands(vec![command])),
        EntryPayload::Normal(LogPayload::Import(vec![1, 2, 3])),
        EntryPayload::Membership(membership()),
    ];
    (7..)
        .zip(payloads)
        .map(|(index, payload)| RaftEntry {
            log_id: log_id(index),
            payload,
        })
        .collect()
}

fn hex(bytes: &[u8]) -> String {
    bytes
        .iter()
        .fold(String::new(), |text, byte| text + &format!("{byte:02x}"))
}

#[test]
fn stored_forms_are_frozen() {
    let mut lines = Vec::new();
    for entry in entries() {
        let bytes = encode(&entry).unwrap();
        assert_eq!(decode::<RaftEntry>(&bytes).unwrap(), entry);
        lines.push(hex(&bytes));
    }
    let vote = Vote::new_committed(3, 2);
    let bytes = encode(&vote).unwrap();
    assert_eq!(decode::<Vote>(&bytes).unwrap(), vote);
    lines.push(hex(&bytes));
    let meta = SnapshotMeta {
        last_log_id: Some(log_id(9)),
        last_membership: GroupMembership::new(Some(log_id(8)), membership()),
        snapshot_id: "3-2-9".to_owned(),
    };
    let bytes = encode(&meta).unwrap();
    assert_eq!(decode::<SnapshotMeta>(&bytes).unwrap(), meta);
    lines.push(hex(&bytes));
    let golden = include_str!("../../tests/golden/v1.txt");
    assert_eq!(lines.join("\n"), golden.trim_end());
}

/// `tests/golden/v1-messages.txt`: requests between members, and each kind of response.
#[test]
fn messages_between_members_are_frozen() {
    let vote = Vote::new_committed(3, 2);
    let append = AppendEntriesRequest::<TypeConfig> {
        vote,
        prev_log_id: Some(log_id(6)),
        entries: entries(),
        leader_commit: Some(log_id(5)),
    };
    let answers = [
        AppendEntriesResponse::Success,
        AppendEntriesResponse::PartialSuccess(Some(log_id(8))),
        AppendEntriesResponse::Conflict,
        AppendEntriesResponse::HigherVote(vote),
    ];
    let mut lines = vec![again(&append)];
    lines.extend(answers.iter().map(again));
    lines.push(again(&VoteRequest::new(Vote::new(4, 1), Some(log_id(9)))));
    lines.push(again(&VoteResponse::new(vote, Some(log_id(9)), true)));
    lines.push(again(&SnapshotResponse::new(vote)));
    let golden = include_str!("../../tests/golden/v1-messages.txt");
    assert_eq!(lines.join("\n"), golden.trim_end());
}

/// The encoded message, after a successful round trip.
fn again<T: Serialize + DeserializeOwned>(message: &T) -> String {
    let bytes = encode(message).unwrap();
    assert_eq!(encode(&decode::<T>(&bytes).unwrap()).unwrap(), bytes);
    hex(&bytes)
}

#[test]
fn bytes_of_a_newer_version_are_refused() {
    assert!(matches!(decode::<Vote>(&[9]), Err(EncodingError::Newer(9))));
    assert!(matches!(decode::<Vote>(&[]), Err(EncodingError::Empty)));
    assert!(matches!(
        decode::<Vote>(&[1]),
        Err(EncodingError::Damaged(_))
    ));
    let entry = entries().remove(1);
    let mut bytes = encode(&entry).unwrap();
    // The version byte of the nested command.
    let at = bytes.len() - 5;
    assert_eq!(bytes[at], 1);
    bytes[at] = 99;
    assert!(matches!(
        decode::<RaftEntry>(&bytes),
        Err(EncodingError::Command)
    ));
}
