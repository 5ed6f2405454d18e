//! `garbage-collect` with a read-only configuration, as operators of the CNCF registry run it.

use std::path::Path;
use std::time::Duration;

use roadstead_tests::registry::command;
use roadstead_tests::{Client, Content, Image, Options, Registry, Seaweed, wait_until};

use super::node;
use super::requested::{GC, collect, lose, output_of};
use super::slow_pushes::SlowUpload;
use crate::cluster::figures::debug_of;
use crate::cluster::nodes::Cluster;

const READ_ONLY: &str =
    "  maintenance: {readonly: {enabled: true}}\n  cache: {blobdescriptor: inmemory}\n";

/// Returns a tagged and an untagged image.
fn push_both(client: &Client) -> (Content, Content) {
    let kept = Image::new(1).build();
    client.repository("asked").push("kept", &kept);
    (kept, lose(client, 2))
}

fn make_read_only(config: &Path) {
    let text = std::fs::read_to_string(config).expect("a configuration");
    let text = text.replacen("storage:\n", &format!("storage:\n{READ_ONLY}"), 1);
    std::fs::write(config, text).expect("a configuration");
}

/// The registry has served the layers of the untagged image before, and does not afterwards. A pull of its manifest would keep it.
fn collects_beside(client: &Client, config: &Path, (kept, lost): &(Content, Content)) -> String {
    let (repository, digest) = (client.repository("asked"), lost.root().digest.to_string());
    for blob in lost.blobs() {
        repository.blob(&blob.digest).expect_status(200);
    }
    let reported = output_of(config, &["-m"]);
    repository.manifest(&digest).expect_status(404);
    for blob in lost.blobs() {
        let path = repository.path(&format!("blobs/{}", blob.digest));
        client.call("HEAD", &path).send().expect_status(404);
    }
    repository.assert_serves("kept", kept);
    reported
}

/// With the default periods: the command does not wait.
fn collects_stopped_and_serving(options: Options) {
    let mut registry = Registry::roadstead(options);
    let images = push_both(&registry.client());
    let unnamed = Image::new(3).build();
    let blob = unnamed.config();
    registry
        .repository("asked")
        .push_blob(&blob.bytes, &blob.digest)
        .expect_status(201);
    registry.stop();
    make_read_only(&registry.config());
    output_of(&registry.config(), &[]);
    registry.restart();
    registry
        .repository("asked")
        .blob(&blob.digest)
        .expect_status(404);
    collects_beside(&registry.client(), &registry.config(), &images);
}

#[test]
fn a_read_only_directory_is_collected_at_once() {
    collects_stopped_and_serving(Options::default());
}

#[test]
fn a_read_only_bucket_is_collected_at_once() {
    let seaweed = Seaweed::start();
    collects_stopped_and_serving(Options::default().storage(seaweed.storage("frozen")));
}

#[test]
fn a_registry_that_is_writable_in_spite_of_the_file_collects_by_itself() {
    let registry = Registry::roadstead(Options::default());
    let lost = lose(&registry.client(), 2);
    let command = collect(&registry.config(), &["-m"]);
    let reported = command
        .env("REGISTRY_STORAGE_MAINTENANCE_READONLY_ENABLED", "true")
        .ok()
        .text();
    // Only a running registry keeps young content.
    assert!(reported.contains("younger than gc.grace"), "{reported}");
    registry
        .repository("asked")
        .assert_serves(&lost.root().digest.to_string(), &lost);
}

#[test]
fn a_read_only_cluster_collects_on_request() {
    let mut cluster = Cluster::start(1);
    let images = push_both(&cluster.node(0).client());
    cluster.stop(0);
    let root = cluster.root();
    cluster.store_in(format!(
        "  filesystem: {{rootdirectory: '{}'}}\n{READ_ONLY}",
        root.display()
    ));
    cluster.restart_with(0, &node(GC));
    cluster.add_with(&node(GC), None);
    let config = cluster.node_with(&node(GC), None);
    let reported = collects_beside(&cluster.node(1).client(), &config, &images);
    super::requested::assert_has_freed_space(&reported);
}

#[test]
fn a_leader_that_turns_read_only_finishes_its_upload_and_gives_up_the_lead() {
    let keys = "http:\n  addr: 127.0.0.1:0\n  debug: {addr: '127.0.0.1:0'}\n";
    let mut cluster = Cluster::start(0);
    for _ in 0..2 {
        cluster.add_with(keys, None);
    }
    let repository = cluster.node(1).repository("app");
    let former = Image::new(1).build();
    repository.push("latest", &former);
    repository.push("latest", &Image::new(2).build());

    let config = cluster.node_with(keys, None);
    let restore = || {
        command()
            .args(["restore", "app:latest", "--config"])
            .arg(&config)
    };

    // More than the sockets buffer, so the node has begun the request before the switch.
    let image = Image::new(3).layers(1).layer_size(30_000_000).build();
    let upload = SlowUpload::begin(cluster.node(0).addr(), &image.blobs()[1]);
    let debug = debug_of(&cluster.node(0).log()).expect("a debug address");
    debug.post("/debug/readonly/on").expect_status(200);
    restore().fails();
    upload.finish();

    wait_until(
        "the read-only node has given up the lead",
        Duration::from_mins(1),
        || restore().output().status.success(),
    );
    repository.assert_serves("latest", &former);
}
