//! Stores whose answers differ from Amazon's usual ones, and the collection of a bucket's last image.

use roadstead_mock_http::{BucketDialect, BucketOptions, MockBucket};
use roadstead_tests::{
    FaultProxy, Image, Options, ProxyFault, Registry, Run, Seaweed, registry, seaweed,
    shorten_protocol_times,
};

fn without_undo(storage: String) -> Registry {
    let options = Options::default().storage(storage);
    Registry::roadstead(options.yaml("history: {undo: 0s}"))
}

fn collection(served: &Registry) -> Run {
    let command = registry::command().args(["garbage-collect", "--now"]);
    command.arg(served.config()).deadline(super::SOON)
}

#[test]
fn a_running_registry_frees_space_at_backblaze() {
    shorten_protocol_times();
    let bucket = MockBucket::start(BucketOptions {
        dialect: BucketDialect::Backblaze,
        ..BucketOptions::default()
    });
    let served = without_undo(seaweed::storage(&bucket.server.addr().to_string(), "root"));
    let app = served.repository("app");
    let (kept, deleted) = (Image::new(1).build(), Image::new(2).build());
    app.push("v1", &kept);
    app.push("v2", &deleted);
    app.delete_manifest(deleted.root().digest.as_str())
        .expect_status(202);

    let hex = deleted.config().digest.hex();
    let shard = hex.split_at(2).0;
    let blob = format!("root/docker/registry/v2/blobs/sha256/{shard}/{hex}/data");
    assert!(bucket.contains(&blob));

    collection(&served).ok();
    assert!(!bucket.contains(&blob));
    app.assert_serves("v1", &kept);
}

#[test]
fn one_throttled_or_damaged_request_fails_no_push_and_no_pull() {
    let seaweed = Seaweed::start();
    let proxy = FaultProxy::to(seaweed.addr());
    let served = without_undo(seaweed::storage(&proxy.addr().to_string(), "throttled"));
    let app = served.repository("app");

    for (seed, status, code) in [
        (1, 400, "ThrottlingException"),
        (2, 400, "IncompleteBody"),
        (3, 413, ""),
    ] {
        let (tag, image) = (format!("v{seed}"), Image::new(seed).build());
        proxy.set(ProxyFault::Refused(1, status, code));
        app.push(&tag, &image);
        assert_eq!(proxy.fault(), ProxyFault::None);

        proxy.set(ProxyFault::Refused(1, status, code));
        app.assert_serves(&tag, &image);
    }
}

#[test]
fn a_stopped_registry_collects_an_emptied_bucket_but_no_mistyped_root() {
    shorten_protocol_times();
    let seaweed = Seaweed::start();
    let mut served = without_undo(seaweed.storage("emptied"));
    let (app, image) = (served.repository("app"), Image::new(1).build());
    app.push("v1", &image);
    app.delete_manifest(image.root().digest.as_str())
        .expect_status(202);
    served.stop();

    collection(&served).ok();
    assert_eq!(seaweed.keys("emptied/docker/registry/v2/blobs"), [""; 0]);
    collection(&served).ok();

    collection(&served)
        .env("REGISTRY_STORAGE_S3_ROOTDIRECTORY", "mistyped")
        .fails();
}

#[test]
fn no_collection_takes_the_blobs_of_a_half_copied_bucket() {
    shorten_protocol_times();
    let seaweed = Seaweed::start();
    let mut served = without_undo(seaweed.storage("half-copied"));

    let image = Image::new(1).build();
    let hex = image.config().digest.hex();
    let shard = hex.split_at(2).0;
    let blob = format!("half-copied/docker/registry/v2/blobs/sha256/{shard}/{hex}/data");
    seaweed.write(&blob, &image.config().bytes);
    assert!(seaweed.has("half-copied/roadstead/store"));

    collection(&served).fails();
    assert!(seaweed.has(&blob), "the running registry has taken it");

    served.stop();
    collection(&served).fails();
    assert!(seaweed.has(&blob), "the stopped registry has taken it");
}
