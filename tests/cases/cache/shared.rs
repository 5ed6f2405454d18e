//! Roadstead and the reference share one Redis and one directory: the same keys, and no stale ones.

use std::collections::BTreeMap;

use roadstead_oci::Digest;
use roadstead_tests::{Image, Kind, Options, Redis, Registry, Run, scratch, wait_until};

use super::{SOON, assert_can_be_deleted, digest, exists, with_redis};

const LAYER: &[u8] = b"a layer";

/// The whole content of Redis: each key with its value, fields sorted.
fn content(redis: &Redis) -> BTreeMap<String, Vec<String>> {
    let keys = redis.command(&["KEYS", "*"]);
    let of = |key: &str| {
        let lines = |command: &[&str]| {
            redis
                .command(command)
                .lines()
                .map(str::to_owned)
                .collect::<Vec<_>>()
        };
        let mut entries = match redis.command(&["TYPE", key]).as_str() {
            "hash" => lines(&["HGETALL", key])
                .chunks(2)
                .map(|pair| pair.join("="))
                .collect(),
            "set" => lines(&["SMEMBERS", key]),
            other => vec![format!("a {other}")],
        };
        entries.sort_unstable();
        entries
    };
    keys.lines().map(|key| (key.to_owned(), of(key))).collect()
}

/// The Redis content after a push of a layer to a registry of this `kind`.
fn left_by(kind: Kind) -> BTreeMap<String, Vec<String>> {
    let redis = Redis::start();
    let registry = Registry::start(kind, with_redis(&redis));
    let repository = registry.repository("team/app");
    repository
        .push_blob(LAYER, &digest(LAYER))
        .expect_status(201);
    assert!(exists(&repository, &digest(LAYER)));
    wait_until("the layer is in redis", SOON, || content(&redis).len() == 3);
    content(&redis)
}

#[test]
fn redis_keys_equal_those_of_the_reference() {
    let [ours, theirs] = [Kind::under_test(), Kind::Reference].map(left_by);
    assert_eq!(ours, theirs);
}

/// The reference trusts the entries that it finds, so both registries must give them the same meaning.
#[test]
fn the_reference_reads_and_clears_roadsteads_entries() {
    let (redis, root) = (Redis::start(), scratch());
    let mut registry = Registry::under_test(with_redis(&redis).root(root.path()));
    let layer = digest(LAYER);
    registry
        .repository("team/app")
        .push_blob(LAYER, &layer)
        .expect_status(201);
    wait_until("the layer is in redis", SOON, || content(&redis).len() == 3);
    registry.stop();

    let options = with_redis(&redis).root(root.path());
    let reference = Registry::start(Kind::Reference, options);
    // The reference returns the value from Redis, here a wrong size.
    redis.command(&["HSET", &format!("blobs::{layer}"), "size", "12345"]);
    let path = format!("/v2/team/app/blobs/{layer}");
    let head = reference.client().head(&path).expect_status(200);
    assert_eq!(
        head.expect_header("content-length"),
        "12345",
        "the reference reads the entry"
    );
    let repository = reference.repository("team/app");
    repository.delete_blob(&layer).expect_status(202);
    let held = content(&redis);
    assert!(
        !held.contains_key(&format!("blobs::{layer}")),
        "the reference clears the entry"
    );
    drop(reference);
    registry.restart();
    assert!(
        !exists(&registry.repository("team/app"), &layer),
        "the layer is gone despite the entry in Redis"
    );
}

fn remove_blob(root: &std::path::Path, digest: &Digest) {
    let hex = digest.hex();
    let (first_two, _) = hex.split_at(2);
    let blob = format!("docker/registry/v2/blobs/sha256/{first_two}/{hex}");
    std::fs::remove_dir_all(root.join(blob)).expect("the blob exists");
}

/// The reference's collector leaves Redis entries for layers that it removed. Roadstead does not trust such an entry,
/// and a push makes the image complete.
#[test]
fn a_stale_redis_entry_of_the_reference_is_not_trusted() {
    let (redis, root) = (Redis::start(), scratch());
    let mut reference = Registry::start(Kind::Reference, with_redis(&redis).root(root.path()));
    let image = Image::new(5_200).layers(2).build();
    let repository = reference.repository("team/app");
    repository.push("v1", &image);
    let layer = image.blobs().last().expect("a layer").digest.clone();
    assert!(exists(&repository, &layer));
    reference.stop();
    remove_blob(root.path(), &layer);
    let held = content(&redis);
    assert!(held.contains_key(&format!("blobs::{layer}")), "{held:?}");

    let registry = Registry::under_test(with_redis(&redis).root(root.path()));
    if registry.kind() == Kind::Reference {
        return; // The reference says that the layer exists.
    }
    let repository = registry.repository("team/app");
    assert!(!exists(&repository, &layer));
    repository.push("v1", &image);
    repository.assert_serves("v1", &image);
    assert_can_be_deleted(&repository, LAYER);
}

/// The same with Roadstead's collector, on the same Redis before and after.
#[test]
fn a_collected_blob_can_be_pushed_again() {
    let redis = Redis::start();
    let mut registry = Registry::roadstead(with_redis(&redis));
    let image = Image::new(5_300).layers(2).build();
    let repository = registry.repository("team/app");
    repository.push("v1", &image);
    repository.assert_serves("v1", &image);
    let root = image.root().digest.to_string();
    repository.delete_manifest(&root).expect_status(202);
    wait_until("redis has all blobs", SOON, || {
        content(&redis).len() == 1 + 2 * image.blobs().len()
    });
    registry.stop();
    let collect = Run::new(roadstead_tests::registry::program());
    collect.arg("garbage-collect").arg(registry.config()).ok();
    registry.restart();
    let repository = registry.repository("team/app");
    for blob in image.blobs() {
        assert!(!exists(&repository, &blob.digest), "{}", blob.digest);
    }
    repository.push("v1", &image);
    repository.assert_serves("v1", &image);
}

/// A configuration file of the reference's third release, which spells addresses differently.
#[test]
fn redis_settings_of_the_third_release_are_read() {
    let redis = Redis::start();
    let options = Options::default()
        .env("REGISTRY_STORAGE_CACHE_BLOBDESCRIPTOR", "redis")
        .yaml(&format!("redis:\n  addrs: [{}]\n  db: 2\n", redis.addr()));
    let registry = Registry::roadstead(options);
    assert_can_be_deleted(&registry.repository("team/app"), LAYER);
    let repository = registry.repository("team/app");
    repository
        .push_blob(LAYER, &digest(LAYER))
        .expect_status(201);
    wait_until("the layer is in database 2", SOON, || {
        redis.command(&["-n", "2", "DBSIZE"]) == "3"
    });
}
