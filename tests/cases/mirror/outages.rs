//! Cached images are served while the upstream fails, hangs, limits or is gone.

use roadstead_tests::{
    Content, Fault, Image, MockUpstream, Options, Registry, Repository, UpstreamAuth, wait_until,
};
use tokio::time::Instant;

use super::{CACHED_WITHIN, RECOVERS_WITHIN, hub, mirrors, proxy, registry};

/// An upstream, the prefix of its repositories, and its failure.
struct Outage {
    prefix: &'static str,
    upstream: MockUpstream,
    begin: fn(&MockUpstream),
}

impl Outage {
    /// The upstream requires tokens, and works at first.
    fn new(prefix: &'static str, image: &Content, begin: fn(&MockUpstream)) -> Self {
        let upstream = hub(image);
        upstream.require(UpstreamAuth::Bearer);
        Self {
            prefix,
            upstream,
            begin,
        }
    }

    fn repository(&self, registry: &Registry) -> Repository {
        registry.repository(&format!("{}/library/alpine", self.prefix))
    }
}

fn outages(image: &Content) -> Vec<Outage> {
    vec![
        Outage::new("limited", image, |hub| hub.fail(Fault::Status(429))),
        Outage::new("failing", image, |hub| hub.fail(Fault::Status(500))),
        Outage::new("unavailable", image, |hub| hub.fail(Fault::Status(503))),
        Outage::new("hanging", image, |hub| hub.fail(Fault::Hangs)),
        Outage::new("disconnecting", image, |hub| hub.fail(Fault::Disconnects)),
        Outage::new("captive", image, |hub| hub.fail(Fault::Html)),
        Outage::new("refusing", image, |hub| {
            hub.set_password("a new password");
            hub.revoke_tokens();
        }),
    ]
}

/// Pulls the image from all mirrors at the same time, each within the limit.
#[track_caller]
fn assert_all_serve(outages: &[Outage], registry: &Registry, image: &Content) {
    std::thread::scope(|scope| {
        for outage in outages {
            scope.spawn(move || {
                let repository = outage.repository(registry);
                let begun = Instant::now();
                repository.manifest("3").expect_status(200);
                let took = begun.elapsed();
                assert!(took < CACHED_WITHIN, "{}: {took:?}", outage.prefix);
                repository.assert_serves("3", image);
            });
        }
    });
}

#[test]
fn a_cached_image_is_served_within_five_seconds_of_any_failure() {
    let image = Image::new(110).build();
    let outages = outages(&image);
    let urls: Vec<String> = outages.iter().map(|outage| outage.upstream.url()).collect();
    let settings = "freshness: 0s\nusername: ann\npassword: upstream-secret";
    let entries: Vec<_> = outages
        .iter()
        .zip(&urls)
        .map(|(outage, url)| (outage.prefix, url.as_str(), settings))
        .collect();
    let mut registry = registry(&mirrors(&entries));
    assert_all_serve(&outages, &registry, &image);
    for outage in &outages {
        (outage.begin)(&outage.upstream);
    }
    assert_all_serve(&outages, &registry, &image);
    // A start does not need the upstreams.
    registry.restart();
    assert_all_serve(&outages, &registry, &image);
}

#[test]
fn a_registry_starts_before_its_upstream() {
    let image = Image::new(111).build();
    let addr = ([127, 0, 0, 1], roadstead_tests::free_port()).into();
    let registry = registry(&proxy(&format!("http://{addr}"), ""));
    registry.client().get("/v2/").expect_status(200);
    let repository = registry.repository("library/alpine");
    let refused = repository.manifest("3").expect_status(503);
    refused.expect_header("retry-after");
    let hub = MockUpstream::at(addr);
    hub.push("library/alpine", "3", &image);
    wait_until(
        "the mirror asks its upstream again",
        RECOVERS_WITHIN,
        || repository.manifest("3").status == 200,
    );
    repository.assert_serves("3", &image);
}

/// containerd goes on with the next host after any error, and repeats a request five times after a 429.
#[test]
fn uncached_content_gets_the_upstreams_error() {
    let image = Image::new(112).build();
    let hub = hub(&image);
    hub.limit_pulls(0);
    let options = mirrors(&[("docker.io", &hub.url(), "")]);
    let registry = Registry::roadstead(Options::default().yaml(&options));
    let limited = registry
        .repository("docker.io/library/alpine")
        .manifest("3");
    let limited = limited.expect_status(429);
    assert_eq!(limited.codes(), ["TOOMANYREQUESTS"]);
    limited.expect_header("retry-after");
    let client = registry.client();
    let named = client.get("/v2/library/alpine/manifests/3?ns=docker.io");
    named.expect_status(503);
    let missing = client.get("/v2/docker.io/library/none/manifests/3");
    missing.expect_status(404);
}

/// Docker Hub refuses pulls of manifests, and still answers which image a tag has.
#[test]
fn the_pull_limit_of_docker_hub_spares_cached_images() {
    let (image, moved) = (Image::new(113).build(), Image::new(114).build());
    let hub = hub(&image);
    hub.limit_pulls(1);
    let registry = registry(&proxy(&hub.url(), ""));
    let repository = registry.repository("library/alpine");
    repository.assert_serves("3", &image);
    hub.push("library/alpine", "3", &moved);
    repository.assert_serves("3", &image);
}
