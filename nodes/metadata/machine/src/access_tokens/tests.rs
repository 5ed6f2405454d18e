//! Access tokens: names, ends, limits, and frozen encodings.

use super::*;
use crate::test_log::{TestLog, entry_line, hex, outcome_line};
use crate::{Command, Machine, Outcome, decode_access_tokens, encode_access_tokens};

const HOUR: u64 = 60 * 60 * 1000;

fn id(n: u16) -> AccessTokenId {
    let mut id = [0; 16];
    id[..2].copy_from_slice(&n.to_be_bytes());
    AccessTokenId(id)
}

fn token(name: &str, owner: Option<&str>, expires: Option<u64>) -> StoredAccessToken {
    StoredAccessToken {
        name: name.to_owned(),
        owner: owner.map(str::to_owned),
        hash: [7; 32],
        repositories: vec!["team/**".to_owned()],
        actions: vec!["pull".to_owned()],
        expires: expires.map(Timestamp),
        creator: "ann".to_owned(),
    }
}

impl TestLog {
    fn token(&mut self, command: AccessTokenCommand) -> AccessTokenOutcome {
        match self.apply(Command::AccessTokens(command)) {
            Outcome::AccessTokens(outcome) => outcome,
            other => panic!("{other:?}"),
        }
    }

    fn create(&mut self, n: u16, token: StoredAccessToken) -> AccessTokenOutcome {
        self.token(AccessTokenCommand::Create { id: id(n), token })
    }

    fn revoke(&mut self, n: u16) -> AccessTokenOutcome {
        let by = "bob".to_owned();
        self.token(AccessTokenCommand::Revoke { id: id(n), by })
    }

    fn is_valid(&self, n: u16) -> bool {
        let record = self.machine.access_tokens().get(id(n));
        record.is_some_and(|record| record.is_valid(Timestamp(self.now)))
    }
}

#[test]
fn repeated_commands_change_nothing() {
    let mut log = TestLog::default();
    assert_eq!(
        log.create(1, token("ci", None, None)),
        AccessTokenOutcome::Created
    );
    let created = log.machine.clone();
    assert_eq!(
        log.create(1, token("ci", None, None)),
        AccessTokenOutcome::Created
    );
    assert_eq!(log.machine, created);
    assert_eq!(log.revoke(1), AccessTokenOutcome::Revoked);
    let revoked = log.machine.clone();
    assert_eq!(log.revoke(1), AccessTokenOutcome::Revoked);
    // A creation that was delayed must not make it valid again.
    assert_eq!(
        log.create(1, token("ci", None, None)),
        AccessTokenOutcome::Created
    );
    assert_eq!(log.machine, revoked);
    assert!(!log.is_valid(1));
    assert_eq!(log.revoke(2), AccessTokenOutcome::Unknown);
    let used = AccessTokenCommand::Use {
        ids: vec![id(1), id(2)],
    };
    assert_eq!(log.token(used.clone()), AccessTokenOutcome::Used);
    let once = log.machine.clone();
    log.token(used);
    assert_eq!(log.machine, once);
}

#[test]
fn names_are_unique_among_the_valid_tokens_of_an_owner() {
    let mut log = TestLog::default();
    assert_eq!(
        log.create(1, token("a", Some("ann"), Some(HOUR))),
        AccessTokenOutcome::Created
    );
    assert_eq!(
        log.create(2, token("a", Some("ann"), None)),
        AccessTokenOutcome::NameTaken
    );
    assert_eq!(
        log.create(3, token("a", Some("bob"), None)),
        AccessTokenOutcome::Created
    );
    assert_eq!(
        log.create(4, token("a", None, None)),
        AccessTokenOutcome::Created
    );
    log.now = HOUR;
    assert!(!log.is_valid(1) && log.is_valid(3));
    assert_eq!(
        log.create(2, token("a", Some("ann"), None)),
        AccessTokenOutcome::Created
    );
    log.revoke(2);
    assert_eq!(
        log.create(5, token("a", Some("ann"), None)),
        AccessTokenOutcome::Created
    );
}

#[test]
fn uses_are_recorded_by_the_day_without_a_new_version() {
    let mut log = TestLog {
        now: 30 * HOUR,
        ..TestLog::default()
    };
    log.create(1, token("ci", None, None));
    let version = log.machine.access_tokens().version();
    log.token(AccessTokenCommand::Use { ids: vec![id(1)] });
    let tokens = log.machine.access_tokens();
    assert_eq!(tokens.version(), version);
    let last_used = tokens.get(id(1)).and_then(|record| record.last_used);
    assert_eq!(last_used, Some(Timestamp(24 * HOUR)));
}

#[test]
fn records_of_ended_tokens_make_room_and_valid_ones_do_not() {
    let mut log = TestLog::default();
    let most = u16::try_from(MAX_ACCESS_TOKENS).unwrap();
    for n in 0..most {
        let created = log.create(n, token(&n.to_string(), None, None));
        assert_eq!(created, AccessTokenOutcome::Created);
    }
    assert_eq!(
        log.create(most, token("x", None, None)),
        AccessTokenOutcome::TooMany
    );
    log.now = HOUR;
    log.revoke(7);
    log.now = 2 * HOUR;
    log.revoke(3);
    assert_eq!(
        log.create(most, token("x", None, None)),
        AccessTokenOutcome::Created
    );
    let has = |log: &TestLog, n| log.machine.access_tokens().get(id(n)).is_some();
    assert!(!has(&log, 7) && has(&log, 3));
    log.now = 32 * 24 * HOUR;
    log.revoke(0);
    assert_eq!(
        log.create(most + 1, token("y", None, None)),
        AccessTokenOutcome::Created
    );
    assert!(!has(&log, 3) && has(&log, 0));
}

#[test]
fn long_texts_are_refused() {
    let mut log = TestLog::default();
    let long = token(&"x".repeat(MAX_ACCESS_TOKEN_TEXT), None, None);
    assert_eq!(log.create(1, long), AccessTokenOutcome::TooLarge);
    assert_eq!(
        log.machine.access_tokens(),
        Machine::default().access_tokens()
    );
}

/// `tests/golden/v7.txt`: one line for each entry, the state after them, all tokens, and then each outcome.
#[test]
fn entries_and_outcomes_of_version_7_are_frozen() {
    let mut log = TestLog {
        now: 30 * HOUR,
        ..TestLog::default()
    };
    log.create(1, token("laptop", Some("ann"), Some(48 * HOUR)));
    log.create(2, token("ci", None, None));
    log.token(AccessTokenCommand::Use { ids: vec![id(2)] });
    log.revoke(2);
    let mut lines: Vec<String> = log.entries.iter().map(entry_line).collect();
    let state = log.machine.encode().unwrap();
    assert_eq!(Machine::decode(&state).unwrap(), log.machine);
    lines.push(hex(&state));
    let tokens = log.machine.access_tokens();
    let bytes = encode_access_tokens(tokens).unwrap();
    assert_eq!(decode_access_tokens(&bytes).unwrap(), *tokens);
    lines.push(hex(&bytes));
    for outcome in [
        AccessTokenOutcome::Created,
        AccessTokenOutcome::NameTaken,
        AccessTokenOutcome::TooMany,
        AccessTokenOutcome::TooLarge,
        AccessTokenOutcome::Revoked,
        AccessTokenOutcome::Unknown,
        AccessTokenOutcome::Used,
    ] {
        lines.push(outcome_line(&Outcome::AccessTokens(outcome)));
    }
    let golden = include_str!("../../tests/golden/v7.txt");
    assert_eq!(lines.join("\n"), golden.trim_end());
}

/// `tests/golden/v8-groups.txt`: the entry, the state after it, and all tokens.
#[test]
fn a_token_with_groups_is_created_once_and_frozen() {
    let mut log = TestLog {
        now: 30 * HOUR,
        ..TestLog::default()
    };
    let create = |n, group: &str| AccessTokenCommand::CreateWithGroups {
        id: id(n),
        token: token("laptop", Some("ann"), Some(48 * HOUR)),
        groups: vec![group.to_owned()],
    };
    for _repeated in 0..2 {
        assert_eq!(log.token(create(1, "team")), AccessTokenOutcome::Created);
    }
    let long = create(2, &"x".repeat(MAX_ACCESS_TOKEN_TEXT));
    assert_eq!(log.token(long), AccessTokenOutcome::TooLarge);
    let state = log.machine.encode().unwrap();
    assert_eq!(Machine::decode(&state).unwrap(), log.machine);
    let tokens = log.machine.access_tokens();
    let bytes = encode_access_tokens(tokens).unwrap();
    assert_eq!(decode_access_tokens(&bytes).unwrap(), *tokens);
    let lines = [entry_line(&log.entries[0]), hex(&state), hex(&bytes)];
    let golden = include_str!("../../tests/golden/v8-groups.txt");
    assert_eq!(lines.join("\n"), golden.trim_end());
}

#[test]
fn a_revoked_token_stays_invalid_when_the_time_is_set_back() {
    let mut log = TestLog::default();
    log.create(1, token("ci", None, None));
    log.now = HOUR;
    log.revoke(1);
    log.now = 0;
    assert!(!log.is_valid(1));
}
