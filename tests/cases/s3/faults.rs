//! A slow or temporarily unreachable store.

use roadstead_tests::{
    FaultProxy, Image, Options, ProxyFault, Registry, Seaweed, seaweed, wait_until,
};

use super::SOON;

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
