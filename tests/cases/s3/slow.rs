//! A store that takes longer to complete a multipart upload than a balancer waits for a response.

use std::time::Duration;

use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::{
    Client, FaultProxy, Options, ProxyFault, Registry, Seaweed, seaweed, wait_for,
};

use super::pattern;

/// The time that the store takes to complete an upload.
const STORE: Duration = Duration::from_secs(12);
/// The balancer's timeout for a response.
const BALANCER: Duration = Duration::from_secs(10);
/// Only ends a case that hangs.
const DEADLINE: Duration = Duration::from_mins(10);

/// The client repeats each request that times out, as real clients do.
#[test]
fn a_push_succeeds_when_the_store_is_slower_than_the_balancers_timeout() {
    let seaweed = Seaweed::start();
    let proxy = FaultProxy::to(seaweed.addr());
    let storage = seaweed::storage(&proxy.addr().to_string(), "slow");
    let registry = Registry::roadstead(Options::default().storage(storage));
    registry.client().get("/v2/").expect_status(200);
    proxy.set(ProxyFault::CompletionsHeld);
    proxy.seen();
    let repository = Client::with_timeout(&registry.url(), DEADLINE).repository("slow");
    // Larger than the limit of a single copy request.
    let layer = pattern(33 << 20);
    let digest = Digest::of(Algorithm::Sha256, &layer);
    let session = repository.open_upload();
    // The response does not wait for the store to complete the object.
    let patched = repository.patch(&session, &layer).expect_status(202);
    let location = patched.location();
    let closing = format!("{location}&digest={digest}");
    let balancer = Client::with_timeout(&registry.url(), BALANCER);
    let close = || balancer.call("PUT", &closing).try_send();
    assert!(close().is_none(), "the first request did not time out");
    proxy.set(ProxyFault::SlowToComplete(STORE));
    wait_for("the upload is complete", DEADLINE, close).expect_status(201);
    let seen = proxy.seen().into_iter();
    let completions = seen.filter(|asked| !asked.contains("/roadstead/checks/"));
    let completions =
        completions.filter(|asked| asked.starts_with("POST") && asked.contains("uploadId="));
    assert_eq!(completions.count(), 2, "one completion for each object");
    proxy.set(ProxyFault::None);
    let pulled = repository.blob(&digest);
    assert!(pulled.expect_status(200).body == layer);
}
