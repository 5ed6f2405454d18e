//! A tag that has moved upstream stays available in an outage.

use roadstead_tests::{
    Content, Family, Fault, Image, MockUpstream, Registry, UpstreamRequest, wait_until,
};

use super::operators::mirror;
use super::tags::wait_until_cached;
use super::{RECOVERS_WITHIN, hub, mirrors, platforms, registry};
use crate::retention::runs::has_any;

const REPOSITORY: &str = "docker.io/library/alpine";

/// Pulls an image, and waits until the mirror has stored it.
fn pull(registry: &Registry, reference: &str, image: &Content) {
    registry
        .repository(REPOSITORY)
        .assert_serves(reference, image);
    wait_until_whole(registry, image);
}

fn wait_until_whole(registry: &Registry, image: &Content) {
    for blob in image.blobs() {
        wait_until_cached(registry.root(), REPOSITORY, blob);
    }
}

fn assert_tag_has(registry: &Registry, image: &Content) {
    let answer = registry.repository(REPOSITORY).manifest("3");
    assert!(answer.expect_status(200).body == image.root().bytes);
}

fn assert_outage_serves(hub: &MockUpstream, registry: &Registry, image: &Content) {
    hub.fail(Fault::Status(503));
    wait_until("the tag has the image", RECOVERS_WITHIN, || {
        registry.repository(REPOSITORY).manifest("3").body == image.root().bytes
    });
}

/// An index over two platforms without a common layer.
struct Version {
    index: Content,
    amd64: Content,
    arm64: Content,
}

impl Version {
    fn new(seed: u64) -> Self {
        let amd64 = Image::new(seed).architecture("amd64").build();
        let arm64 = Image::new(seed + 1).architecture("arm64").build();
        Self {
            index: Content::index(Family::Oci, &[amd64.clone(), arm64.clone()]),
            amd64,
            arm64,
        }
    }

    /// As a machine of this platform.
    fn pull(&self, registry: &Registry, platform: &Content) {
        assert_tag_has(registry, &self.index);
        pull(registry, platform.root().digest.as_str(), platform);
    }
}

#[test]
fn a_pin_keeps_the_former_image_after_a_look_up_has_moved_the_tag() {
    let [former, moved] = [1, 2].map(platforms);
    let unpinned = Image::new(9).build();
    let hub = hub(&former);
    hub.push("library/alpine", "old", &unpinned);
    let settings = mirrors(&[("docker.io", &hub.url(), "freshness: 0s\nttl: 1h")]);
    let mut registry = registry(&settings);
    pull(&registry, "3", &former);
    mirror(&registry.config(), &["pin", "docker.io/library/alpine:3"]).ok();
    hub.push("library/alpine", "3", &moved);
    assert_tag_has(&registry, &moved);
    pull(&registry, "old", &unpinned);

    registry.stop();
    let text = std::fs::read_to_string(registry.config()).expect("a configuration");
    std::fs::write(registry.config(), text.replace("ttl: 1h", "ttl: 1s")).expect("a file");
    registry.restart();
    wait_until("the later image is evicted", RECOVERS_WITHIN, || {
        !has_any(registry.root(), unpinned.manifests())
    });

    assert_outage_serves(&hub, &registry, &former);
    registry.repository(REPOSITORY).assert_serves("3", &former);
}

#[test]
fn a_pull_of_a_moved_tag_caches_the_platforms_of_its_former_image() {
    let [former, moved] = [1, 3].map(Version::new);
    let hub = hub(&former.index);
    let registry = registry(&mirrors(&[("docker.io", &hub.url(), "freshness: 0s")]));
    former.pull(&registry, &former.amd64);
    hub.push("library/alpine", "3", &moved.index);
    moved.pull(&registry, &moved.arm64);
    wait_until_whole(&registry, &moved.amd64);

    assert_outage_serves(&hub, &registry, &moved.index);
    moved.pull(&registry, &moved.amd64);
}

#[test]
fn an_outage_moves_no_tag_back_to_an_image_with_more_platforms() {
    let [former, moved] = [1, 3].map(Version::new);
    let hub = hub(&former.index);
    hub.limit_pulls(100);
    let registry = registry(&mirrors(&[("docker.io", &hub.url(), "freshness: 0s")]));
    pull(&registry, "3", &former.index);
    hub.push("library/alpine", "3", &moved.index);
    moved.pull(&registry, &moved.arm64);
    assert_eq!(hub.count(UpstreamRequest::ManifestGet), 5);

    hub.fail(Fault::Status(503));
    moved.pull(&registry, &moved.arm64);
}

#[test]
fn a_failing_search_for_attachments_costs_a_moved_tag_no_platform() {
    let [former, moved] = [10, 20].map(|seed| {
        [(0, "amd64"), (1, "arm64"), (2, "s390x")].map(|(offset, architecture)| {
            Image::new(seed + offset).architecture(architecture).build()
        })
    });
    let former_index = Content::index(Family::Oci, &former);
    let moved_index = Content::index(Family::Oci, &moved);

    let hub = hub(&former_index);
    hub.fail_for(UpstreamRequest::Referrers, Fault::Status(503));
    let registry = registry(&mirrors(&[("docker.io", &hub.url(), "freshness: 0s")]));
    assert_tag_has(&registry, &former_index);
    for platform in &former {
        pull(&registry, platform.root().digest.as_str(), platform);
    }

    hub.push("library/alpine", "3", &moved_index);
    assert_tag_has(&registry, &moved_index);

    // A single layer starts a single completion.
    let repository = registry.repository(REPOSITORY);
    let pulled = &moved[0];
    let layer = &pulled.blobs()[1];
    repository
        .manifest(pulled.root().digest.as_str())
        .expect_status(200);
    repository.blob(&layer.digest).expect_status(200);
    for platform in &moved {
        wait_until_whole(&registry, platform);
    }
}
