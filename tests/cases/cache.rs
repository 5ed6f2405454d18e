//! The descriptor cache, tested from outside: deleted content disappears at once in any state of Redis, and can be
//! pushed again.

mod failing;
mod shared;

use std::time::Duration;

use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::{Image, Kind, Options, Redis, Registry, Repository, wait_until};

/// Generous, for a machine that compiles at the same time.
const SOON: Duration = Duration::from_mins(1);

/// The reference's variables, in the spelling of its second release, which both registries read.
fn with_redis(redis: &Redis) -> Options {
    Options::default()
        .env("REGISTRY_STORAGE_CACHE_BLOBDESCRIPTOR", "redis")
        .env("REGISTRY_REDIS_ADDR", &redis.addr())
}

fn digest(bytes: &[u8]) -> Digest {
    Digest::of(Algorithm::Sha256, bytes)
}

fn exists(repository: &Repository, digest: &Digest) -> bool {
    let path = repository.path(&format!("blobs/{digest}"));
    match repository.client().head(&path).status {
        404 => false,
        status => {
            assert_eq!(status, 200, "HEAD {path}");
            true
        }
    }
}

/// Pushes a blob, requests it until a cache must contain it, deletes it and expects 404, then pushes it again.
#[track_caller]
fn assert_can_be_deleted(repository: &Repository, bytes: &[u8]) {
    let digest = digest(bytes);
    for _round in 0..2 {
        repository.push_blob(bytes, &digest).expect_status(201);
        for _again in 0..2 {
            assert!(exists(repository, &digest));
        }
        assert_eq!(repository.blob(&digest).expect_status(200).body, bytes);
        repository.delete_blob(&digest).expect_status(202);
        assert!(!exists(repository, &digest), "the blob was deleted");
        repository.blob(&digest).expect_status(404);
        repository.delete_blob(&digest).expect_status(404);
    }
}

/// A log line may appear shortly after its event.
fn wait_for_log_line(registry: &Registry, words: &str) {
    wait_until(&format!("the log says {words:?}"), SOON, || {
        registry.log().contains(words)
    });
}

/// The log lines of the reference.
#[test]
fn the_start_log_names_the_cache() {
    let registry = Registry::under_test(
        Options::default().env("REGISTRY_STORAGE_CACHE_BLOBDESCRIPTOR", "inmemory"),
    );
    for sentence in [
        "redis not configured",
        "using inmemory blob descriptor cache",
    ] {
        wait_for_log_line(&registry, &format!("msg=\"{sentence}\""));
    }
    assert_can_be_deleted(&registry.repository("cached"), b"a layer");

    let redis = Redis::start();
    let registry = Registry::under_test(with_redis(&redis));
    wait_for_log_line(&registry, "msg=\"using redis blob descriptor cache\"");
    let log = registry.log();
    assert!(!log.contains("redis not configured"), "{log}");

    let registry = Registry::under_test(Options::default());
    wait_for_log_line(&registry, "msg=\"redis not configured\"");
    assert!(!registry.log().contains("blob descriptor cache"));
}

#[test]
fn a_cached_manifest_can_be_deleted_and_pushed_again() {
    let redis = Redis::start();
    let registry = Registry::under_test(with_redis(&redis));
    let repository = registry.repository("manifests");
    let image = Image::new(5_000).build();
    let digest = image.root().digest.to_string();
    for _round in 0..2 {
        repository.push("v1", &image);
        repository.assert_serves("v1", &image);
        repository.assert_serves("v1", &image);
        repository.delete_manifest(&digest).expect_status(202);
        for reference in ["v1", &digest] {
            repository.manifest(reference).expect_status(404);
        }
    }
    // A moved tag is visible at once.
    let other = Image::new(5_001).build();
    for image in [&image, &other, &image] {
        repository.push("moves", image);
        repository.assert_serves("moves", image);
    }
}

/// A read-only process beside a writing one does not hear of deletions, so it must not rely on its cache.
#[test]
fn a_read_only_process_sees_deletions_of_another() {
    if Kind::under_test() == Kind::Reference {
        return; // Its in-memory cache says that the blob exists.
    }
    let writer = Registry::roadstead(Options::default());
    let reader = Registry::roadstead(
        Options::default()
            .root(writer.root())
            .env("REGISTRY_STORAGE_CACHE_BLOBDESCRIPTOR", "inmemory")
            .env("REGISTRY_STORAGE_MAINTENANCE_READONLY_ENABLED", "true"),
    );
    let bytes = b"a layer";
    let repository = writer.repository("shared");
    repository
        .push_blob(bytes, &digest(bytes))
        .expect_status(201);
    let seen = reader.repository("shared");
    assert!(exists(&seen, &digest(bytes)) && exists(&seen, &digest(bytes)));
    repository.delete_blob(&digest(bytes)).expect_status(202);
    assert!(!exists(&seen, &digest(bytes)));
}

#[test]
fn cache_hits_and_misses_are_counted() {
    let redis = Redis::start();
    let mut registry = Registry::roadstead(
        with_redis(&redis)
            .env("REGISTRY_HTTP_DEBUG_ADDR", "127.0.0.1:0")
            .env("REGISTRY_HTTP_DEBUG_PROMETHEUS_ENABLED", "true"),
    );
    let debug = registry
        .process()
        .wait_for_log("the debug address listens", SOON, |log| {
            let (_, rest) = log.split_once("debug server listening ")?;
            rest.split('"').next().map(str::to_owned)
        });
    let debug = roadstead_tests::Client::new(&format!("http://{debug}"));
    let repository = registry.repository("counted");
    let bytes = b"a layer";
    repository
        .push_blob(bytes, &digest(bytes))
        .expect_status(201);
    assert!(exists(&repository, &digest(bytes)));
    assert!(!exists(&repository, &digest(b"another")));
    wait_until("the cache is counted", SOON, || {
        let text = debug.get("/metrics").expect_status(200).text();
        [
            "registry_storage_cache_requests_total 2",
            "registry_storage_cache_hits_total 1",
            "registry_storage_cache_redis_seconds_count{operation=\"SetDescriptor\"} 1",
            "roadstead_cache_redis_up 1",
        ]
        .iter()
        .all(|line| text.lines().any(|output| output == *line))
    });
}
