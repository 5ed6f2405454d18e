//! The right to write, adoption of documents, and the encodings.

use super::*;
use crate::test_log::{TestLog, entry_line, hex, node_id, outcome_line, replay, unhex};
use crate::{Command, LogEntry, Machine, Outcome};

const RECORD: RecordId = RecordId([7; 16]);
const KEY: u64 = 5;
const FOLLOWS_FOR_MILLIS: u64 = FOLLOWS_FOR.as_secs() * 1000;

/// The answer to a `Follow`.
#[derive(Debug, PartialEq, Eq)]
struct Followed {
    version: u64,
    term: Option<u64>,
    document: Option<Vec<u8>>,
    unaware: u32,
    with_other_key: u32,
}

impl TestLog {
    fn certify(&mut self, command: CertificateCommand) -> CertificateOutcome {
        match self.apply(Command::Certificates(command)) {
            Outcome::Certificates(outcome) => outcome,
            other => panic!("{other:?}"),
        }
    }

    fn follow_with(&mut self, record: RecordId, n: u8, seen: u64, key: u64) -> Followed {
        let process = node_id(n);
        let follow = CertificateCommand::Follow {
            record,
            process,
            seen,
            key,
        };
        match self.certify(follow) {
            CertificateOutcome::Followed {
                version,
                term,
                document,
                unaware,
                with_other_key,
            } => Followed {
                version,
                term,
                document,
                unaware,
                with_other_key,
            },
            other => panic!("{other:?}"),
        }
    }

    fn follow(&mut self, n: u8, seen: u64) -> Followed {
        self.follow_with(RECORD, n, seen, KEY)
    }

    fn write(&mut self, term: u64, document: &[u8]) -> CertificateOutcome {
        self.certify(write(term, document))
    }
}

fn write(term: u64, document: &[u8]) -> CertificateCommand {
    CertificateCommand::Write {
        record: RECORD,
        term,
        document: document.to_vec(),
        status: CertificateStatus {
            names: "a.example".to_owned(),
            not_after: Some(Timestamp(9)),
            failure: None,
        },
    }
}

#[test]
fn one_process_writes_and_every_follower_adopts_it() {
    let mut log = TestLog::default();
    let first = log.follow(1, 0);
    assert_eq!((first.term, first.document), (Some(1), None));
    assert_eq!(log.follow(2, 0).term, None);
    assert_eq!(
        log.write(1, b"x"),
        CertificateOutcome::Written { version: 2 }
    );
    assert_eq!(log.follow(1, 2).unaware, 1, "the second has not adopted it");
    let second = log.follow(2, 0);
    assert_eq!((second.version, second.document), (2, Some(b"x".to_vec())));
    assert_eq!(log.follow(2, 2).document, None);
    assert_eq!(log.follow(1, 2).unaware, 0);
}

#[test]
fn a_silent_follower_is_not_counted() {
    let mut log = TestLog::default();
    log.follow(1, 0);
    log.follow(2, 0);
    log.write(1, b"x");
    log.now = FOLLOWS_FOR_MILLIS - 1000;
    assert_eq!(log.follow(1, 2).unaware, 1);
    log.now += 1000;
    assert_eq!(log.follow(1, 2).unaware, 0);
}

#[test]
fn a_replaced_holder_cannot_write() {
    let mut log = TestLog::default();
    assert_eq!(log.follow(1, 0).term, Some(1));
    log.now = FOLLOWS_FOR_MILLIS;
    assert_eq!(
        log.write(1, b"late"),
        CertificateOutcome::Written { version: 2 },
        "no other process follows"
    );
    assert_eq!(log.follow(2, 0).term, Some(3));
    assert_eq!(log.write(1, b"too late"), CertificateOutcome::Fenced);
    assert_eq!(log.follow(1, 2).term, None);
    assert_eq!(
        log.write(3, b"y"),
        CertificateOutcome::Written { version: 4 }
    );
}

#[test]
fn a_leaving_holder_is_replaced_at_once() {
    let mut log = TestLog::default();
    let leave = |n| CertificateCommand::Leave {
        record: RECORD,
        process: node_id(n),
    };
    log.follow(1, 0);
    log.follow(2, 0);
    log.certify(leave(2));
    assert_eq!(log.follow(1, 0).term, Some(1), "another follower left");
    log.certify(leave(1));
    assert_eq!(log.write(1, b"x"), CertificateOutcome::Fenced);
    assert_eq!(log.follow(2, 0).term, Some(2));
}

#[test]
fn followers_with_another_key_are_counted() {
    let mut log = TestLog::default();
    log.follow_with(RECORD, 1, 0, 1);
    assert_eq!(log.follow_with(RECORD, 2, 0, 2).with_other_key, 1);
    assert_eq!(log.follow_with(RECORD, 1, 0, 2).with_other_key, 0);
}

#[test]
fn documents_statuses_and_followers_are_limited() {
    let mut log = TestLog::default();
    log.follow(1, 0);
    let large = vec![0; MAX_DOCUMENT + 1];
    assert_eq!(log.write(1, &large), CertificateOutcome::TooMuch);
    let wordy = CertificateCommand::Write {
        record: RECORD,
        term: 1,
        document: Vec::new(),
        status: CertificateStatus {
            failure: Some("x".repeat(MAX_STATUS + 1)),
            ..CertificateStatus::default()
        },
    };
    assert_eq!(log.certify(wordy), CertificateOutcome::TooMuch);
    for n in 0..MAX_FOLLOWERS {
        let mut process = [9; 16];
        process[..8].copy_from_slice(&n.to_be_bytes());
        let outcome = log.certify(CertificateCommand::Follow {
            record: RECORD,
            process: NodeId(process),
            seen: 0,
            key: KEY,
        });
        let is_last = n + 1 == MAX_FOLLOWERS;
        assert_eq!(outcome == CertificateOutcome::TooMuch, is_last, "{n}");
    }
}

/// A paused holder may still have the term of a dropped record, so it is not issued again.
#[test]
fn the_oldest_record_without_followers_is_dropped() {
    let mut log = TestLog::default();
    let record = |n: usize| RecordId([u8::try_from(n).unwrap(); 16]);
    for n in 0..MAX_RECORDS {
        log.follow_with(record(n), 1, 0, KEY);
    }
    let another = CertificateCommand::Follow {
        record: record(MAX_RECORDS),
        process: node_id(1),
        seen: 0,
        key: KEY,
    };
    assert_eq!(log.certify(another.clone()), CertificateOutcome::TooMuch);
    log.now = FOLLOWS_FOR_MILLIS - 1000;
    for n in 1..MAX_RECORDS {
        log.follow_with(record(n), 1, 0, KEY);
    }
    log.now += 1000;
    assert!(matches!(
        log.certify(another),
        CertificateOutcome::Followed { .. }
    ));
    log.now += 100_000;
    let again = log.follow_with(record(0), 2, 0, KEY).term;
    assert_eq!(
        again,
        Some(MAX_RECORDS as u64 + 2),
        "term 1 is not issued again"
    );
}

/// `tests/golden/v4.txt`: one line for each entry, the state after them, a `Leave`, and then each outcome.
#[test]
fn entries_and_outcomes_of_version_4_are_frozen() {
    let entry = |at, command| LogEntry {
        at: Timestamp(at),
        command: Command::Certificates(command),
    };
    let follow = |n, seen| CertificateCommand::Follow {
        record: RECORD,
        process: node_id(n),
        seen,
        key: KEY,
    };
    let leave = CertificateCommand::Leave {
        record: RECORD,
        process: node_id(1),
    };
    let history = [
        entry(1001, follow(1, 0)),
        entry(1002, follow(2, 0)),
        entry(1003, write(1, b"sealed")),
        entry(1004, follow(2, 2)),
    ];
    let (machine, mut lines) = replay(&history);
    let golden = include_str!("../../tests/golden/v4.txt");
    let state = golden.lines().nth(lines.len()).unwrap_or_default();
    lines.push(hex(&machine.encode().unwrap()));
    lines.push(entry_line(&entry(1005, leave)));
    let outcomes = [
        CertificateOutcome::Followed {
            version: 2,
            term: Some(1),
            document: Some(b"sealed".to_vec()),
            unaware: 3,
            with_other_key: 4,
        },
        CertificateOutcome::Written { version: 2 },
        CertificateOutcome::Fenced,
        CertificateOutcome::TooMuch,
        CertificateOutcome::Left,
    ];
    let outcomes = outcomes.map(Outcome::Certificates);
    lines.extend(outcomes.iter().map(outcome_line));
    assert_eq!(lines.join("\n"), golden.trim_end());
    assert_eq!(Machine::decode(&unhex(state)).unwrap(), machine);
}
