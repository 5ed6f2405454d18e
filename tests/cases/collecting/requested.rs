//! `garbage-collect` on a storage in use: the command asks the serving processes, through a socket or through the
//! store.

use std::path::Path;
use std::thread;
use std::time::Duration;

use roadstead_tests::registry::command;
use roadstead_tests::{
    Client, Content, Image, Options, Registry, Run, Seaweed, scratch, wait_until,
};

use super::{BlobStore, DEADLINE, condemned, coordinator, node};
use crate::cluster::nodes::Cluster;
use crate::operations::observed;

/// A grace period of practically zero.
pub(super) const GC: &str = "gc: {grace: 0s, window: 1s, requests: 100000, bytes: 1000000000}\n";

/// Long enough to cancel a run, or to kill its coordinator.
const SLOW: &str = "gc: {grace: 0s, window: 20s}\n";

pub(super) fn collect(config: &Path, more: &[&str]) -> Run {
    let command = command().arg("garbage-collect").args(more);
    command.arg(config).deadline(DEADLINE)
}

/// Another directory than the registry's, which stores files below its working directory.
pub(super) fn output_of(config: &Path, more: &[&str]) -> String {
    let home = scratch();
    collect(config, more).dir(home.path()).ok().text()
}

/// The result is the last line.
#[track_caller]
pub(crate) fn assert_has_freed_space(reported: &str) {
    let result = reported.lines().last().unwrap_or_default();
    assert!(
        result.starts_with("freed ") && result != "freed 0 B",
        "{reported}"
    );
}

/// An untagged image.
pub(super) fn lose(client: &Client, seed: u64) -> Content {
    let repository = client.repository("asked");
    let lost = Image::new(seed).build();
    repository.push("lost", &lost);
    repository.delete_manifest("lost").expect_status(202);
    lost
}

/// A dry run lists the content with reasons, then a run removes it, and it can be pushed again.
fn is_collected(client: &Client, config: &Path, store: BlobStore<'_>) {
    let lost = lose(client, 74);
    let before = store.files();
    let reported = output_of(config, &["--dry-run", "-m"]);
    let manifest = lost.root().digest.to_string();
    let untagged = format!("asked: manifest eligible for deletion: {manifest} (no tag");
    assert!(reported.contains(&untagged), "{reported}");
    assert_eq!(store.files(), before, "{reported}");
    let reported = output_of(config, &[]);
    assert!(reported.ends_with("freed 0 B"), "{reported}");
    let reported = output_of(config, &["-m"]);
    assert_has_freed_space(&reported);
    assert!(store.files().is_empty(), "{reported}");
    assert_eq!(output_of(config, &["-q", "-m"]), "");
    let repository = client.repository("asked");
    repository.push("lost", &lost);
    repository.assert_serves("lost", &lost);
}

#[test]
fn a_running_registry_collects_on_request() {
    let registry = Registry::roadstead(Options::default().yaml(GC));
    let store = BlobStore::Directory(registry.root());
    is_collected(&registry.client(), &registry.config(), store);
}

#[test]
fn content_within_the_grace_period_is_explained_by_the_setting() {
    const EXPLAINED: &str = "gc.grace (1d)";
    let registry = Registry::roadstead(Options::default());
    lose(&registry.client(), 75);
    let reported = output_of(&registry.config(), &["--dry-run", "-m"]);
    assert!(
        reported.contains("0 blobs and 0 manifests eligible"),
        "{reported}"
    );
    assert!(reported.contains(EXPLAINED), "{reported}");
    let without = Registry::roadstead(Options::default().yaml(GC));
    lose(&without.client(), 76);
    let reported = output_of(&without.config(), &["--dry-run"]);
    assert!(!reported.contains("gc.grace"), "{reported}");
}

#[test]
fn a_running_registry_on_a_bucket_collects_on_request() {
    let seaweed = Seaweed::start();
    let storage = seaweed.storage("asked");
    let registry = Registry::roadstead(Options::default().storage(storage).yaml(GC));
    let store = BlobStore::Bucket(&seaweed, "asked");
    is_collected(&registry.client(), &registry.config(), store);
}

#[test]
fn a_running_cluster_collects_on_request() {
    let mut cluster = Cluster::start(0);
    for _ in 0..3 {
        cluster.add_with(&node(GC), None);
    }
    let config = cluster.node_with(&node(GC), None);
    let root = cluster.root();
    let client = cluster.node(1).client();
    is_collected(&client, &config, BlobStore::Directory(&root));
}

/// One run is cancelled by a second command; another is finished by a second node.
#[test]
fn a_requested_collection_can_be_cancelled_and_survives_its_coordinator() {
    let mut cluster = Cluster::start(0);
    for _ in 0..3 {
        cluster.add_with(&node(SLOW), None);
    }
    let config = cluster.node_with(&node(SLOW), None);
    let root = cluster.root();
    let store = BlobStore::Directory(&root);
    lose(&cluster.node(0).client(), 75);
    let before = store.files();
    let asking = {
        let config = config.clone();
        thread::spawn(move || collect(&config, &["-m"]).fails().printed())
    };
    wait_until("the collection waits", DEADLINE, || {
        condemned(&cluster) == 1
    });
    let second = {
        let config = config.clone();
        thread::spawn(move || collect(&config, &[]).fails().printed())
    };
    wait_until("a request with other options is taken", DEADLINE, || {
        let record = std::fs::read_to_string(root.join("roadstead/collection")).unwrap_or_default();
        record.matches("\"scope\":[").count() == 2 || second.is_finished()
    });
    assert_eq!(output_of(&config, &["--cancel"]), "");
    let second = second.join().expect("the command ends");
    assert!(
        second.contains("another run comes first") && second.contains("was cancelled"),
        "{second}"
    );
    let reported = asking.join().expect("the command ends");
    assert!(reported.contains("was cancelled"), "{reported}");
    assert_eq!(store.files(), before);

    let asking = thread::spawn(move || output_of(&config, &["-m"]));
    wait_until("the second collection waits", DEADLINE, || {
        condemned(&cluster) == 2
    });
    cluster.kill(coordinator(&cluster));
    let reported = asking.join().expect("another node finishes the collection");
    assert_has_freed_space(&reported);
    assert!(store.files().is_empty(), "{reported}");
}

#[test]
fn a_collection_can_be_watched_and_cancelled_but_not_started_at_the_debug_address() {
    let (registry, debug) = observed("gc: {grace: 0s, window: 1h}\n");
    let store = BlobStore::Directory(registry.root());
    lose(&registry.client(), 77);
    let before = store.files();
    let phase = || debug.get("/debug/collect").expect_status(200).json()["phase"].clone();
    assert_eq!(phase(), "none");
    debug
        .post("/debug/collect/start?untagged=true")
        .expect_status(404);
    let config = registry.config();
    let asking = thread::spawn(move || collect(&config, &["-m"]).output());
    wait_until("the collection waits", DEADLINE, || phase() == "waits");
    let state = debug.get("/debug/collect").json();
    assert!(state["condemned"].as_u64() > Some(0), "{state}");
    debug.post("/debug/collect/cancel").expect_status(202);
    wait_until("the collection is cancelled", DEADLINE, || {
        phase() == "none"
    });
    asking.join().expect("the command ends");
    assert_eq!(store.files(), before);
    wait_until("the cancellation is counted", DEADLINE, || {
        let figures = debug.get("/metrics").expect_status(200).text();
        figures.contains("roadstead_collection_cancelled_total 1\n")
    });
}

/// Without a serving process there is no run to cancel.
#[test]
fn cancelling_without_a_serving_process_does_nothing() {
    let mut registry = Registry::roadstead(Options::default());
    lose(&registry.client(), 76);
    let said = collect(&registry.config(), &["--cancel"]).ok().stderr;
    assert!(said.contains("otherwise nothing changes"), "{said}");
    registry.stop();
    let refused = collect(&registry.config(), &["--cancel"]).fails().printed();
    assert!(
        refused.contains("no registry serves the storage"),
        "{refused}"
    );
    assert_has_freed_space(&output_of(&registry.config(), &["-m"]));
}

#[test]
fn a_written_default_window_makes_no_command_wait() {
    roadstead_tests::shorten_protocol_times();
    let registry = Registry::roadstead(Options::default().yaml("gc: {grace: 0s, window: 24h}\n"));
    lose(&registry.client(), 78);

    let command = collect(&registry.config(), &["-m"]);
    let reported = command.deadline(Duration::from_mins(1)).ok().text();

    assert_has_freed_space(&reported);
}

#[test]
fn a_collection_prints_its_forecast_and_its_result_and_no_list() {
    let mut registry = Registry::roadstead(Options::default().yaml(GC));
    lose(&registry.client(), 79);

    let reported = output_of(&registry.config(), &["-m"]);
    assert_has_freed_space(&reported);
    assert!(reported.starts_with("up to "), "{reported}");
    assert_eq!(reported.lines().count(), 2, "{reported}");

    lose(&registry.client(), 80);
    registry.stop();

    let reported = output_of(&registry.config(), &["-m"]);
    assert_has_freed_space(&reported);
    assert_eq!(reported.lines().count(), 1, "{reported}");
}
