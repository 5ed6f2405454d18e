use roadstead_oci::{Algorithm, Digest, Hasher};

use super::*;
use crate::test_log::{TestLog, entry_line, hex, outcome_line, unhex};
use crate::{
    CertificateCommand, CertificateOutcome, CollectCommand, CollectOutcome, Command, FOLLOWS_FOR,
    GcObject, LogEntry, NodeId, RecordId, Segment, SessionId, SessionOrigin,
};

const HOUR: u64 = 3_600_000;
const TODAY: u64 = 1000 * HOUR;
const AHEAD: u64 = TODAY + 48 * HOUR;
const BEHIND: u64 = TODAY - 48 * HOUR;

fn at(log: &mut TestLog, now: u64, command: Command) -> Outcome {
    log.now = now;
    let outcome = log.apply(command);
    let snapshot = log.machine.encode().unwrap();
    assert_eq!(Machine::decode(&snapshot).unwrap(), log.machine);
    outcome
}

fn set_back(log: &mut TestLog, now: u64) -> Outcome {
    at(log, now, Command::SetTimeBack { to: Timestamp(now) })
}

fn append(n: u8, opened: u64) -> Command {
    Command::Append {
        origin: SessionOrigin {
            session: SessionId([n; 16]),
            repository: "a".parse().unwrap(),
            opened: Timestamp(opened),
        },
        from: 0,
        segment: Segment {
            staging_key: n.to_string(),
            length: 1,
        },
        state: Hasher::new(Algorithm::Sha256).save(),
    }
}

/// The number of uploads that have been idle for an hour.
fn purge(log: &mut TestLog, now: u64) -> usize {
    let idle_since = Timestamp(now - HOUR);
    at(log, now, Command::Purge { idle_since }).sessions()
}

fn objects() -> Vec<GcObject> {
    let digest = Digest::of(Algorithm::Sha256, b"a");
    vec![GcObject::Data { digest }]
}

/// An upload, and a collection that waits for an hour.
fn waiting_since(now: u64) -> TestLog {
    let mut log = TestLog::default();
    at(&mut log, now, append(1, now));
    for command in [
        CollectCommand::Begin { epoch: 0 },
        CollectCommand::Condemn {
            term: 1,
            after: 0,
            objects: objects(),
            wait: Duration::from_hours(1),
        },
        CollectCommand::Acknowledge {
            epoch: 0,
            version: 1,
            vetoes: Vec::new(),
        },
    ] {
        log.apply(Command::Collect(command));
    }
    log
}

/// The collection and the purge wait exactly until `end`.
fn assert_waits_until(log: &mut TestLog, end: u64) {
    let reap = Command::Collect(CollectCommand::Reap {
        term: 1,
        version: 1,
        objects: objects(),
    });
    let early = Outcome::Collect(CollectOutcome::Early);
    assert_eq!(at(log, end - 1, reap.clone()), early);
    assert_eq!(purge(log, end), 0);
    assert_ne!(at(log, end, reap), early);
    assert_eq!(purge(log, end + 1), 1);
}

#[test]
fn waits_that_began_under_a_wrong_clock_begin_again() {
    let mut log = waiting_since(AHEAD);
    let by = Duration::from_hours(48);
    assert_eq!(set_back(&mut log, TODAY), Outcome::TimeSetBack { by });
    let by = Duration::ZERO;
    assert_eq!(set_back(&mut log, TODAY), Outcome::TimeSetBack { by });
    let idle_since = Timestamp(AHEAD - HOUR);
    assert_eq!(log.apply(Command::Purge { idle_since }).sessions(), 0);
    assert_waits_until(&mut log, TODAY + HOUR);
}

#[test]
fn waits_that_began_before_a_wrong_clock_keep_their_true_end() {
    let mut log = waiting_since(TODAY);
    let staging_keys = Vec::new();
    at(&mut log, AHEAD, Command::Renounce { staging_keys });
    set_back(&mut log, TODAY + HOUR / 2);
    assert_waits_until(&mut log, TODAY + HOUR);
}

#[test]
fn a_clock_that_was_wrongly_behind_shortens_no_wait() {
    let mut log = waiting_since(TODAY);
    set_back(&mut log, BEHIND);
    assert!(
        log.machine
            .is_fresh(Timestamp(BEHIND), Timestamp(TODAY + 5))
    );
    assert_eq!(purge(&mut log, TODAY + 5), 0);
    assert_waits_until(&mut log, TODAY + 5 + HOUR);
    assert_eq!(log.machine.encode().unwrap()[0], 4, "an earlier format");
}

#[test]
fn one_clock_that_agrees_with_the_log_keeps_its_time() {
    for (leader, node) in [(TODAY, BEHIND), (BEHIND, TODAY)] {
        let (mut log, to) = (waiting_since(TODAY), Timestamp(node));
        let before = log.machine.clone();
        at(&mut log, leader, Command::SetTimeBack { to });
        assert_eq!(log.machine, before);
    }
}

#[test]
fn tokens_deadlines_and_terms_from_the_wrong_time_last_as_long_as_usual() {
    let follow = |n| {
        Command::Certificates(CertificateCommand::Follow {
            record: RecordId([0; 16]),
            process: NodeId([n; 16]),
            seen: 0,
            key: 0,
        })
    };
    let holds = |outcome| match outcome {
        Outcome::Certificates(CertificateOutcome::Followed { term, .. }) => term.is_some(),
        _ => false,
    };
    let mut log = waiting_since(AHEAD);
    log.apply(follow(1));
    let staging_keys = vec!["4".to_owned()];
    log.apply(Command::Renounce { staging_keys });
    set_back(&mut log, TODAY);
    let is_in_time = |at, until| log.machine.is_in_time(Timestamp(at), Timestamp(until));
    assert!(is_in_time(TODAY + 1000, AHEAD) && is_in_time(TODAY + HOUR, u64::MAX));
    assert!(!is_in_time(TODAY + HOUR / 2, AHEAD));
    assert!(!holds(log.apply(follow(2))));
    assert!(holds(at(
        &mut log,
        Timestamp(TODAY).plus(FOLLOWS_FOR).0,
        follow(2)
    )));
    let (last, appended) = (TODAY + HOUR - 1, Outcome::Appended { offset: 1 });
    assert_eq!(at(&mut log, last, append(2, AHEAD)), appended);
    assert_eq!(log.apply(append(4, last)), Outcome::Renounced);
    assert_eq!(
        at(&mut log, last + 1, append(3, AHEAD)),
        Outcome::UnknownSession
    );
}

/// `tests/golden/v10-time.txt`: the entry, its outcome, and the state after it.
#[test]
fn the_entry_and_the_state_of_version_10_are_frozen() {
    let mut log = TestLog::default();
    purge(&mut log, TODAY);
    let outcome = set_back(&mut log, 1000);
    let entry: &LogEntry = log.entries.last().unwrap();
    let state = hex(&log.machine.encode().unwrap());
    let golden = include_str!("../../../tests/golden/v10-time.txt").trim_end();
    assert_eq!(
        [entry_line(entry), outcome_line(&outcome), state].join("\n"),
        golden
    );
    let frozen = unhex(golden.lines().last().unwrap());
    assert_eq!(Machine::decode(&frozen).unwrap(), log.machine);
}
