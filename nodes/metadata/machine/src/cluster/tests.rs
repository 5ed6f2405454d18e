//! Leases, shared settings, and secrets.

use super::*;
use crate::test_log::{TestLog, entry_line, node_id as id, outcome_line};
use crate::{Command, LogEntry, Outcome};

fn fingerprint() -> ConfigFingerprint {
    ConfigFingerprint {
        store: "s3 1".to_owned(),
        secret: Some([1; 32]),
        authentication: "htpasswd".to_owned(),
        redis: Some("r".to_owned()),
    }
}

impl TestLog {
    fn cluster(&mut self, command: ClusterCommand) -> ClusterOutcome {
        match self.apply(Command::Cluster(command)) {
            Outcome::Cluster(outcome) => outcome,
            other => panic!("{other:?}"),
        }
    }

    fn join_with(&mut self, n: u8, fingerprint: ConfigFingerprint) -> ClusterOutcome {
        self.join_at(n, &format!("{n}:5000"), fingerprint)
    }

    fn join_at(&mut self, n: u8, address: &str, fingerprint: ConfigFingerprint) -> ClusterOutcome {
        self.cluster(ClusterCommand::Join {
            node: id(n),
            address: address.to_owned(),
            version: "1".to_owned(),
            fingerprint,
        })
    }

    fn join_over(&mut self, n: u8, address: &str, over: u64) -> ClusterOutcome {
        self.cluster(ClusterCommand::JoinOver {
            node: id(n),
            address: address.to_owned(),
            version: "1".to_owned(),
            fingerprint: fingerprint(),
            over,
        })
    }

    fn end_lease(&mut self, n: u8, epoch: u64) -> ClusterOutcome {
        self.cluster(ClusterCommand::Leave { node: id(n), epoch })
    }

    fn members(&self) -> Vec<(NodeId, u64)> {
        let nodes = self.machine.nodes().iter();
        nodes.map(|(id, node)| (*id, node.epoch)).collect()
    }
}

fn joined(epoch: u64) -> ClusterOutcome {
    ClusterOutcome::Joined {
        epoch,
        remarks: Vec::new(),
    }
}

#[test]
fn each_join_begins_a_new_epoch() {
    let mut log = TestLog::default();
    assert_eq!(log.join_with(1, fingerprint()), joined(1));
    assert_eq!(log.join_with(2, fingerprint()), joined(2));
    assert_eq!(log.join_with(1, fingerprint()), joined(3));
    assert_eq!(log.members(), [(id(1), 3), (id(2), 2)]);
    assert_eq!(
        log.end_lease(1, 1),
        ClusterOutcome::Left { was_member: false },
        "an earlier epoch"
    );
    assert_eq!(
        log.end_lease(1, 3),
        ClusterOutcome::Left { was_member: true }
    );
    assert_eq!(log.members(), [(id(2), 2)]);
    assert_eq!(
        log.join_with(1, fingerprint()),
        joined(4),
        "epochs are unique"
    );
}

#[test]
fn a_restarted_node_takes_over_its_address() {
    let mut log = TestLog::default();
    log.join_at(1, "a:5000", fingerprint());
    log.join_at(2, "b:5000", fingerprint());
    assert_eq!(log.join_at(3, "a:5000", fingerprint()), joined(3));
    assert_eq!(log.members(), [(id(2), 2), (id(3), 3)]);
}

#[test]
fn a_late_join_does_not_end_a_newer_lease() {
    let mut log = TestLog::default();
    log.join_at(1, "b:5000", fingerprint());
    assert_eq!(log.join_over(2, "a:5000", 0), joined(2));
    assert_eq!(log.join_over(2, "a:5000", 0), joined(2), "repeated");
    assert_eq!(log.join_over(3, "a:5000", 2), joined(3), "restarted");
    let late = log.join_over(2, "a:5000", 0);
    assert_eq!(late, ClusterOutcome::Overtaken);
    assert_eq!(log.join_over(2, "a:5000", 2), ClusterOutcome::Overtaken);
    assert_eq!(log.members(), [(id(1), 1), (id(3), 3)]);
    assert_eq!(
        log.join_over(3, "a:5000", 3),
        joined(4),
        "after an interruption"
    );
}

#[test]
fn a_refused_join_names_the_settings_that_differ() {
    let mut log = TestLog::default();
    log.join_with(1, fingerprint());
    let other = ConfigFingerprint {
        store: "s3 2".to_owned(),
        secret: None,
        authentication: "none".to_owned(),
        redis: None,
    };
    let refused = ["storage", "http.secret", "auth"].map(str::to_owned);
    assert_eq!(
        log.join_with(2, other.clone()),
        ClusterOutcome::Refused {
            settings: refused.to_vec()
        }
    );
    assert_eq!(log.members(), [(id(1), 1)]);
    let slower = ConfigFingerprint {
        redis: None,
        ..fingerprint()
    };
    assert_eq!(
        log.join_with(2, slower),
        ClusterOutcome::Joined {
            epoch: 2,
            remarks: vec!["redis".to_owned()]
        }
    );
    log.end_lease(2, 2);
    assert_eq!(
        log.join_with(1, other),
        joined(3),
        "a single node sets the settings anew"
    );
}

#[test]
fn a_drain_survives_a_lost_lease_and_ends_with_the_process() {
    let mut log = TestLog::default();
    log.join_at(1, "a:5000", fingerprint());
    let drain = |on| ClusterCommand::Drain {
        address: "a:5000".to_owned(),
        on,
    };
    let draining = |log: &TestLog| log.machine.nodes().values().next().unwrap().draining;
    assert_eq!(
        log.cluster(drain(true)),
        ClusterOutcome::DrainSet { nodes: 1 }
    );
    assert!(draining(&log));
    log.join_at(1, "a:5000", fingerprint());
    assert!(draining(&log), "the same process");
    log.join_at(2, "a:5000", fingerprint());
    assert!(!draining(&log), "the next process");
    log.cluster(drain(true));
    log.cluster(drain(false));
    assert!(!draining(&log));
    let elsewhere = ClusterCommand::Drain {
        address: "b:5000".to_owned(),
        on: true,
    };
    assert_eq!(
        log.cluster(elsewhere),
        ClusterOutcome::DrainSet { nodes: 0 }
    );
}

#[test]
fn the_number_of_nodes_is_limited() {
    let mut log = TestLog::default();
    for n in 0..MAX_NODES {
        let node = NodeId(u128::try_from(n).unwrap().to_be_bytes());
        log.cluster(ClusterCommand::Join {
            node,
            address: format!("{n}:5000"),
            version: "1".to_owned(),
            fingerprint: fingerprint(),
        });
    }
    assert_eq!(log.join_at(255, "x:1", fingerprint()), ClusterOutcome::Full);
    assert_eq!(log.machine.nodes().len(), MAX_NODES);
}

#[test]
fn a_replaced_secret_stays_valid_for_a_day() {
    let mut log = TestLog::default();
    log.apply(Command::AdoptSecret { secret: vec![1] });
    log.cluster(ClusterCommand::RotateSecret { secret: vec![2] });
    let adopted = log.apply(Command::AdoptSecret { secret: vec![3] });
    assert_eq!(adopted, Outcome::Secret { secret: vec![2] });
    let all = |log: &TestLog| {
        let now = Timestamp(log.now);
        let secrets = log.machine.secrets(now);
        let fields = secrets
            .iter()
            .map(|one| (one.bytes.to_vec(), one.since.0, one.good_until));
        fields.collect::<Vec<_>>()
    };
    let rotated = log.now;
    let overlap = u64::try_from(SECRET_OVERLAP.as_millis()).unwrap();
    let good_until = Some(Timestamp(rotated + overlap));
    let overlapping = [(vec![1], 0, good_until), (vec![2], rotated, None)];
    assert_eq!(all(&log), overlapping);
    log.cluster(ClusterCommand::RotateSecret { secret: vec![2] });
    assert_eq!(all(&log), overlapping, "repeated");
    log.now += overlap;
    assert_eq!(all(&log), [(vec![2], rotated, None)]);
}

#[test]
fn a_late_rotation_does_not_replace_a_newer_secret() {
    let mut log = TestLog::default();
    let replace = |since, n: u8| ClusterCommand::ReplaceSecret {
        since: Timestamp(since),
        secret: vec![n],
    };
    assert_eq!(log.cluster(replace(0, 2)), ClusterOutcome::NoSecret);
    log.apply(Command::AdoptSecret { secret: vec![1] });
    log.now = 1000;
    assert_eq!(log.cluster(replace(0, 2)), ClusterOutcome::Rotated);
    assert_eq!(log.cluster(replace(0, 2)), ClusterOutcome::Rotated, "again");
    assert_eq!(log.machine.secret_since(), Timestamp(1000), "once");
    assert_eq!(log.cluster(replace(1000, 3)), ClusterOutcome::Rotated);
    let newest = log.machine.secret_since();
    for late in [replace(0, 2), replace(1000, 4)] {
        assert_eq!(log.cluster(late), ClusterOutcome::Overtaken);
    }
    assert_eq!(log.machine.secret(), Some(&[3][..]));
    assert_eq!(log.machine.secret_since(), newest);
}

#[test]
fn each_secret_has_another_time_even_if_the_clock_stands_still() {
    let mut log = TestLog::default();
    log.apply(Command::AdoptSecret { secret: vec![1] });
    let mut seen = vec![log.machine.secret_since()];
    for n in 2..5 {
        let secret = vec![n];
        let rotate = Command::Cluster(ClusterCommand::RotateSecret { secret });
        let at = Timestamp(1000);
        log.machine.apply(LogEntry {
            at,
            command: rotate,
        });
        seen.push(log.machine.secret_since());
    }
    assert!(seen.is_sorted_by(|a, b| a < b), "{seen:?}");
}

#[test]
fn a_configured_secret_cannot_be_rotated() {
    let mut log = TestLog::default();
    let rotated = log.cluster(ClusterCommand::RotateSecret { secret: vec![2] });
    assert_eq!(rotated, ClusterOutcome::NoSecret);
    assert!(log.machine.secrets(Timestamp(log.now)).is_empty());
}

#[test]
fn the_first_cluster_id_wins() {
    let mut log = TestLog::default();
    let identify = |n| ClusterCommand::Identify {
        id: ClusterId([n; 16]),
    };
    let id = ClusterId([1; 16]);
    assert_eq!(log.cluster(identify(1)), ClusterOutcome::Identified { id });
    assert_eq!(log.cluster(identify(2)), ClusterOutcome::Identified { id });
}

/// `tests/golden/v4-cluster.txt`: the entries, and the outcome that came with them. The state kept its encoding.
#[test]
fn join_over_and_replace_secret_are_frozen() {
    let commands = [
        ClusterCommand::JoinOver {
            node: id(1),
            address: "a:5000".to_owned(),
            version: "1.2.3".to_owned(),
            fingerprint: ConfigFingerprint {
                store: "filesystem 07".to_owned(),
                secret: None,
                authentication: "htpasswd".to_owned(),
                redis: None,
            },
            over: 7,
        },
        ClusterCommand::ReplaceSecret {
            since: Timestamp(1000),
            secret: vec![8; 32],
        },
    ];
    let mut lines = Vec::new();
    for command in commands.map(Command::Cluster) {
        let at = Timestamp(1001);
        lines.push(entry_line(&LogEntry { at, command }));
    }
    lines.push(outcome_line(&Outcome::Cluster(ClusterOutcome::Overtaken)));
    let golden = include_str!("../../tests/golden/v4-cluster.txt");
    assert_eq!(lines.join("\n"), golden.trim_end());
}
