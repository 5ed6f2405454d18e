//! A bucket whose policy denies requests that are signed in their URL, and a bucket that refuses or ignores conditions.

use std::thread;
use std::time::Duration;

use roadstead_mock_http::{BucketOptions, MockBucket};
use roadstead_tests::{
    Client, FaultProxy, Image, ObjectStore, Options, ProxyFault, Registry, Seaweed, StallEnd,
    registry, seaweed, shorten_protocol_times, wait_until,
};

use crate::cluster::nodes::Cluster;

const POLICY: ProxyFault = ProxyFault::Denied("", "X-Amz-Signature");

/// A deletion with a hung attempt takes half a minute.
const PATIENCE: Duration = Duration::from_mins(2);

/// For a store that refuses old signatures in headers.
pub(super) fn work_without_presigned_requests(store: &dyn ObjectStore) {
    let (proxy, mut cluster) = (FaultProxy::to(store.addr()), Cluster::start(0));
    proxy.set(POLICY);
    let storage = |root| {
        let storage = store
            .storage(root)
            .replace("disable: true", "disable: false");
        storage.replace(&store.addr().to_string(), &proxy.addr().to_string())
    };
    cluster.store_in(storage("node"));
    cluster.add();
    let (kept, deleted) = (Image::new(1).build(), Image::new(2).build());
    cluster.node(0).repository("app").push("v1", &kept);
    cluster.node(0).repository("app").assert_serves("v1", &kept);

    let single = Registry::roadstead(
        Options::default()
            .storage(storage("single"))
            .yaml("history: {undo: 0s}"),
    );
    let app = single.repository("app");
    app.push("v1", &kept);
    app.push("v2", &deleted);
    app.delete_manifest(deleted.root().digest.as_str())
        .expect_status(202);
    // It proves first that the store refuses late requests.
    let collect = registry::command()
        .deadline(super::SOON)
        .args(["garbage-collect", "--now"]);
    collect.arg(single.config()).ok();
    app.blob(&deleted.config().digest).expect_status(404);
    app.blob(&kept.config().digest).expect_status(200);
    app.assert_serves("v1", &kept);
}

#[test]
fn nodes_push_and_a_running_registry_collects_without_presigned_requests() {
    shorten_protocol_times();
    work_without_presigned_requests(&Seaweed::start());
}

/// The mock ignores the date of a signature in a header.
#[test]
fn a_collection_without_any_fence_is_refused_with_cause_and_remedy() {
    shorten_protocol_times();
    let bucket = MockBucket::start(BucketOptions::default());
    let proxy = FaultProxy::to(bucket.server.addr());
    proxy.set(POLICY);
    let storage = seaweed::storage(&proxy.addr().to_string(), "root");
    let mut single = Registry::roadstead(
        Options::default()
            .storage(storage)
            .yaml("history: {undo: 0s}"),
    );
    let (app, image, config) = (
        single.repository("app"),
        Image::new(1).build(),
        single.config(),
    );
    app.push("v1", &image);
    app.delete_manifest(image.root().digest.as_str())
        .expect_status(202);
    let collect = || {
        let command = registry::command().args(["garbage-collect", "--now"]);
        command.arg(&config).deadline(super::SOON)
    };
    let online = collect().fails().printed();
    single.stop();
    for said in [online, collect().fails().printed()] {
        for words in ["late signature", "allow presigned PUT and DELETE"] {
            assert!(said.contains(words), "{said}");
        }
    }
    proxy.set(ProxyFault::None);
    collect().ok();
}

#[test]
fn deletions_work_at_a_store_that_refuses_or_misjudges_their_condition() {
    let seaweed = Seaweed::start();
    let proxy = FaultProxy::to(seaweed.addr());
    let storage = seaweed::storage(&proxy.addr().to_string(), "conditions");
    let registry = Registry::roadstead(Options::default().storage(storage));
    let app = registry.repository("app");

    for (status, code) in [
        (400, "InvalidArgument"),
        (412, "PreconditionFailed"),
        (501, "NotImplemented"),
    ] {
        proxy.set(ProxyFault::NoConditionalDeletes(status, code));
        let image = Image::new(status.into()).build();
        app.push("v1", &image);

        for reference in ["v1", image.root().digest.as_str()] {
            app.delete_manifest(reference).expect_status(202);
            app.manifest(reference).expect_status(404);
        }
        app.delete_blob(&image.config().digest).expect_status(202);
        app.blob(&image.config().digest).expect_status(404);
    }
}

/// Another node moves the tag after the deletion of its image has read it, while the store's refusal is under way.
#[test]
fn a_tag_that_has_moved_stays_when_the_store_refuses_the_condition_of_its_removal() {
    const TAG: &str = "moved/docker/registry/v2/repositories/app/_manifests/tags/v1/current/link";

    shorten_protocol_times();
    let seaweed = Seaweed::start();
    let refusing = FaultProxy::to(seaweed.addr());
    let proxy = FaultProxy::to(refusing.addr());
    let storage = seaweed::storage(&proxy.addr().to_string(), "moved");
    let registry = Registry::roadstead(Options::default().storage(storage));
    let app = registry.repository("app");

    let old = Image::new(1).build();
    let new = Image::new(2).build();
    app.push("v1", &old);
    app.push("v2", &new);

    refusing.set(ProxyFault::NoConditionalDeletes(400, "InvalidArgument"));
    proxy.set(ProxyFault::Held("/current/link?x-id=DeleteObject"));

    thread::scope(|scope| {
        let digest = old.root().digest.as_str();
        scope.spawn(|| app.delete_manifest(digest).expect_status(202));

        wait_until("the refusal is held", PATIENCE, || {
            proxy.held_responses() > 0
        });
        seaweed.write(TAG, new.root().digest.as_str().as_bytes());
        proxy.set(ProxyFault::None);
    });

    assert!(seaweed.has(TAG), "the tag of the new image is gone");
}

/// The deleting node has read the tag, and its first attempt to remove it hangs.
#[test]
fn a_tag_that_another_node_moves_during_the_deletion_of_its_image_stays() {
    const TAG: &str = "/repositories/app/_manifests/tags/v1/current/link";

    shorten_protocol_times();
    let bucket = MockBucket::start(BucketOptions {
        ignores_delete_conditions: true,
        ..BucketOptions::default()
    });
    let proxy = FaultProxy::to(bucket.server.addr());
    let mut cluster = Cluster::start(0);
    cluster.store_in(seaweed::storage(&proxy.addr().to_string(), "root"));
    cluster.add();
    cluster.add();
    let [deleting, pushing] = [0, 1]
        .map(|node| Client::with_timeout(&cluster.node(node).url(), PATIENCE).repository("app"));

    let old = Image::new(1).build();
    let new = Image::new(2).build();
    deleting.push("v1", &old);
    pushing.push("v2", &new);

    let _stalled = proxy.stall_next("DELETE", TAG, StallEnd::Timeout);
    thread::scope(|scope| {
        let digest = old.root().digest.as_str();
        scope.spawn(|| deleting.delete_manifest(digest).expect_status(202));

        wait_for_removal(&proxy, TAG);
        pushing.push_manifest("v1", new.root()).expect_status(201);
    });

    deleting.assert_serves("v1", &new);
    pushing.assert_serves("v1", &new);
}

/// The first attempt to remove the tag gets no answer, and another node writes the tag before the second one.
#[test]
fn a_repeated_removal_spares_a_tag_that_was_pushed_after_the_first_attempt() {
    const TAG: &str = "root/docker/registry/v2/repositories/app/_manifests/tags/v1/current/link";

    shorten_protocol_times();
    let bucket = MockBucket::start(BucketOptions {
        ignores_delete_conditions: true,
        ..BucketOptions::default()
    });
    let proxy = FaultProxy::to(bucket.server.addr());
    let storage = seaweed::storage(&proxy.addr().to_string(), "root");
    let registry = Registry::roadstead(Options::default().storage(storage));
    let app = Client::with_timeout(&registry.url(), PATIENCE).repository("app");

    let old = Image::new(1).build();
    let new = Image::new(2).build();
    app.push("v1", &old);
    app.push("v2", &new);

    let _stalled = proxy.stall_next("DELETE", TAG, StallEnd::Timeout);
    thread::scope(|scope| {
        scope.spawn(|| app.delete_manifest("v1").expect_status(202));

        wait_for_removal(&proxy, TAG);
        bucket.put(TAG, new.root().digest.as_str());
    });

    assert!(bucket.contains(TAG), "the tag of the new image is gone");
}

fn wait_for_removal(proxy: &FaultProxy, key: &str) {
    let removes_key = |request: &String| request.starts_with("DELETE") && request.contains(key);
    wait_until("the tag's removal is sent", PATIENCE, || {
        proxy.seen().iter().any(removes_key)
    });
}

#[test]
fn status_says_that_pushes_work_if_only_another_record_is_denied() {
    let seaweed = Seaweed::start();
    let proxy = FaultProxy::to(seaweed.addr());
    let storage = seaweed::storage(&proxy.addr().to_string(), "records");
    let rules = "retention: {rules: [{repositories: [app], tags: [v1], keep: {newest: 1}}]}";
    let registry = Registry::roadstead(Options::default().storage(storage).yaml(rules));
    let run = |words: &str| {
        let command = registry::command().args(words.split(' '));
        command.arg("--config").arg(registry.config())
    };

    proxy.set(ProxyFault::Denied("PUT", "/roadstead/retention/pulls"));
    registry
        .repository("app")
        .push("v1", &Image::new(1).build());
    run("retention mark app:v1").fails();

    let status = run("status").output().printed();
    assert!(
        status.contains("refuses some of the registry's own records"),
        "{status}"
    );
    assert!(status.contains("Pulls and pushes work"), "{status}");
}
