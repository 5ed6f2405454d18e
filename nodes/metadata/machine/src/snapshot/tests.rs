//! Encodings that were written once stay readable: `tests/golden` has the bytes. Add a file per version; never edit one.

mod variants;

use super::*;
use crate::cluster::{ClusterId, ConfigFingerprint};
use crate::collection::{CollectOutcome, GcObject};
use crate::session::{Segment, SessionId, SessionOrigin};
use crate::test_log::{entry_line, hex, node_id, outcome_line, replay, unhex};
use crate::time::Timestamp;
use roadstead_oci::{Algorithm, Digest, Hasher};

fn origin(n: u8) -> SessionOrigin {
    SessionOrigin {
        session: SessionId([n; 16]),
        repository: "a/b".parse().unwrap(),
        opened: Timestamp(1000),
    }
}

/// The golden file has a line for each entry, and then the state after them.
fn assert_frozen(entries: &[LogEntry], golden: &str) {
    let (machine, lines) = replay(entries);
    let (logged, state) = golden.trim_end().rsplit_once('\n').unwrap();
    assert_eq!(lines.join("\n"), logged);
    assert_eq!(Machine::decode(&unhex(state)).unwrap(), machine);
}

fn assert_entry_frozen(at: u64, command: Command, golden: &str) {
    let at = Timestamp(at);
    assert_eq!(entry_line(&LogEntry { at, command }), golden.trim_end());
}

fn history() -> Vec<LogEntry> {
    let segment = |staging_key: &str| Segment {
        staging_key: staging_key.to_owned(),
        length: 3,
    };
    let mut hasher = Hasher::new(Algorithm::Sha256);
    hasher.update(b"abc");
    let state = hasher.save();
    let digest = Digest::of(Algorithm::Sha512, b"abcabc");
    let commands = [
        Command::AdoptSecret {
            secret: vec![7; 32],
        },
        Command::Append {
            origin: origin(1),
            from: 0,
            segment: segment("p"),
            state,
        },
        Command::Seal {
            origin: origin(2),
            at: 0,
            tail: Some(segment("q")),
            digest,
        },
        Command::Cancel { origin: origin(3) },
        Command::Finish {
            session: SessionId([2; 16]),
        },
        Command::Purge {
            idle_since: Timestamp(5),
        },
    ];
    commands
        .into_iter()
        .zip(1001..)
        .map(|(command, at)| LogEntry {
            at: Timestamp(at),
            command,
        })
        .collect()
}

#[test]
fn entries_and_state_of_version_1_are_frozen() {
    assert_frozen(&history(), include_str!("../../tests/golden/v1.txt"));
}

fn history_of_a_cluster() -> Vec<LogEntry> {
    let join = |id, address: &str| ClusterCommand::Join {
        node: node_id(id),
        address: address.to_owned(),
        version: "1.2.3".to_owned(),
        fingerprint: ConfigFingerprint {
            store: "filesystem 07".to_owned(),
            secret: Some([9; 32]),
            authentication: "htpasswd".to_owned(),
            redis: None,
        },
    };
    let commands = [
        Command::AdoptSecret {
            secret: vec![7; 32],
        },
        Command::Cluster(join(1, "a:5000")),
        Command::Cluster(join(2, "b:5000")),
        Command::Cluster(ClusterCommand::Drain {
            address: "b:5000".to_owned(),
            on: true,
        }),
        Command::Cluster(ClusterCommand::Leave {
            node: node_id(1),
            epoch: 1,
        }),
        Command::Cluster(ClusterCommand::RotateSecret {
            secret: vec![8; 32],
        }),
        Command::Renounce {
            staging_keys: vec!["p".to_owned()],
        },
        Command::Cluster(ClusterCommand::Identify {
            id: ClusterId([5; 16]),
        }),
    ];
    let at = |(command, at)| LogEntry {
        at: Timestamp(at),
        command,
    };
    commands.into_iter().zip(1001..).map(at).collect()
}

#[test]
fn entries_and_state_of_version_2_are_frozen() {
    let golden = include_str!("../../tests/golden/v2.txt");
    assert_frozen(&history_of_a_cluster(), golden);
}

/// Two nodes: one is the coordinator, both have acknowledged, and an object is being removed.
fn history_of_a_collection() -> Vec<LogEntry> {
    let repository: roadstead_oci::Name = "a/b".parse().unwrap();
    let digest = Digest::of(Algorithm::Sha256, b"abc");
    let revision = GcObject::Revision {
        repository: repository.clone(),
        digest: digest.clone(),
    };
    let layer = GcObject::Layer {
        repository,
        digest: digest.clone(),
    };
    let data = GcObject::Data { digest };
    let acknowledge = |epoch, vetoes| CollectCommand::Acknowledge {
        epoch,
        version: 1,
        vetoes,
    };
    let commands = [
        CollectCommand::Begin { epoch: 1 },
        CollectCommand::Condemn {
            term: 1,
            after: 0,
            objects: vec![revision, layer.clone(), data.clone()],
            wait: std::time::Duration::from_millis(1500),
        },
        acknowledge(1, vec![layer]),
        acknowledge(2, Vec::new()),
        CollectCommand::Rescue {
            version: 1,
            objects: Vec::new(),
        },
        CollectCommand::Reap {
            term: 1,
            version: 1,
            objects: vec![data],
        },
    ];
    let joins = history_of_a_cluster().into_iter().skip(1).take(2);
    let at = |(command, at)| LogEntry {
        at: Timestamp(at),
        command: Command::Collect(command),
    };
    let collects = commands.into_iter().zip((2000..).step_by(1000)).map(at);
    joins.chain(collects).collect()
}

/// `tests/golden/v3.txt`: the entries, the state after them, and the entry that ends the run.
#[test]
fn entries_and_state_of_version_3_are_frozen() {
    let (machine, mut lines) = replay(&history_of_a_collection());
    let run = machine.collection().run().unwrap();
    assert_eq!((run.condemned().len(), run.reaping().len()), (1, 1));
    let golden = include_str!("../../tests/golden/v3.txt");
    let state = golden.lines().nth(lines.len()).unwrap();
    assert_eq!(Machine::decode(&unhex(state)).unwrap(), machine);
    lines.push(state.to_owned());
    let finish = LogEntry {
        at: Timestamp(9000),
        command: Command::Collect(CollectCommand::Finish {
            term: 1,
            version: 1,
        }),
    };
    lines.push(entry_line(&finish));
    assert_eq!(lines.join("\n"), golden.trim_end());
}

/// `tests/golden/v5-removed.txt`: the entry, and its outcome.
#[test]
fn removed_objects_of_version_5_are_frozen() {
    let digest = Digest::of(Algorithm::Sha256, b"abc");
    let removed = LogEntry {
        at: Timestamp(9000),
        command: Command::Collect(CollectCommand::Removed {
            term: 1,
            version: 1,
            objects: vec![GcObject::Data { digest }],
        }),
    };
    let outcome = Outcome::Collect(CollectOutcome::Removed);
    let lines = [entry_line(&removed), outcome_line(&outcome)];
    let golden = include_str!("../../tests/golden/v5-removed.txt");
    assert_eq!(lines.join("\n"), golden.trim_end());
}

#[test]
fn commands_for_unlinked_data_are_frozen() {
    let digest = Digest::of(Algorithm::Sha256, b"abc");
    let objects = vec![GcObject::Data { digest }];
    let condemn = CollectCommand::CondemnUnlinked {
        term: 1,
        after: 1,
        objects: objects.clone(),
    };
    let reap = CollectCommand::ReapUnlinked {
        term: 1,
        version: 2,
        objects,
    };
    let lines = [condemn, reap].map(|command| {
        entry_line(&LogEntry {
            at: Timestamp(9000),
            command: Command::Collect(command),
        })
    });
    let golden = include_str!("../../tests/golden/v6-unlinked.txt");
    assert_eq!(lines.join("\n"), golden.trim_end());
}

/// `tests/golden/v3-answers.txt`: one outcome on each line.
#[test]
fn outcomes_of_a_collection_are_frozen() {
    let objects = || {
        let digest = Digest::of(Algorithm::Sha256, b"abc");
        vec![GcObject::Data { digest }]
    };
    let outcomes = [
        CollectOutcome::Began { term: 3 },
        CollectOutcome::Busy,
        CollectOutcome::Fenced,
        CollectOutcome::TooMany,
        CollectOutcome::Condemned { version: 2 },
        CollectOutcome::Acknowledged,
        CollectOutcome::Rescued,
        CollectOutcome::Gone { objects: objects() },
        CollectOutcome::Stale,
        CollectOutcome::Early,
        CollectOutcome::Reaping { objects: objects() },
        CollectOutcome::Finished,
    ];
    let lines = outcomes.map(Outcome::Collect);
    let lines: Vec<String> = lines.iter().map(outcome_line).collect();
    let golden = include_str!("../../tests/golden/v3-answers.txt");
    assert_eq!(lines.join("\n"), golden.trim_end());
}

#[test]
fn the_command_open_is_frozen() {
    let (origin, state) = (origin(1), Hasher::new(Algorithm::Sha512).save());
    let golden = include_str!("../../tests/golden/v1-open.txt");
    assert_entry_frozen(1001, Command::Open { origin, state }, golden);
}

#[test]
fn the_command_abandon_is_frozen() {
    let (origin, at) = (origin(1), 7);
    let golden = include_str!("../../tests/golden/v1-abandon.txt");
    assert_entry_frozen(1001, Command::Abandon { origin, at }, golden);
}

#[test]
fn the_command_cancel_once_is_frozen() {
    let entry = LogEntry {
        at: Timestamp(1001),
        command: Command::CancelOnce {
            origin: origin(1),
            proposal: [9; 16],
        },
    };
    assert_frozen(
        &[entry],
        include_str!("../../tests/golden/v2-cancel-once.txt"),
    );
}

/// `tests/golden/v1-answers.txt`: one outcome or session status on each line.
#[test]
fn outcomes_and_statuses_are_frozen() {
    let segment = Segment {
        staging_key: "p".to_owned(),
        length: 3,
    };
    let digest = Digest::of(Algorithm::Sha256, b"abc");
    let segments = vec![segment];
    let outcomes = [
        Outcome::Appended { offset: 3 },
        Outcome::Sealed {
            segments: segments.clone(),
            again: true,
        },
        Outcome::Completed {
            digest: digest.clone(),
        },
        Outcome::Conflict { offset: 3 },
        Outcome::UnknownSession,
        Outcome::TooManySegments,
        Outcome::Discarded {
            sessions: 1,
            segments,
        },
        Outcome::Secret { secret: vec![7; 4] },
    ];
    let mut lines: Vec<String> = outcomes.iter().map(outcome_line).collect();
    let repository: roadstead_oci::Name = "a/b".parse().unwrap();
    let statuses = [
        SessionStatus::Receiving {
            repository: repository.clone(),
            offset: 3,
            state: Hasher::new(Algorithm::Sha256).save(),
        },
        SessionStatus::Sealed {
            repository: repository.clone(),
            digest,
        },
        SessionStatus::Cancelled { repository },
    ];
    for status in statuses {
        let bytes = encode_session_status(&status).unwrap();
        assert_eq!(decode_session_status(&bytes).unwrap(), status);
        lines.push(hex(&bytes));
    }
    let golden = include_str!("../../tests/golden/v1-answers.txt");
    assert_eq!(lines.join("\n"), golden.trim_end());
}

#[test]
fn bytes_of_a_newer_version_are_refused_with_its_number() {
    assert!(matches!(
        Machine::decode(&[12, 0]),
        Err(FormatError::Newer {
            found: 12,
            known: 11
        })
    ));
    assert!(matches!(decode_entry(&[]), Err(FormatError::Empty)));
}
