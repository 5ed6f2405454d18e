//! The rules of upload sessions, one by one and with random commands.

mod properties;

use roadstead_oci::{Algorithm, Digest, HashState, Hasher, Name};

use super::*;
use crate::session::{Segment, SessionOrigin};

pub(super) fn origin(n: u8, opened: u64) -> SessionOrigin {
    SessionOrigin {
        session: SessionId([n; 16]),
        repository: "a/b".parse().unwrap(),
        opened: Timestamp(opened),
    }
}

pub(super) fn segment(staging_key: &str, length: u64) -> Segment {
    Segment {
        staging_key: staging_key.to_owned(),
        length,
    }
}

pub(super) fn state() -> HashState {
    Hasher::new(Algorithm::Sha256).save()
}

pub(super) fn digest() -> Digest {
    Digest::of(Algorithm::Sha256, b"x")
}

fn append(origin: SessionOrigin, from: u64, staging_key: &str, length: u64) -> Command {
    Command::Append {
        origin,
        from,
        segment: segment(staging_key, length),
        state: state(),
    }
}

pub(super) fn at(at: u64, command: Command) -> LogEntry {
    LogEntry {
        at: Timestamp(at),
        command,
    }
}

pub(super) const HOUR: u64 = 3_600_000;

fn renounce(staging_keys: &[&str]) -> Command {
    Command::Renounce {
        staging_keys: staging_keys
            .iter()
            .map(|&staging_key| staging_key.to_owned())
            .collect(),
    }
}

fn unheld(staging_keys: &[&str]) -> Outcome {
    Outcome::Unheld {
        staging_keys: staging_keys
            .iter()
            .map(|&staging_key| staging_key.to_owned())
            .collect(),
    }
}

#[test]
fn a_late_append_at_a_renounced_place_is_refused() {
    let mut machine = Machine::default();
    machine.apply(at(1, append(origin(1, 0), 0, "held", 5)));
    assert_eq!(
        machine.apply(at(2, renounce(&["held", "late", "tail"]))),
        unheld(&["late", "tail"])
    );
    let late = append(origin(1, 0), 5, "late", 5);
    assert_eq!(machine.apply(at(3, late)), Outcome::Renounced);
    let seal = Command::Seal {
        origin: origin(1, 0),
        at: 5,
        tail: Some(segment("tail", 1)),
        digest: digest(),
    };
    assert_eq!(machine.apply(at(4, seal)), Outcome::Renounced);
    let on = append(origin(1, 0), 5, "other", 5);
    assert_eq!(machine.apply(at(5, on)), Outcome::Appended { offset: 10 });
    // A proposal waits for less than an hour.
    machine.apply(at(HOUR, renounce(&["late"])));
    machine.apply(at(HOUR + 2, renounce(&["x"])));
    let remembered = |staging_key| {
        let mut machine = machine.clone();
        machine.apply(at(HOUR + 3, append(origin(1, 0), 10, staging_key, 1))) == Outcome::Renounced
    };
    assert!(remembered("late"), "renounced again");
    assert!(!remembered("tail"));
}

#[test]
fn the_second_of_two_writers_gets_the_new_offset() {
    let mut machine = Machine::default();
    assert_eq!(
        machine.apply(at(1, append(origin(1, 0), 0, "a", 5))),
        Outcome::Appended { offset: 5 }
    );
    assert_eq!(
        machine.apply(at(2, append(origin(1, 0), 0, "b", 7))),
        Outcome::Conflict { offset: 5 }
    );
    assert_eq!(machine.staging_keys().collect::<Vec<_>>(), ["a"]);
}

#[test]
fn a_sealed_session_accepts_only_the_same_seal() {
    let mut machine = Machine::default();
    machine.apply(at(1, append(origin(1, 0), 0, "a", 5)));
    let seal = |tail| Command::Seal {
        origin: origin(1, 0),
        at: 5,
        tail,
        digest: digest(),
    };
    let sealed = machine.apply(at(2, seal(Some(segment("b", 1)))));
    assert_eq!(
        sealed,
        Outcome::Sealed {
            segments: vec![segment("a", 5), segment("b", 1)],
            again: false
        }
    );
    let again = machine.apply(at(3, seal(Some(segment("c", 1)))));
    assert_eq!(
        again,
        Outcome::Sealed {
            segments: vec![segment("a", 5), segment("b", 1)],
            again: true
        }
    );
    assert_eq!(
        machine.apply(at(4, append(origin(1, 0), 6, "d", 1))),
        Outcome::UnknownSession
    );
    assert_eq!(
        machine.apply(at(
            5,
            Command::Cancel {
                origin: origin(1, 0)
            }
        )),
        Outcome::UnknownSession
    );
    machine.apply(at(
        6,
        Command::Finish {
            session: SessionId([1; 16]),
        },
    ));
    assert_eq!(
        machine.apply(at(7, seal(None))),
        Outcome::Completed { digest: digest() }
    );
    assert!(machine.staging_keys().next().is_none());
}

#[test]
fn a_repeated_append_gets_the_same_answer() {
    let mut machine = Machine::default();
    let first = append(origin(1, 0), 0, "a", 5);
    let done = Outcome::Appended { offset: 5 };
    assert_eq!(machine.apply(at(1, first.clone())), done);
    assert_eq!(machine.apply(at(2, first.clone())), done);
    // Another request appended, and the session was sealed.
    machine.apply(at(3, append(origin(1, 0), 5, "b", 7)));
    assert_eq!(machine.apply(at(4, first.clone())), done);
    let seal = Command::Seal {
        origin: origin(1, 0),
        at: 12,
        tail: None,
        digest: digest(),
    };
    machine.apply(at(5, seal));
    assert_eq!(machine.apply(at(6, first)), done);
    assert_eq!(machine.staging_keys().collect::<Vec<_>>(), ["a", "b"]);
}

#[test]
fn a_repeated_seal_keeps_its_tail() {
    let mut machine = Machine::default();
    let seal = Command::Seal {
        origin: origin(1, 0),
        at: 0,
        tail: Some(segment("a", 5)),
        digest: digest(),
    };
    let sealed = machine.apply(at(1, seal.clone()));
    assert_eq!(machine.apply(at(2, seal)), sealed);
    assert!(matches!(sealed, Outcome::Sealed { again: false, .. }));
}

#[test]
fn only_the_proposer_of_a_cancellation_can_repeat_it() {
    let mut machine = Machine::default();
    machine.apply(at(1, append(origin(1, 0), 0, "a", 5)));
    let cancel = |proposal| Command::CancelOnce {
        origin: origin(1, 0),
        proposal,
    };
    let ended = |segments| Outcome::Discarded {
        sessions: 1,
        segments,
    };
    assert_eq!(
        machine.apply(at(2, cancel([1; 16]))),
        ended(vec![segment("a", 5)])
    );
    assert_eq!(machine.apply(at(3, cancel([1; 16]))), ended(Vec::new()));
    assert_eq!(
        machine.apply(at(4, cancel([2; 16]))),
        Outcome::UnknownSession
    );
    machine.apply(at(
        4 + HOUR,
        Command::Purge {
            idle_since: Timestamp(0),
        },
    ));
    assert_eq!(
        machine,
        Machine {
            now: Timestamp(4 + HOUR),
            ..Machine::default()
        }
    );
}

#[test]
fn a_session_without_a_record_lives_for_an_hour() {
    let mut machine = Machine::default();
    assert_eq!(
        machine.apply(at(HOUR, append(origin(1, 0), 0, "a", 5))),
        Outcome::UnknownSession
    );
    assert_eq!(
        machine.apply(at(HOUR, append(origin(2, 1), 0, "a", 5))),
        Outcome::Appended { offset: 5 }
    );
}

#[test]
fn a_recorded_session_outlives_its_token() {
    let mut machine = Machine::default();
    let open = |n| Command::Open {
        origin: origin(n, 0),
        state: state(),
    };
    assert_eq!(
        machine.apply(at(HOUR - 1, open(1))),
        Outcome::Appended { offset: 0 }
    );
    assert_eq!(machine.apply(at(HOUR, open(2))), Outcome::UnknownSession);
    assert_eq!(
        machine.apply(at(9 * HOUR, append(origin(1, 0), 0, "a", 5))),
        Outcome::Appended { offset: 5 }
    );
    assert_eq!(
        machine.apply(at(9 * HOUR, open(1))),
        Outcome::Appended { offset: 5 },
        "nothing is undone"
    );
    machine.apply(at(
        9 * HOUR,
        Command::Cancel {
            origin: origin(1, 0),
        },
    ));
    assert_eq!(
        machine.apply(at(9 * HOUR, open(1))),
        Outcome::UnknownSession
    );
}

#[test]
fn wrong_bytes_cancel_a_session_only_at_their_offset() {
    let mut machine = Machine::default();
    let abandon = |n, from| Command::Abandon {
        origin: origin(n, 0),
        at: from,
    };
    machine.apply(at(1, append(origin(1, 0), 0, "a", 5)));
    assert_eq!(
        machine.apply(at(2, abandon(1, 0))),
        Outcome::Conflict { offset: 5 }
    );
    assert_eq!(
        machine.staging_keys().count(),
        1,
        "changes acknowledged meanwhile stay"
    );
    let gone = Outcome::Discarded {
        sessions: 1,
        segments: vec![segment("a", 5)],
    };
    assert_eq!(machine.apply(at(3, abandon(1, 5))), gone);
    assert_eq!(
        machine.apply(at(4, abandon(2, 0))),
        Outcome::Discarded {
            sessions: 1,
            segments: vec![]
        }
    );
    assert_eq!(
        machine.apply(at(5, append(origin(2, 0), 0, "b", 5))),
        Outcome::UnknownSession
    );
}

#[test]
fn a_cancelled_session_cannot_be_revived_by_its_token() {
    let mut machine = Machine::default();
    machine.apply(at(
        5,
        Command::Cancel {
            origin: origin(1, 0),
        },
    ));
    for time in [6, HOUR - 1, HOUR, HOUR + 4, HOUR + 5, 2 * HOUR] {
        assert_eq!(
            machine.apply(at(time, append(origin(1, 0), 0, "a", 5))),
            Outcome::UnknownSession,
            "{time}"
        );
    }
    assert_eq!(
        machine.session(SessionId([1; 16])),
        None,
        "forgotten in the end"
    );
}

#[test]
fn a_session_belongs_to_its_repository() {
    let mut machine = Machine::default();
    machine.apply(at(1, append(origin(1, 0), 0, "a", 5)));
    let stranger = SessionOrigin {
        repository: "else/where".parse::<Name>().unwrap(),
        ..origin(1, 0)
    };
    assert_eq!(
        machine.apply(at(2, append(stranger.clone(), 5, "b", 5))),
        Outcome::UnknownSession
    );
    assert_eq!(
        machine.apply(at(2, Command::Cancel { origin: stranger })),
        Outcome::UnknownSession
    );
}

#[test]
fn purging_cancels_idle_sessions() {
    let mut machine = Machine::default();
    machine.apply(at(10, append(origin(1, 0), 0, "old", 5)));
    machine.apply(at(20, append(origin(2, 0), 0, "new", 5)));
    let purged = machine.apply(at(
        30,
        Command::Purge {
            idle_since: Timestamp(15),
        },
    ));
    assert_eq!(
        purged,
        Outcome::Discarded {
            sessions: 1,
            segments: vec![segment("old", 5)]
        }
    );
    assert_eq!(
        machine.apply(at(31, append(origin(1, 0), 5, "x", 5))),
        Outcome::UnknownSession
    );
    assert_eq!(
        machine.apply(at(31, append(origin(2, 0), 5, "y", 5))),
        Outcome::Appended { offset: 10 }
    );
}

#[test]
fn the_first_proposed_secret_wins() {
    let mut machine = Machine::default();
    machine.apply(at(1, Command::AdoptSecret { secret: vec![1] }));
    assert_eq!(
        machine.apply(at(2, Command::AdoptSecret { secret: vec![2] })),
        Outcome::Secret { secret: vec![1] }
    );
}
