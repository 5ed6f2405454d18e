//! `tests/golden/v1.txt`: stored and sent bytes stay readable. Add a file per version; never edit one.

use std::collections::{BTreeMap, BTreeSet};

use openraft::EntryPayload;
use openraft::raft::{AppendEntriesRequest, SnapshotResponse, VoteRequest, VoteResponse};
use roadstead_machine::Command;

use super::*;
use crate::peer_messages::{AppendAnswer, VoteCall};

fn log_id(index: u64) -> LogId {
    super::log_id(3, 2, index)
}

fn membership() -> openraft::Membership<u64, Member> {
    let member = Member {
        addr: "meta-1:7000".to_owned(),
        incarnation: [5; 16],
    };
    openraft::Membership::new(vec![BTreeSet::from([1])], BTreeMap::from([(1, member)])).unwrap()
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
    };
    // It ends with a name, which is written empty, and never read.
    let unnamed = encode(&meta).unwrap();
    let bytes = [unnamed.strip_suffix(&[0]).unwrap(), b"\x053-2-9"].concat();
    assert_eq!(decode::<SnapshotMeta>(&unnamed).unwrap(), meta);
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
        AppendAnswer::Success,
        AppendAnswer::PartialSuccess(Some(log_id(8))),
        AppendAnswer::Conflict,
        AppendAnswer::HigherVote(vote),
    ];
    let mut lines = vec![again(&append)];
    lines.extend(answers.iter().map(again));
    lines.push(again(&VoteCall::from(VoteRequest::new(
        Vote::new(4, 1),
        Some(log_id(9)),
    ))));
    lines.push(again(&VoteResponse::<TypeConfig>::new(
        vote,
        Some(log_id(9)),
        true,
    )));
    lines.push(again(&SnapshotResponse::<TypeConfig>::new(vote)));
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
