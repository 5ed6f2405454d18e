//! A slow or temporarily unreachable store.

use roadstead_tests::{
    FaultProxy, Image, Options, ProxyFault, Registry, Seaweed, seaweed, wait_until,
};

use super::SOON;
use crate::operations::Receiver;

#[test]
fn store_failures_cost_only_time() {
    let seaweed = Seaweed::start();
    let proxy = FaultProxy::to(seaweed.addr());
    let storage = seaweed::storage(&proxy.addr().to_string(), "faults");
    let health = "health: {storagedriver: {enabled: true, interval: 1s, threshold: 1}}";
    let registry = Registry::roadstead(Options::default().storage(storage).yaml(health));
    let (image, other) = (Image::new(1).layers(2).build(), Image::new(2).build());
    let repository = registry.repository("faults");
    repository.push("v1", &image);

    // A successful retry shows that the store works in part: only then does a request get more than one.
    proxy.set(ProxyFault::Refused(1, 503, "SlowDown"));
    repository.assert_serves("v1", &image);
    for (status, code) in [(503, "SlowDown"), (500, "InternalError")] {
        // The registry would answer from memory for an image that it has just served.
        let (tag, unread) = (status.to_string(), Image::new(status.into()).build());
        repository.push(&tag, &unread);
        proxy.set(ProxyFault::Refused(3, status, code));
        repository.assert_serves(&tag, &unread);
        assert_eq!(
            proxy.fault(),
            ProxyFault::None,
            "all refused requests were repeated"
        );
        proxy.set(ProxyFault::Refused(3, status, code));
        repository.push(code, &image);
        assert_eq!(proxy.fault(), ProxyFault::None);
    }

    // A layer that has just been pulled may still be in memory.
    let unread = Image::new(3).layers(2).build();
    repository.push("unread", &unread);
    proxy.set(ProxyFault::Down);
    let layer = &unread.blobs()[1];
    let pull = repository.blob(&layer.digest).expect_status(503);
    assert_eq!(pull.codes(), ["UNAVAILABLE"]);
    assert!(pull.header("retry-after").is_some());
    let manifest = repository.manifest("unknown").expect_status(503);
    assert_eq!(manifest.codes(), ["UNAVAILABLE"]);
    let push = repository.push_blob(b"pushed", &other.blobs()[0].digest);
    assert_eq!(push.expect_status(503).codes(), ["UNAVAILABLE"]);
    wait_until("the registry is degraded", SOON, || {
        let ready = registry.client().get("/readyz").expect_status(200);
        ready.text().starts_with("degraded")
    });
    registry.client().get("/livez").expect_status(200);

    proxy.set(ProxyFault::None);
    wait_until("pushes are taken again", SOON, || {
        let blob = &other.blobs()[0];
        repository.push_blob(&blob.bytes, &blob.digest).status == 201
    });
    repository.push("back", &other);
    repository.assert_serves("back", &other);
    repository.assert_serves("v1", &image);
    wait_until("the health check passes", SOON, || {
        registry.client().get("/readyz").text().contains("ready")
    });
}

#[test]
fn a_deletion_that_fails_midway_reports_the_removed_tags() {
    let (seaweed, receiver) = (Seaweed::start(), Receiver::start());
    let proxy = FaultProxy::to(seaweed.addr());
    let storage = seaweed::storage(&proxy.addr().to_string(), "midway");
    let options = Options::default().storage(storage);
    let registry = Registry::roadstead(options.yaml(&receiver.endpoint_settings()));
    let (repository, image) = (registry.repository("app"), Image::new(1).build());
    for tag in ["a", "b", "c"] {
        repository.push(tag, &image);
    }
    proxy.set(ProxyFault::Denied("DELETE", "/tags/b/"));
    let digest = image.root().digest.as_str();
    assert_ne!(repository.delete_manifest(digest).status, 202);
    let events = std::iter::repeat_with(|| receiver.next());
    let events: Vec<_> = events
        .filter(|it| it["action"] == "delete")
        .take(2)
        .collect();
    let is_audited = |tag: &str| {
        let (log, field) = (registry.log(), format!(" tag={tag} "));
        log.lines()
            .any(|it| it.contains("audit=delete") && it.contains(&field))
    };
    for tag in ["a", "c"] {
        assert!(
            events.iter().any(|it| it["target"]["tag"] == tag),
            "{events:?}"
        );
        wait_until("the audit log has the tag", SOON, || is_audited(tag));
        repository.manifest(tag).expect_status(404);
    }
    assert!(!is_audited("b"));
    repository.assert_serves("b", &image);
}

#[test]
fn a_removed_tag_is_reported_although_the_store_fails_from_then_on() {
    let (seaweed, receiver) = (Seaweed::start(), Receiver::start());
    let proxy = FaultProxy::to(seaweed.addr());
    let storage = seaweed::storage(&proxy.addr().to_string(), "onward");
    let options = Options::default().storage(storage);
    let registry = Registry::roadstead(options.yaml(&receiver.endpoint_settings()));
    let (repository, image) = (registry.repository("app"), Image::new(1).build());
    repository.push("a", &image);
    // The tag's link is removed before this directory.
    proxy.set(ProxyFault::DeniedFrom("tags%2Fa%2Findex"));
    let digest = image.root().digest.as_str();
    assert_ne!(repository.delete_manifest(digest).status, 202);
    proxy.set(ProxyFault::None);
    repository.manifest("a").expect_status(404);
    wait_until("the audit log has the tag", SOON, || {
        let is_it = |line: &str| line.contains("audit=delete") && line.contains(" tag=a ");
        registry.log().lines().any(is_it)
    });
    let mut events = std::iter::repeat_with(|| receiver.next());
    let deleted = events.find(|it| it["action"] == "delete");
    assert_eq!(deleted.expect("an event")["target"]["tag"], "a");
}
