//! The same tests in object stores, where expiring request signatures do the fencing.
//!
//! Each run waits until the store accepts no request that an expired lease has signed; emptying a store takes
//! three runs.

use std::time::Duration;

use roadstead_tests::{Azurite, Google, ObjectStore, Options, Registry, Seaweed, wait_until};

use super::{BlobStore, DEADLINE, check_and_empty_cluster, collects, fail, node, urls};
use crate::cluster::nodes::Cluster;
use crate::collecting::WRITERS;
use crate::collecting::writers::Writers;

const WINDOW: Duration = Duration::from_secs(5);
const GC: &str = "gc: {interval: 1s, grace: 1s, window: 5s, untagged: true}\n";
const ROOT: &str = "collected";

#[test]
fn a_registry_collects_from_a_bucket_during_pushes() {
    a_registry_collects(&Seaweed::start());
}

#[test]
fn a_registry_collects_from_azure_during_pushes() {
    a_registry_collects(&Azurite::start());
}

#[test]
fn a_registry_collects_from_google_cloud_storage_during_pushes() {
    a_registry_collects(&Google::start());
}

fn a_registry_collects(store: &dyn ObjectStore) {
    roadstead_tests::shorten_protocol_times();
    let options = Options::default().store(store, store.storage(ROOT));
    let registry = Registry::roadstead(options.yaml(GC));
    collects(&registry, WINDOW, 1, BlobStore::Bucket(store, ROOT));
}

#[test]
fn a_cluster_collects_from_a_bucket_during_pushes_and_node_failures() {
    a_cluster_collects(&Seaweed::start());
}

#[test]
#[ignore = "a long run: tests/README.md"]
fn a_cluster_collects_from_azure_during_pushes_and_node_failures() {
    a_cluster_collects(&Azurite::start());
}

#[test]
#[ignore = "a long run: tests/README.md"]
fn a_cluster_collects_from_google_cloud_storage_during_pushes_and_node_failures() {
    a_cluster_collects(&Google::start());
}

fn a_cluster_collects(store: &dyn ObjectStore) {
    roadstead_tests::shorten_protocol_times();
    let mut cluster = Cluster::start(0);
    cluster.share(store, ROOT);
    for _ in 0..3 {
        cluster.add_with(&node(GC), None);
    }
    let writers = Writers::start(&urls(&cluster), WRITERS, WINDOW, 92);
    fail(&mut cluster, &node(GC), &writers.shared, 1);
    let kept = writers.stop();
    check_and_empty_cluster(&cluster, &kept, BlobStore::Bucket(store, ROOT));
}

/// The next registry that has the bucket for itself aborts the multipart uploads of a killed one.
#[test]
fn abandoned_multipart_uploads_are_aborted() {
    let seaweed = Seaweed::start();
    let ours = format!("{ROOT}/roadstead/uploads/left");
    seaweed.abandon_multipart(&ours);
    seaweed.abandon_multipart("of/somebody/else");
    assert_eq!(seaweed.multiparts(), 2);
    let storage = seaweed.storage(ROOT);
    let _registry = Registry::roadstead(Options::default().storage(storage));
    wait_until("the registry's own upload is aborted", DEADLINE, || {
        seaweed.multiparts() == 1
    });
}
