//! Rolling changes of the secret and of `auth`.

use super::*;
use crate::test_log::{TestLog, hex, node_id as id, outcome_line, replay, unhex};
use crate::{ClusterCommand, ClusterOutcome, Command, Machine, Outcome};

const OLD: SecretId = SecretId::Configured([1; 32]);
const NEW: SecretId = SecretId::Configured([2; 32]);

/// A cluster whose commands are applied twice, and whose state is stored and read after each.
#[derive(Default)]
struct Fixture(TestLog);

impl Fixture {
    fn apply(&mut self, command: ClusterCommand) -> ClusterOutcome {
        let Outcome::Cluster(outcome) = self.0.apply(Command::Cluster(command)) else {
            panic!("another outcome");
        };
        let machine = &self.0.machine;
        assert_eq!(
            &Machine::decode(&machine.encode().unwrap()).unwrap(),
            machine
        );
        outcome
    }

    /// The refused settings. Without `is_change`, the node joins as those of earlier releases do.
    fn join(
        &mut self,
        n: u8,
        (secret, previous): (SecretId, Option<SecretId>),
        kind: &str,
        is_change: bool,
    ) -> Vec<String> {
        let (node, address, version) = (id(n), format!("{n}:5000"), "1".to_owned());
        let fingerprint = ConfigFingerprint {
            store: "s".to_owned(),
            secret: secret.digest(),
            authentication: kind.to_owned(),
            redis: None,
        };
        let over = self.epoch(n);
        let command = if is_change {
            ClusterCommand::JoinChanging {
                node,
                address,
                version,
                fingerprint,
                over,
                previous,
            }
        } else {
            ClusterCommand::JoinOver {
                node,
                address,
                version,
                fingerprint,
                over,
            }
        };
        let outcome = self.apply(command.clone());
        assert_eq!(self.apply(command), outcome, "repeated");
        match outcome {
            ClusterOutcome::Joined { .. } => Vec::new(),
            ClusterOutcome::Refused { settings } => settings,
            other => panic!("{other:?}"),
        }
    }

    fn join_with(&mut self, n: u8, secret: SecretId, previous: Option<SecretId>) -> bool {
        let refused = self.join(n, (secret, previous), NO_AUTH, previous.is_some());
        assert!(refused.is_empty() || refused == ["http.secret"]);
        refused.is_empty()
    }

    fn join_as(&mut self, n: u8, kind: &str, is_change: bool) -> bool {
        let refused = self.join(n, (OLD, None), kind, is_change);
        assert!(refused.is_empty() || refused == ["auth"]);
        refused.is_empty()
    }

    fn epoch(&self, n: u8) -> u64 {
        let node = self.0.machine.nodes().get(&id(n));
        node.map_or(0, |node| node.epoch)
    }

    fn leave(&mut self, n: u8) {
        let (node, epoch) = (id(n), self.epoch(n));
        self.apply(ClusterCommand::Leave { node, epoch });
    }

    fn enforce(&mut self, n: u8) {
        let (node, epoch) = (id(n), self.epoch(n));
        let outcome = self.apply(ClusterCommand::EnforceAuth { node, epoch });
        let state = self.0.machine.clone();
        assert_eq!(
            self.apply(ClusterCommand::EnforceAuth { node, epoch }),
            outcome
        );
        assert_eq!(self.0.machine, state, "repeated");
    }

    fn allow(&mut self, kind: &str) {
        for _repeated in 0..2 {
            let kind = kind.to_owned();
            self.apply(ClusterCommand::AllowAuth { kind });
        }
    }

    fn change(&self, n: u8) -> NodeChange {
        self.0.machine.node_change(id(n))
    }

    fn auth(&self) -> &str {
        self.0.machine.authentication().unwrap()
    }

    fn format(&self) -> u8 {
        self.0.machine.encode().unwrap()[0]
    }
}

#[test]
fn the_new_secret_signs_when_all_nodes_have_it() {
    let generated = SecretId::Generated;
    for (old, new) in [(OLD, NEW), (generated, NEW), (OLD, generated)] {
        let mut cluster = Fixture::default();
        assert!(cluster.join_with(1, old, None) && cluster.join_with(2, old, None));
        assert_eq!(cluster.format(), 4, "earlier releases read the state");
        assert!(!cluster.join_with(1, new, None), "no previous secret");
        assert!(cluster.join_with(1, new, Some(old)));
        assert!(cluster.change(1).signs_with_previous);
        assert!(!cluster.join_with(3, new, None), "beside the old one alone");
        cluster.0.now = 5000;
        cluster.leave(2);
        assert!(!cluster.change(1).signs_with_previous);
        assert!(cluster.join_with(2, new, Some(old)));
        assert_eq!(cluster.0.machine.secret_changed(), Some(Timestamp(5000)));
        assert!(cluster.join_with(1, new, None));
        assert!(!cluster.join_with(3, old, None), "beside the new one alone");
        assert!(cluster.change(2).has_previous_secret && !cluster.change(2).signs_with_previous);
        assert!(cluster.join_with(2, new, None));
        assert_eq!(cluster.format(), 4, "the change has left nothing");
    }
}

#[test]
fn a_change_of_the_secret_can_be_taken_back() {
    let mut cluster = Fixture::default();
    assert!(cluster.join_with(1, NEW, Some(OLD)) && cluster.join_with(2, NEW, Some(OLD)));
    assert!(cluster.join_with(2, OLD, Some(NEW)));
    assert!(cluster.change(2).signs_with_previous && !cluster.change(1).signs_with_previous);
    assert!(cluster.join_with(3, OLD, None));
    assert!(cluster.change(1).signs_with_previous && !cluster.change(2).signs_with_previous);
}

/// All sequences of four starts and stops of three nodes, with each configuration of three secrets.
#[test]
fn all_nodes_sign_with_a_secret_that_all_accept() {
    type Configured = BTreeMap<u8, (SecretId, Option<SecretId>)>;
    fn explore(machine: &Machine, configured: &Configured, steps: u8) {
        let signing = configured.iter().map(|(n, (secret, previous))| {
            let is_previous = machine.node_change(id(*n)).signs_with_previous;
            if is_previous {
                previous.unwrap()
            } else {
                *secret
            }
        });
        for signing in signing {
            let accepts =
                |(secret, previous): &(_, _)| *secret == signing || *previous == Some(signing);
            assert!(configured.values().all(accepts), "{configured:?}");
        }
        let Some(steps) = steps.checked_sub(1) else {
            return;
        };
        let settings = [
            None,
            Some((OLD, None)),
            Some((NEW, None)),
            Some((NEW, Some(OLD))),
            Some((SecretId::Generated, Some(NEW))),
        ];
        for (n, setting) in (1..=3).flat_map(|n| settings.map(|setting| (n, setting))) {
            let (mut cluster, mut configured) = (Fixture::default(), configured.clone());
            cluster.0.machine = machine.clone();
            match setting {
                Some((secret, previous)) if cluster.join_with(n, secret, previous) => {
                    configured.insert(n, (secret, previous));
                }
                None if configured.remove(&n).is_some() => cluster.leave(n),
                _no_effect => continue,
            }
            explore(&cluster.0.machine, &configured, steps);
        }
    }
    explore(&Machine::default(), &Configured::new(), 4);
}

#[test]
fn auth_is_in_force_when_the_first_protected_node_serves() {
    let mut cluster = Fixture::default();
    assert!(cluster.join_as(1, NO_AUTH, false) && cluster.join_as(2, "htpasswd", true));
    cluster.leave(2);
    assert_eq!(
        (cluster.auth(), cluster.format()),
        (NO_AUTH, 4),
        "it never served"
    );

    assert!(cluster.join_as(2, "htpasswd", true));
    cluster.enforce(2);
    assert_eq!(cluster.auth(), "htpasswd");
    assert!(cluster.change(1).is_superseded && !cluster.change(2).is_superseded);
    let address = "1:5000".to_owned();
    cluster.apply(ClusterCommand::Drain { address, on: false });
    assert!(cluster.0.machine.nodes()[&id(1)].draining);
    cluster.enforce(1);
    assert_eq!(cluster.auth(), "htpasswd");

    cluster.leave(2);
    for (kind, is_change) in [(NO_AUTH, false), (NO_AUTH, true), ("silly", false)] {
        assert!(!cluster.join_as(1, kind, is_change), "even alone");
    }
    assert!(cluster.join_as(2, "htpasswd", false), "beside an open node");
}

#[test]
fn auth_is_switched_off_only_with_a_recent_permission_and_without_other_nodes() {
    let mut cluster = Fixture::default();
    assert!(cluster.join_as(1, "htpasswd", false));
    assert!(!cluster.join_as(1, NO_AUTH, true));
    cluster.allow(NO_AUTH);
    cluster.allow("htpasswd");
    assert!(!cluster.join_as(1, NO_AUTH, true), "withdrawn");
    cluster.allow(NO_AUTH);
    cluster.0.now += 3_600_000;
    assert!(!cluster.join_as(1, NO_AUTH, true), "expired");
    cluster.allow(NO_AUTH);
    assert!(
        !cluster.join_as(2, NO_AUTH, true),
        "beside a protected node"
    );
    assert!(cluster.join_as(1, NO_AUTH, true));
    assert_eq!((cluster.auth(), cluster.format()), (NO_AUTH, 4));
}

#[test]
fn an_equally_strict_kind_of_auth_needs_a_permission() {
    let mut cluster = Fixture::default();
    assert!(cluster.join_as(1, "htpasswd", false));
    assert!(!cluster.join_as(2, "token", true));
    cluster.allow("token");
    assert!(cluster.join_as(2, "token", true));
    cluster.allow("htpasswd");
    cluster.enforce(2);
    assert!(cluster.change(2).is_superseded && !cluster.change(1).is_superseded);
    cluster.allow("token");
    assert!(cluster.join_as(2, "token", true));
    cluster.enforce(2);
    assert!(cluster.auth() == "token" && cluster.change(1).is_superseded);
    assert!(!cluster.join_as(1, "htpasswd", true), "the way back");
}

/// `tests/golden/v9-changes.txt`: the entries, their outcome, and the state after them.
#[test]
fn entries_and_state_of_version_9_are_frozen() {
    let mut cluster = Fixture::default();
    cluster.join(1, (OLD, Some(SecretId::Generated)), NO_AUTH, true);
    cluster.0.now = 1000;
    cluster.join(2, (SecretId::Generated, None), "htpasswd", true);
    cluster.enforce(2);
    cluster.allow("token");
    cluster.0.entries.dedup();
    let (machine, mut lines) = replay(&cluster.0.entries);
    let kind = Some("htpasswd".to_owned());
    lines.push(outcome_line(&Outcome::Cluster(ClusterOutcome::Auth {
        kind,
    })));
    lines.push(hex(&machine.encode().unwrap()));
    let golden = include_str!("../../../tests/golden/v9-changes.txt");
    assert_eq!(lines.join("\n"), golden.trim_end());
    let stored = unhex(golden.lines().last().unwrap());
    assert_eq!(Machine::decode(&stored).unwrap(), machine);
}
