//! The order of a collection's commands, and the outcomes that refuse them.

mod lists;

use super::*;
use crate::test_log::TestLog;
use crate::{Command, Outcome};

use roadstead_oci::Algorithm;

const WAIT: Duration = Duration::from_millis(10);

fn object(n: u8) -> GcObject {
    GcObject::Data {
        digest: Digest::of(Algorithm::Sha256, &[n]),
    }
}

fn objects(numbers: &[u8]) -> Vec<GcObject> {
    numbers.iter().map(|n| object(*n)).collect()
}

impl TestLog {
    fn collect(&mut self, command: CollectCommand) -> CollectOutcome {
        match self.apply(Command::Collect(command)) {
            Outcome::Collect(outcome) => outcome,
            other => panic!("{other:?}"),
        }
    }

    fn begin(&mut self, epoch: u64) -> CollectOutcome {
        self.collect(CollectCommand::Begin { epoch })
    }

    fn condemn(&mut self, term: u64, after: u64, numbers: &[u8]) -> CollectOutcome {
        self.collect(CollectCommand::Condemn {
            term,
            after,
            objects: objects(numbers),
            wait: WAIT,
        })
    }

    fn acknowledge(&mut self, epoch: u64, version: u64, vetoes: &[u8]) -> CollectOutcome {
        self.collect(CollectCommand::Acknowledge {
            epoch,
            version,
            vetoes: objects(vetoes),
        })
    }

    fn rescue(&mut self, version: u64, numbers: &[u8]) -> CollectOutcome {
        let objects = objects(numbers);
        self.collect(CollectCommand::Rescue { version, objects })
    }

    fn reap(&mut self, term: u64, version: u64, numbers: &[u8]) -> CollectOutcome {
        self.collect(CollectCommand::Reap {
            term,
            version,
            objects: objects(numbers),
        })
    }

    fn removed(&mut self, term: u64, version: u64, numbers: &[u8]) -> CollectOutcome {
        self.collect(CollectCommand::Removed {
            term,
            version,
            objects: objects(numbers),
        })
    }

    fn condemn_unlinked(&mut self, after: u64, objects: Vec<GcObject>) -> CollectOutcome {
        let term = 1;
        self.collect(CollectCommand::CondemnUnlinked {
            term,
            after,
            objects,
        })
    }

    fn reap_unlinked(&mut self, version: u64, objects: Vec<GcObject>) -> CollectOutcome {
        let term = 1;
        self.collect(CollectCommand::ReapUnlinked {
            term,
            version,
            objects,
        })
    }

    fn finish(&mut self, term: u64, version: u64) -> CollectOutcome {
        self.collect(CollectCommand::Finish { term, version })
    }
}

/// Two nodes. The first is the coordinator, and has condemned these objects.
fn condemned(numbers: &[u8]) -> TestLog {
    let mut log = TestLog::default();
    log.join(1);
    log.join(2);
    assert_eq!(log.begin(1), CollectOutcome::Began { term: 1 });
    assert_eq!(
        log.condemn(1, 0, numbers),
        CollectOutcome::Condemned { version: 1 }
    );
    log
}

fn reaping(numbers: &[u8]) -> CollectOutcome {
    CollectOutcome::Reaping {
        objects: objects(numbers),
    }
}

#[test]
fn condemned_objects_are_reaped_after_all_nodes_acknowledged_and_the_wait() {
    let mut log = condemned(&[1, 2, 3, 4]);
    log.now = 100;
    assert_eq!(log.reap(1, 1, &[1]), CollectOutcome::Early);
    log.acknowledge(1, 1, &[2]);
    assert_eq!(log.reap(1, 1, &[1]), CollectOutcome::Early);
    log.acknowledge(2, 1, &[]);
    assert_eq!(log.rescue(1, &[3]), CollectOutcome::Rescued);
    log.now = 109;
    assert_eq!(log.reap(1, 1, &[1]), CollectOutcome::Early);
    log.now = 110;
    assert_eq!(log.reap(1, 1, &[1, 2, 3, 9]), reaping(&[1]));
    assert_eq!(log.reap(1, 1, &[1]), reaping(&[1]), "repeated");
    assert_eq!(
        log.rescue(1, &[1, 4]),
        CollectOutcome::Gone {
            objects: objects(&[1])
        }
    );
    assert_eq!(log.condemn(1, 1, &[5]), CollectOutcome::TooMany);
    assert_eq!(log.finish(1, 1), CollectOutcome::Finished);
    assert_eq!(log.machine.collection().run(), None);
    assert_eq!(log.rescue(1, &[1]), CollectOutcome::Stale);
}

#[test]
fn a_removed_object_can_be_pushed_again_during_the_run() {
    let mut log = condemned(&[1, 2, 3]);
    log.acknowledge(1, 1, &[]);
    log.acknowledge(2, 1, &[]);
    log.now = 100;
    assert_eq!(log.reap(1, 1, &[1, 2]), reaping(&[1, 2]));
    assert_eq!(log.removed(1, 2, &[1]), CollectOutcome::Fenced);
    assert_eq!(log.removed(2, 1, &[1]), CollectOutcome::Fenced);
    assert_eq!(log.removed(1, 1, &[1]), CollectOutcome::Removed);
    assert_eq!(log.removed(1, 1, &[1]), CollectOutcome::Removed, "repeated");
    assert_eq!(log.rescue(1, &[1]), CollectOutcome::Rescued);
    assert_eq!(
        log.rescue(1, &[1, 2]),
        CollectOutcome::Gone {
            objects: objects(&[2])
        }
    );
    assert_eq!(log.reap(1, 1, &[1, 3]), reaping(&[3]), "once in a run");
    assert_eq!(log.finish(1, 1), CollectOutcome::Finished);
    assert_eq!(log.removed(1, 1, &[3]), CollectOutcome::Fenced);
}

#[test]
fn a_run_that_grows_is_acknowledged_again() {
    let mut log = condemned(&[1]);
    log.acknowledge(1, 1, &[1]);
    log.acknowledge(2, 1, &[]);
    assert_eq!(
        log.condemn(1, 1, &[2]),
        CollectOutcome::Condemned { version: 2 }
    );
    assert_eq!(
        log.condemn(1, 1, &[2]),
        CollectOutcome::Condemned { version: 2 },
        "repeated"
    );
    assert_eq!(log.acknowledge(2, 1, &[]), CollectOutcome::Stale);
    log.now = 100;
    assert_eq!(log.reap(1, 2, &[1, 2]), CollectOutcome::Early);
    log.acknowledge(1, 2, &[]);
    log.acknowledge(2, 2, &[]);
    assert_eq!(
        log.acknowledge(2, 2, &[2]),
        CollectOutcome::Stale,
        "repeated"
    );
    assert_eq!(log.rescue(1, &[]), CollectOutcome::Rescued, "the same run");
    log.now = 110;
    assert_eq!(log.reap(1, 1, &[2]), CollectOutcome::Fenced);
    assert_eq!(log.reap(1, 2, &[1, 2]), reaping(&[2]));
}

#[test]
fn an_ended_lease_and_a_new_node_are_not_awaited() {
    let mut log = condemned(&[1]);
    log.acknowledge(1, 1, &[]);
    log.join(3);
    log.now = 50;
    log.leave(2, 2);
    let run = log.machine.collection().run();
    assert_eq!(run.and_then(CollectionRun::reap_after), Some(Timestamp(60)));
    assert_eq!(log.acknowledge(2, 1, &[1]), CollectOutcome::Stale);
    log.now = 60;
    assert_eq!(log.reap(1, 1, &[1]), reaping(&[1]));
}

#[test]
fn a_node_that_joins_again_is_not_awaited() {
    let mut log = condemned(&[1]);
    log.acknowledge(1, 1, &[]);
    log.join(2);
    let run = log.machine.collection().run();
    assert!(run.is_some_and(|run| run.reap_after().is_some()));
    assert_eq!(log.acknowledge(2, 1, &[1]), CollectOutcome::Stale);
}

#[test]
fn a_coordinator_without_lease_is_fenced_and_its_successor_continues() {
    let mut log = condemned(&[1, 2]);
    assert_eq!(log.begin(2), CollectOutcome::Busy);
    assert_eq!(log.begin(7), CollectOutcome::Fenced, "no such lease");
    log.acknowledge(2, 1, &[]);
    log.leave(1, 1);
    log.now = 10;
    assert_eq!(
        log.reap(1, 1, &[1]),
        CollectOutcome::Fenced,
        "no coordinator has a lease"
    );
    assert_eq!(log.begin(2), CollectOutcome::Began { term: 2 });
    assert_eq!(log.begin(2), CollectOutcome::Began { term: 2 });
    assert_eq!(log.reap(1, 1, &[1]), CollectOutcome::Fenced);
    assert_eq!(log.finish(1, 1), CollectOutcome::Fenced);
    assert_eq!(log.condemn(1, 1, &[3]), CollectOutcome::Fenced);
    assert_eq!(log.reap(2, 1, &[1]), reaping(&[1]));
    assert_eq!(log.finish(2, 1), CollectOutcome::Finished);
    assert_eq!(
        log.condemn(2, 0, &[1]),
        CollectOutcome::Condemned { version: 1 }
    );
    assert_eq!(
        log.machine.collection().run(),
        None,
        "repeated: version 1 was the first"
    );
}

#[test]
fn a_single_node_collects_without_a_lease() {
    let mut log = TestLog::default();
    assert_eq!(
        log.begin(SINGLE_NODE_EPOCH),
        CollectOutcome::Began { term: 1 }
    );
    log.condemn(1, 0, &[1]);
    log.now = 100;
    assert_eq!(log.reap(1, 1, &[1]), CollectOutcome::Early);
    log.acknowledge(SINGLE_NODE_EPOCH, 1, &[]);
    log.now = 110;
    assert_eq!(log.reap(1, 1, &[1]), reaping(&[1]));
    log.join(1);
    assert_eq!(log.finish(1, 1), CollectOutcome::Fenced);
}

#[test]
fn the_number_of_condemned_objects_is_limited() {
    let mut log = condemned(&[]);
    let many = |from: u32, count: u32| -> Vec<GcObject> {
        let object = |n: u32| GcObject::Data {
            digest: Digest::of(Algorithm::Sha256, &n.to_be_bytes()),
        };
        (from..from + count).map(object).collect()
    };
    let condemn = |log: &mut TestLog, after, objects| {
        let wait = WAIT;
        let command = CollectCommand::Condemn {
            term: 1,
            after,
            objects,
            wait,
        };
        log.collect(command)
    };
    assert_eq!(condemn(&mut log, 1, many(0, 1001)), CollectOutcome::TooMany);
    for (after, from) in (1..).zip((0..100_000).step_by(1000)) {
        let outcome = condemn(&mut log, after, many(from, 1000));
        assert_eq!(outcome, CollectOutcome::Condemned { version: after + 1 });
    }
    let one_more = condemn(&mut log, 101, many(100_000, 1));
    assert_eq!(one_more, CollectOutcome::TooMany);
}

#[test]
fn unlinked_data_is_reaped_without_a_wait_and_delays_no_other_object() {
    let mut log = condemned(&[1]);
    log.acknowledge(1, 1, &[]);
    log.acknowledge(2, 1, &[]);
    log.now = 5;
    let condemned = CollectOutcome::Condemned { version: 2 };
    assert_eq!(log.condemn_unlinked(1, objects(&[2, 3])), condemned);
    assert_eq!(
        log.condemn_unlinked(1, objects(&[2, 3])),
        condemned,
        "repeated"
    );
    log.acknowledge(1, 2, &[3]);
    assert_eq!(log.reap_unlinked(2, objects(&[2])), CollectOutcome::Early);
    log.now = 10;
    let early = log.reap(1, 2, &[1]);
    assert_eq!(
        early,
        CollectOutcome::Early,
        "a node does not know all objects"
    );
    log.now = 6;
    log.acknowledge(2, 2, &[]);
    assert_eq!(log.reap_unlinked(1, objects(&[2])), CollectOutcome::Fenced);
    assert_eq!(log.reap_unlinked(2, objects(&[2, 3])), reaping(&[2]));
    assert_eq!(
        log.reap_unlinked(2, objects(&[2])),
        reaping(&[2]),
        "repeated"
    );
    assert_eq!(log.removed(1, 2, &[2]), CollectOutcome::Removed);
    log.now = 10;
    assert_eq!(log.reap(1, 2, &[1]), reaping(&[1]), "its wait went on");
}

#[test]
fn links_are_never_taken_for_unlinked_data() {
    let mut log = condemned(&[]);
    let link = GcObject::Layer {
        repository: "a/b".parse().unwrap(),
        digest: Digest::of(Algorithm::Sha256, &[1]),
    };
    log.condemn_unlinked(1, vec![link.clone(), object(2)]);
    let run = log.machine.collection().run().unwrap();
    assert_eq!(run.condemned().len(), 1);
    log.collect(CollectCommand::Condemn {
        term: 1,
        after: 2,
        objects: vec![link.clone()],
        wait: WAIT,
    });
    log.acknowledge(1, 3, &[]);
    log.acknowledge(2, 3, &[]);
    assert_eq!(log.reap_unlinked(3, vec![link]), reaping(&[]));
}
