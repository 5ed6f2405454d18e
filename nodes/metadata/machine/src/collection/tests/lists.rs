//! Runs whose objects are in a file of the storage.

use super::*;
use crate::test_log::{hex, replay};
use crate::{LogEntry, Machine, decode_collection, encode_collection};

fn digest() -> Digest {
    Digest::of(Algorithm::Sha256, b"list")
}

fn condemn() -> CollectCommand {
    let file = ListFile {
        digest: digest(),
        objects: 5,
        bytes: 500,
    };
    CollectCommand::CondemnList {
        term: 1,
        after: 0,
        file,
        wait: Duration::ZERO,
    }
}

fn confirm(epoch: u64) -> CollectCommand {
    CollectCommand::ConfirmList {
        epoch,
        digest: digest(),
    }
}

fn reap(numbers: &[u8]) -> CollectCommand {
    reap_after(0, numbers)
}

fn reap_after(after: u64, numbers: &[u8]) -> CollectCommand {
    CollectCommand::ReapListed {
        after,
        term: 1,
        version: 1,
        objects: objects(numbers),
    }
}

/// Two nodes, of which the first has read the list and vetoed object 1.
fn listed() -> TestLog {
    let mut log = TestLog::default();
    log.join(1);
    log.join(2);
    log.begin(1);
    for _repeated in 0..2 {
        assert_eq!(
            log.collect(condemn()),
            CollectOutcome::Condemned { version: 1 }
        );
        log.collect(confirm(1));
        log.acknowledge(1, 1, &[1]);
    }
    log
}

fn known_to_both() -> TestLog {
    let mut log = listed();
    log.collect(confirm(2));
    assert_eq!(log.collect(reap(&[3])), CollectOutcome::Early);
    log.acknowledge(2, 1, &[]);
    log
}

#[test]
fn vetoed_and_rescued_objects_stay() {
    let mut log = known_to_both();
    log.rescue(1, &[2]);
    for _repeated in 0..2 {
        assert_eq!(log.collect(reap(&[1, 2, 3])), reaping(&[3]));
    }
    assert_eq!(log.machine.collection().run().unwrap().backlog(), 4);
    assert_eq!(
        log.rescue(1, &[3]),
        CollectOutcome::Gone {
            objects: objects(&[3])
        }
    );

    // The file still names an object that was removed and pushed again.
    log.removed(1, 1, &[3]);
    assert_eq!(log.collect(reap(&[1, 2, 3])), reaping(&[]));
    assert_eq!(log.rescue(1, &[3]), CollectOutcome::Rescued);
    assert_eq!(log.collect(reap_after(1, &[3, 4])), reaping(&[4]));
}

#[test]
fn a_node_that_acknowledges_without_the_list_voids_it() {
    let mut log = listed();
    log.acknowledge(2, 1, &[]);
    log.collect(confirm(2));
    assert_eq!(log.collect(reap(&[3])), CollectOutcome::Early);
}

#[test]
fn nothing_goes_until_a_new_node_has_read_the_list() {
    let mut log = known_to_both();
    log.join(3);
    assert_eq!(log.collect(reap(&[3])), CollectOutcome::Early);
    log.collect(confirm(3));
    log.leave(3, 3);
    assert_eq!(log.collect(reap(&[3])), reaping(&[3]));
}

#[test]
fn a_node_that_leaves_without_the_list_voids_it_only_during_the_wait() {
    let mut log = listed();
    log.leave(2, 2);
    assert_eq!(log.collect(reap(&[3])), reaping(&[3]));
    log.join(3);
    log.leave(3, 3);
    assert_eq!(log.collect(reap(&[4])), CollectOutcome::Early);
}

#[test]
fn entries_and_state_of_version_11_are_frozen() {
    let commands = [
        CollectCommand::Begin { epoch: 0 },
        condemn(),
        confirm(0),
        CollectCommand::Acknowledge {
            epoch: 0,
            version: 1,
            vetoes: objects(&[1]),
        },
        reap(&[1, 2]),
    ];
    let entries = commands.map(|command| LogEntry {
        at: Timestamp(1000),
        command: Command::Collect(command),
    });
    let (machine, mut lines) = replay(&entries);

    let snapshot = machine.encode().unwrap();
    assert_eq!(Machine::decode(&snapshot).unwrap(), machine);
    let sent = encode_collection(machine.collection()).unwrap();
    assert_eq!(decode_collection(&sent).unwrap(), *machine.collection());

    lines.extend([hex(&snapshot), hex(&sent)]);
    assert_eq!(
        lines.join("\n"),
        include_str!("../../../tests/golden/v11-list.txt").trim_end()
    );
}
