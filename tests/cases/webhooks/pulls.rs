//! The events of pulls neither displace nor delay those of changes, and the status names lost and late events.

use std::time::Duration;

use roadstead_tests::registry::command;
use roadstead_tests::{Image, Options, Registry, wait_until};

use crate::collecting::full::SmallDisk;
use crate::operations::Receiver;

/// Events count as late after a minute.
const DEADLINE: Duration = Duration::from_mins(3);

fn start(options: Options, receiver: &Receiver) -> Registry {
    let yaml = receiver.endpoint_settings()
        + "      timeout: 30s\n      ignore: {mediatypes: [application/octet-stream]}\n";
    Registry::roadstead(options.yaml(&yaml))
}

fn pull(registry: &Registry, tag: &str, times: usize) {
    let app = registry.repository("app");
    for _ in 0..times {
        app.manifest(tag).expect_status(200);
    }
}

fn status(registry: &Registry) -> String {
    let output = command().arg("status").arg(registry.config()).output();
    let printed = output.printed();
    printed.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn changes_are_delivered_before_the_pulls_that_wait() {
    let receiver = Receiver::start();
    receiver.answer_with(503);
    let mut registry = start(Options::default(), &receiver);
    registry
        .repository("app")
        .push("v1", &Image::new(1).build());
    pull(&registry, "v1", 200);
    registry
        .repository("app")
        .push("v2", &Image::new(2).build());

    registry.stop();
    receiver.answer_with(200);
    registry.restart();
    for tag in ["v1", "v2"] {
        let event = receiver.next();
        assert_eq!(event["action"], "push");
        assert_eq!(event["target"]["tag"], tag);
    }
    for _ in 0..200 {
        assert_eq!(receiver.next()["action"], "pull");
    }
}

#[test]
fn pulls_leave_the_reserve_of_a_full_disk_and_the_status_names_their_loss() {
    let disk = SmallDisk::with_inodes(1000);
    let receiver = Receiver::start();
    receiver.answer_with(503);
    let registry = start(Options::default().root(disk.root()), &receiver);
    let app = registry.repository("app");
    let image = Image::new(1).build();
    app.push("kept", &image);
    app.push("deleted", &image);

    disk.fill();
    pull(&registry, "kept", 3000);
    app.delete_manifest("deleted").expect_status(202);
    let restore = command().args(["restore", "app:deleted", "--config"]);
    restore.arg(registry.config()).ok();

    receiver.answer_with(200);
    let events = std::iter::repeat_with(|| receiver.next()["action"].clone());
    let changes: Vec<_> = events.filter(|action| *action != "pull").take(4).collect();
    assert_eq!(changes, ["push", "push", "delete", "push"]);
    wait_until("the status names the loss", DEADLINE, || {
        status(&registry).contains("test (queue of pulls) were lost")
    });
    assert!(!status(&registry).contains("test were lost"));
}

#[test]
fn the_status_names_late_events_until_they_are_delivered() {
    let receiver = Receiver::start();
    receiver.answer_with(503);
    let registry = start(Options::default(), &receiver);
    registry
        .repository("app")
        .push("v1", &Image::new(1).build());

    wait_until("the status names the backlog", DEADLINE, || {
        crate::failures::session::pause(Duration::from_secs(1));
        let status = status(&registry);
        status.contains("test are late") && status.contains("of 1 event")
    });
    receiver.answer_with(200);
    wait_until("the problem ends", DEADLINE, || {
        status(&registry).contains("All is well")
    });
}
