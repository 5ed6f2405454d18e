//! Space outside of images: garbage, and unfinished uploads.

use std::fs::File;
use std::time::{Duration, SystemTime};

use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::registry::command;
use roadstead_tests::{Image, Options, Registry, Seaweed, scratch, wait_for, wait_until};
use serde_json::Value;

use super::assert_in_order;
use crate::cluster::nodes::DEADLINE;

/// A repository that has nothing else.
const UPLOADS: &str = "docker/registry/v2/repositories/team/new/_uploads";

fn usage(registry: &Registry) -> Value {
    command()
        .args(["usage", "--json"])
        .arg(registry.config())
        .ok()
        .json()
}

fn purging(options: Options, age: &str) -> Registry {
    let settings = format!("{{enabled: true, age: {age}, interval: 1s, dryrun: false}}");
    Registry::roadstead(options.env("REGISTRY_STORAGE_MAINTENANCE_UPLOADPURGING", &settings))
}

/// Leaves a recent upload of each registry.
fn shows_and_purges(options: impl Fn() -> Options, write: impl Fn(&str, &[u8])) {
    let disabled = options().env(
        "REGISTRY_STORAGE_MAINTENANCE_UPLOADPURGING",
        "{enabled: false}",
    );
    let mut registry = Registry::roadstead(disabled);
    let (repository, image) = (registry.repository("app"), Image::new(1).build());
    repository.push("v1", &image);
    repository
        .push_blob(&[1; 77], &Digest::of(Algorithm::Sha256, &[1; 77]))
        .expect_status(201);
    repository
        .patch(&repository.open_upload(), &[2; 100])
        .expect_status(202);
    write("old/startedat", b"2020-01-02T03:04:05Z");
    write("old/data", &[3; 20]);
    write("recent/data", &[4; 3]);
    let counted = usage(&registry);
    assert_eq!(counted["storage"]["garbage"], 77);
    assert_eq!(counted["storage"]["tagged"], counted["bytes"]);
    wait_until("all uploads count", DEADLINE, || {
        usage(&registry)["storage"]["uploads"] == 123
    });
    let page = wait_for("the page has counted", DEADLINE, || {
        let page = registry.client().get("/ui/-/usage");
        (!page.text().contains("is counting")).then_some(page)
    });
    assert_in_order(&page, &["Garbage", ">77 B", "Unfinished uploads", ">123 B"]);
    registry.stop();

    let mut registry = purging(options(), "168h");
    wait_until("one upload is purged", DEADLINE, || {
        registry.log().contains("ended=1")
    });
    let left = usage(&registry)["storage"]["uploads"].as_u64();
    // The sessions of a bucket are on the first server's disk.
    assert_eq!(left.map(|bytes| bytes % 100), Some(3));
    registry.repository("app").assert_serves("v1", &image);
    registry.stop();
}

#[test]
fn abandoned_uploads_in_a_directory_are_shown_and_purged() {
    let root = scratch();
    let (options, uploads) = (
        || Options::default().root(root.path()),
        root.path().join(UPLOADS),
    );
    shows_and_purges(options, |name, bytes| {
        let path = uploads.join(name);
        std::fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
        std::fs::write(path, bytes).expect("a file");
    });
    let data = File::open(uploads.join("recent/data")).expect("it is spared");
    data.set_modified(SystemTime::UNIX_EPOCH + Duration::from_hours(1))
        .expect("a time");
    let registry = purging(options(), "168h");
    wait_until("file times decide", DEADLINE, || {
        usage(&registry)["storage"]["uploads"] == 100
    });
}

#[test]
fn abandoned_uploads_in_a_bucket_are_shown_and_purged() {
    let seaweed = Seaweed::start();
    let options = || Options::default().storage(seaweed.storage("r"));
    seaweed.abandon_multipart(&format!("r/{UPLOADS}/parts/data"));
    seaweed.abandon_multipart("of/another/program");
    shows_and_purges(options, |name, bytes| {
        seaweed.write(&format!("r/{UPLOADS}/{name}"), bytes);
    });
    assert_eq!(seaweed.multiparts(), 2);
    let _registry = purging(options(), "1s");
    wait_until("files and parts are purged", DEADLINE, || {
        seaweed.multiparts() == 1 && !seaweed.has(&format!("r/{UPLOADS}/recent/data"))
    });
}

#[test]
fn a_deleted_image_is_restorable_space_until_it_is_forgotten() {
    let options = Options::default().env("REGISTRY_STORAGE_DELETE_ENABLED", "true");
    let registry = Registry::roadstead(options.yaml("history: {undo: 1h}"));
    let (repository, image) = (registry.repository("app"), Image::new(1).build());
    repository.push("v1", &image);
    let (before, digest) = (usage(&registry), image.root().digest.as_str());
    repository.delete_manifest(digest).expect_status(202);
    assert!(before["bytes"].is_u64());
    assert_eq!(usage(&registry)["storage"]["restorable"], before["bytes"]);
    command()
        .args(["history", "forget", &format!("app@{digest}"), "--config"])
        .arg(registry.config())
        .ok();
    assert_eq!(usage(&registry)["storage"]["garbage"], before["bytes"]);
}

#[test]
fn a_collection_now_ends_idle_uploads_and_spares_recent_ones() {
    let mut registry = Registry::roadstead(Options::default().yaml("gc: {grace: 1s, window: 1s}"));
    let repository = registry.repository("app");
    repository.push("v1", &Image::new(1).build());
    repository
        .patch(&repository.open_upload(), &[2; 100])
        .expect_status(202);
    for is_stopped in [false, true] {
        if is_stopped {
            registry.stop();
        }
        for path in [&format!("{UPLOADS}/a/data"), "roadstead/uploads/left"] {
            let path = registry.root().join(path);
            std::fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
            std::fs::write(&path, "abandoned").expect("a file");
            let file = File::open(path).expect("a file");
            file.set_modified(SystemTime::UNIX_EPOCH).expect("a time");
        }
        command()
            .args(["garbage-collect", "--now"])
            .arg(registry.config())
            .ok();
        assert_eq!(usage(&registry)["storage"]["uploads"], 100);
    }
}
