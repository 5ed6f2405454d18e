//! The read-only switch of a running registry holds back scheduled removals.

use std::time::Duration;

use roadstead_tests::client::path_of;
use roadstead_tests::{Client, Image, Options, poll, wait_until};

use super::requested::lose;
use crate::operations::{observed, observed_with};

const DEADLINE: Duration = Duration::from_mins(2);

/// Several times as long as the settings below let anything stay.
const SEVERAL_RUNS: Duration = Duration::from_secs(15);

/// Expects no removal while the switch is on, and the removal after it is off.
#[track_caller]
fn assert_removed_only_afterwards(debug: &Client, is_removed: impl Fn() -> bool) {
    debug.post("/debug/readonly/on").expect_status(200);
    let removal = poll(SEVERAL_RUNS, || is_removed().then_some(()));
    assert!(removal.is_none(), "removed by a read-only registry");

    debug.post("/debug/readonly/off").expect_status(200);
    wait_until("the removal is made up for", DEADLINE, is_removed);
}

#[test]
fn retention_waits_while_the_registry_is_switched_to_read_only() {
    let (registry, debug) = observed(
        "retention: {interval: 1s, rules: [{repositories: [app], tags: ['*'], keep: {pushedwithin: 5s}}, \
         {repositories: [app], tags: [kept], keep: {always: true}}]}",
    );
    let app = registry.repository("app");
    app.push("kept", &Image::new(1).build());
    app.push("old", &Image::new(2).build());

    assert_removed_only_afterwards(&debug, || app.tags() == ["kept"]);
}

#[test]
fn an_open_collection_waits_while_the_registry_is_switched_to_read_only() {
    let (registry, debug) = observed("gc: {interval: 1s, grace: 0s, window: 5s, untagged: true}");
    let has_metric = |line: &str| debug.get("/metrics").text().contains(line);
    lose(&registry.client(), 1);
    wait_until("a collection has marked the image", DEADLINE, || {
        has_metric("roadstead_collection_phase 2\n")
    });

    assert_removed_only_afterwards(&debug, || {
        !has_metric("roadstead_collection_reaped_total 0\n")
    });
}

#[test]
fn the_upload_purge_waits_while_the_registry_is_switched_to_read_only() {
    let purging = "{enabled: true, age: 5s, interval: 1s, dryrun: false}";
    let options = Options::default().env("REGISTRY_STORAGE_MAINTENANCE_UPLOADPURGING", purging);
    let (registry, debug) = observed_with(options);
    let (client, app) = (registry.client(), registry.repository("app"));
    let begun = app.patch(&app.open_upload(), b"part").expect_status(202);
    let upload = path_of(begun.location());

    assert_removed_only_afterwards(&debug, || registry.log().contains("ended=1"));
    client.get(upload).expect_status(404);
}
