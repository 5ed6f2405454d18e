//! Random commands on upload sessions never lose or repeat a byte.

use proptest::prelude::*;

use super::super::*;
use super::{HOUR, at, digest, origin, segment, state};

/// A random command on one of three sessions, at a small offset.
fn any_entry() -> impl Strategy<Value = LogEntry> {
    let command = (0..7_u8, 0..3_u8, 0..6_u64, 1..4_u64, any::<u16>()).prop_map(
        |(kind, n, offset, length, staging_key)| {
            let staging_key = segment(&format!("{staging_key}"), length);
            match kind {
                0 | 1 => Command::Append {
                    origin: origin(n, 0),
                    from: offset,
                    segment: staging_key,
                    state: state(),
                },
                2 => Command::Seal {
                    origin: origin(n, 0),
                    at: offset,
                    tail: Some(staging_key),
                    digest: digest(),
                },
                3 => Command::Finish {
                    session: SessionId([n; 16]),
                },
                5 => Command::Open {
                    origin: origin(n, 0),
                    state: state(),
                },
                4 => Command::Cancel {
                    origin: origin(n, 0),
                },
                _ => Command::Purge {
                    idle_since: Timestamp(offset * HOUR / 4),
                },
            }
        },
    );
    (0..2 * HOUR, command).prop_map(|(time, command)| at(time, command))
}

proptest! {
    /// Acknowledged bytes stay until the session ends. Segments never overlap, vanish or appear. No session holds a
    /// staging key that a command discards.
    #[test]
    fn invariants_hold_after_random_commands(history in prop::collection::vec(any_entry(), 0..60)) {
        let mut machine = Machine::default();
        for entry in history {
            let before = machine.clone();
            let command = entry.command.clone();
            let outcome = machine.apply(entry);
            for (id, session) in &machine.sessions {
                if let Session::Receiving { progress, .. } = session {
                    prop_assert_eq!(progress.offset, progress.segments.iter().map(|s| s.length).sum::<u64>());
                    if let Some(Session::Receiving { progress: old, .. }) = before.sessions.get(id) {
                        prop_assert!(progress.segments.starts_with(&old.segments));
                    }
                }
            }
            if let Outcome::Discarded { segments, .. } = &outcome {
                prop_assert_eq!(before.staging_keys().count(), machine.staging_keys().count() + segments.iter().map(|s| &s.staging_key).collect::<BTreeSet<_>>().len());
            }
            if let (Outcome::Conflict { .. } | Outcome::UnknownSession | Outcome::Completed { .. }, Command::Append { .. } | Command::Seal { .. }) = (&outcome, &command) {
                prop_assert!(before.staging_keys().eq(machine.staging_keys()));
            }
            prop_assert_eq!(&Machine::decode(&machine.encode().unwrap()).unwrap(), &machine);
        }
    }
}
