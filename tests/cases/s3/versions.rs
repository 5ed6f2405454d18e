//! A bucket with versioning.

use roadstead_tests::{FaultProxy, Image, Options, Registry, Seaweed, seaweed, wait_until};

use super::SOON;

/// The object with the owner's name is read repeatedly, and not rewritten.
#[test]
fn no_object_is_rewritten_periodically_in_a_versioned_bucket() {
    let seaweed = Seaweed::start();
    seaweed.keep_versions();
    let proxy = FaultProxy::to(seaweed.addr());
    let storage = seaweed::storage(&proxy.addr().to_string(), "versions");
    let mut registry = Registry::roadstead(Options::default().storage(storage));
    let repository = registry.repository("app");
    for seed in 0..3 {
        let image = Image::new(seed).layers(2).build();
        repository.push("latest", &image);
        repository.assert_serves("latest", &image);
    }
    repository.delete_manifest("latest").expect_status(202);
    repository.manifest("latest").expect_status(404);
    let claim = "versions/roadstead/server";
    let mut checks = 0;
    wait_until("the server has read the owner's name", SOON, || {
        // An idle server leaves the name out of most checks.
        repository.manifest("latest").expect_status(404);
        let seen = proxy.seen().into_iter();
        checks += seen
            .filter(|asked| asked.starts_with("GET") && asked.contains(claim))
            .count();
        // Two versions after the start.
        checks >= 4
    });
    assert_eq!(seaweed.versions(claim), 1);
    registry.stop();
    assert_eq!(
        seaweed.versions(claim),
        2,
        "two versions and a delete marker"
    );
    registry.restart();
    registry
        .repository("app")
        .push("v1", &Image::new(4).build());
}
