//! A push to a bucket sends some requests before its checks have ended, and must be as safe as one that waits.

use roadstead_tests::{
    Content, FaultProxy, Image, Options, ProxyFault, Registry, Repository, Seaweed, seaweed,
    wait_until,
};

use super::SOON;

const ROOT: &str = "pushes";
const CACHE: &str = "  cache: {blobdescriptor: inmemory}\n";

/// The key of the manifest's bytes.
fn content_key(image: &Content) -> String {
    let hex = image.root().digest.hex();
    let (first_byte, _rest) = hex.split_at(2);
    format!("{ROOT}/docker/registry/v2/blobs/sha256/{first_byte}/{hex}/data")
}

fn push_blobs(repository: &Repository, image: &Content, skipped: usize) {
    for blob in image.blobs().iter().skip(skipped) {
        let pushed = repository.push_blob(&blob.bytes, &blob.digest);
        pushed.expect_status(201);
    }
}

#[test]
fn a_refused_manifest_leaves_nothing_in_the_bucket() {
    let seaweed = Seaweed::start();
    let options = Options::default()
        .storage(seaweed.storage(ROOT) + CACHE)
        .env("REGISTRY_QUOTAS", "[{prefix: limited, limit: 100kB}]");
    let registry = Registry::roadstead(options);

    let incomplete = Image::new(1).layers(2).build();
    let repository = registry.repository("app");
    push_blobs(&repository, &incomplete, 1);
    let refused = repository.push_manifest("v1", incomplete.root());
    refused.expect_status(400);
    assert!(!seaweed.has(&content_key(&incomplete)));

    let padding = "x".repeat(200_000);
    let too_large = Image::new(2)
        .layers(1)
        .annotation("padding", &padding)
        .build();
    let limited = registry.repository("limited");
    push_blobs(&limited, &too_large, 0);
    let refused = limited.push_manifest("v1", too_large.root());
    refused.expect_status(403);
    assert!(!seaweed.has(&content_key(&too_large)));

    repository.push("v1", &incomplete);
    assert!(seaweed.has(&content_key(&incomplete)));
}

#[test]
fn a_new_tag_repairs_the_bytes_of_a_stored_manifest() {
    let seaweed = Seaweed::start();
    let mut registry = Registry::roadstead(Options::default().storage(seaweed.storage(ROOT)));
    let damaged = Image::new(1).layers(1).build();
    let lost = Image::new(2).layers(1).build();
    registry.repository("app").push("first", &damaged);
    registry.repository("app").push("second", &lost);

    let other_bytes = vec![b' '; damaged.root().bytes.len()];
    seaweed.write(&content_key(&damaged), &other_bytes);
    seaweed.remove(&content_key(&lost));
    for (tag, image) in [("damaged", &damaged), ("lost", &lost)] {
        let pushed = registry.repository("app").push_manifest(tag, image.root());
        pushed.expect_status(201);
    }

    // A running registry has the bytes in its memory.
    registry.restart();
    registry
        .repository("app")
        .assert_serves("damaged", &damaged);
    registry.repository("app").assert_serves("lost", &lost);
}

#[test]
fn a_tag_does_not_move_to_a_new_manifest_whose_link_is_refused() {
    let seaweed = Seaweed::start();
    let proxy = FaultProxy::to(seaweed.addr());
    let storage = seaweed::storage(&proxy.addr().to_string(), ROOT) + CACHE;
    let registry = Registry::roadstead(Options::default().storage(storage));
    let repository = registry.repository("app");
    let old = Image::new(1).layers(1).build();
    let new = Image::new(2).layers(1).build();
    repository.push("latest", &old);
    push_blobs(&repository, &new, 0);

    proxy.set(ProxyFault::Denied("PUT", "/revisions/"));
    let refused = repository.push_manifest("latest", new.root());
    assert!(refused.status >= 400, "{}", refused.status);

    proxy.set(ProxyFault::None);
    repository.assert_serves("latest", &old);
}

#[test]
fn a_tag_that_moves_although_its_push_fails_is_in_the_audit_log() {
    let seaweed = Seaweed::start();
    let proxy = FaultProxy::to(seaweed.addr());
    let storage = seaweed::storage(&proxy.addr().to_string(), ROOT);
    let registry = Registry::roadstead(Options::default().storage(storage));
    let repository = registry.repository("app");
    let old = Image::new(1).layers(1).build();
    let new = Image::new(2).layers(1).build();
    repository.push("latest", &old);
    repository.push("stored", &new);

    proxy.set(ProxyFault::Denied("PUT", "/revisions/"));
    let failed = repository.push_manifest("latest", new.root());
    assert!(failed.status >= 400, "{}", failed.status);

    proxy.set(ProxyFault::None);
    let repeated = repository.push_manifest("latest", new.root());
    repeated.expect_status(201);

    let former_image = format!("previous_digest=\"{}\"", old.root().digest);
    wait_until("the log names the tag's former image", SOON, || {
        registry.log().contains(&former_image)
    });
}
