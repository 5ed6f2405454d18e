//! A registry with few open files, and requests that each cause many to its bucket.

use std::sync::Barrier;
use std::thread;

use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::{Options, Registry, Seaweed, image::noise};
use serde_json::{Value, json};

/// Allows 48 connections of clients, and as many to the store.
const OPEN_FILES: u32 = 160;
const CLIENTS: u64 = 20;

/// The registry looks so many blobs of a manifest up at a time.
const LAYERS: u64 = 16;

fn manifest_of_absent_blobs(client: u64) -> Value {
    let descriptor = |layer: u64| {
        let digest = format!("sha256:{client:032x}{layer:032x}");
        json!({"mediaType": "a/b", "size": 2, "digest": digest})
    };
    let layers: Vec<Value> = (0..LAYERS).map(descriptor).collect();
    json!({"schemaVersion": 2, "config": descriptor(LAYERS), "layers": layers})
}

fn push(registry: &Registry, client: u64) {
    let manifest = manifest_of_absent_blobs(client).to_string();
    let refused = registry
        .client()
        .call("PUT", "/v2/crowded/manifests/tag")
        .header("content-type", "application/vnd.oci.image.manifest.v1+json")
        .body(manifest.as_bytes())
        .send();
    refused.expect_status(400);

    let bytes = noise(client + 1, 10_000);
    let digest = Digest::of(Algorithm::Sha256, &bytes);
    let repository = registry.repository("crowded");
    repository.push_blob(&bytes, &digest).expect_status(201);
}

#[test]
fn concurrent_pushes_to_a_bucket_keep_within_the_open_files() {
    roadstead_tests::shorten_protocol_times();
    let seaweed = Seaweed::start();
    let options = Options::default().storage(seaweed.storage("open-files"));
    let registry = Registry::roadstead(options.open_files(OPEN_FILES));

    let together = Barrier::new(usize::try_from(CLIENTS).expect("small"));
    thread::scope(|scope| {
        for client in 0..CLIENTS {
            let (registry, together) = (&registry, &together);
            scope.spawn(move || {
                together.wait();
                push(registry, client);
            });
        }
    });

    let log = registry.log();
    assert!(!log.contains("Too many open files"), "{log}");
    assert!(log.contains("ulimit -Hn"), "{log}");
}
