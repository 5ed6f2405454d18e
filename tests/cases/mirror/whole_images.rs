//! An image that one machine has pulled can be pulled by any machine while the upstream is down.

use std::path::Path;

use roadstead_tests::{
    Content, Document, Fault, Image, MockUpstream, Repository, UpstreamRequest, wait_until,
};

use super::operators::mirror;
use super::tags::{wait_for_answers, wait_until_cached};
use super::{RECOVERS_WITHIN, hub, mirrors, registry};
use crate::cluster::nodes::Cluster;

const REPOSITORY: &str = "docker.io/library/alpine";
const IMAGE: &str = "docker.io/library/alpine:3";

/// An index over two platforms. The first has an attestation with a referrer, and the index has a signature.
struct Release {
    hub: MockUpstream,
    index: Content,
    platform: Content,
    other_platform: Content,
    attestation: Content,
    referrer: Content,
    signature: Content,
}

fn signature_tag(subject: &Document) -> String {
    format!("sha256-{}.sig", subject.digest.hex())
}

fn assert_whole(repository: &Repository, content: &Content) {
    repository.assert_serves(content.root().digest.as_str(), content);
}

impl Release {
    fn publish() -> Self {
        let platform = Image::new(1).layers(3).architecture("amd64").build();
        let other_platform = Image::new(2).architecture("arm64").build();
        let [attestation, signature] = [3, 4].map(|seed| Image::new(seed).build());
        let referrer = Image::new(5).subject(attestation.root()).build();
        let index =
            Content::attested_index(&[platform.clone(), other_platform.clone()], &attestation);

        let hub = hub(&index);
        hub.push("library/alpine", referrer.root().digest.as_str(), &referrer);
        hub.push("library/alpine", &signature_tag(index.root()), &signature);
        Self {
            hub,
            index,
            platform,
            other_platform,
            attestation,
            referrer,
            signature,
        }
    }

    fn settings(&self, more: &str) -> String {
        mirrors(&[("docker.io", &self.hub.url(), more)])
    }

    fn pull_manifests(&self, repository: &Repository) {
        for reference in ["3", self.platform.root().digest.as_str()] {
            repository.manifest(reference).expect_status(200);
        }
    }

    /// As a machine that has the other layers.
    fn pull_top_layer(&self, repository: &Repository) {
        let top = self.platform.blobs().last().expect("a layer");
        repository.blob(&top.digest).expect_status(200);
    }

    fn wait_until_whole(&self, root: &Path) {
        for part in [&self.platform, &self.attestation] {
            for blob in part.blobs() {
                wait_until_cached(root, REPOSITORY, blob);
            }
            wait_for_answers(root, REPOSITORY, part.root());
        }
    }

    /// Only an operator's command fetches the attachments.
    fn assert_served_with_attachments_in_outage(&self, repository: &Repository) {
        self.assert_served_in_outage(repository);
        assert_whole(repository, &self.referrer);
        repository.assert_serves(&signature_tag(self.index.root()), &self.signature);
    }

    fn assert_served_in_outage(&self, repository: &Repository) {
        self.hub.fail(Fault::Status(503));
        for part in [&self.platform, &self.attestation] {
            assert_whole(repository, part);
        }

        assert_eq!(
            repository.referrers(&self.attestation.root().digest).len(),
            1
        );
        assert_eq!(repository.referrers(&self.platform.root().digest).len(), 0);
        repository
            .manifest(&signature_tag(self.platform.root()))
            .expect_status(404);

        // The mirror has never asked about this platform, and invents no answer.
        let other = self.other_platform.root();
        repository
            .manifest(other.digest.as_str())
            .expect_status(503);
        repository
            .manifest(&signature_tag(other))
            .expect_status(503);
    }
}

#[test]
fn one_pulled_layer_caches_its_platform_and_the_answers_about_attachments() {
    let release = Release::publish();
    let mut registry = registry(&release.settings(""));
    release.pull_manifests(&registry.repository(REPOSITORY));
    release.pull_top_layer(&registry.repository(REPOSITORY));
    release.wait_until_whole(registry.root());
    assert_eq!(release.hub.count(UpstreamRequest::ManifestGet), 3);

    registry.stop();
    registry.restart();
    release.hub.forget_requests();
    assert_whole(&registry.repository(REPOSITORY), &release.platform);
    assert!(
        release.hub.requests().is_empty(),
        "{:?}",
        release.hub.requests()
    );
    release.assert_served_in_outage(&registry.repository(REPOSITORY));
}

#[test]
fn a_pull_that_is_spread_over_nodes_caches_the_image_for_all() {
    let release = Release::publish();
    let mut cluster = Cluster::start(0);
    for _ in 0..2 {
        cluster.add_with(
            &format!("http:\n  addr: 127.0.0.1:0\n{}", release.settings("")),
            None,
        );
    }

    release.pull_manifests(&cluster.node(0).repository(REPOSITORY));
    release.pull_top_layer(&cluster.node(1).repository(REPOSITORY));
    release.wait_until_whole(&cluster.root());
    release.assert_served_in_outage(&cluster.node(0).repository(REPOSITORY));
}

#[test]
fn a_plain_pull_uses_one_further_pull_of_a_limit_for_the_attestation() {
    let release = Release::publish();
    release.hub.limit_pulls(100);
    let registry = registry(&release.settings(""));
    let repository = registry.repository(REPOSITORY);
    release.pull_manifests(&repository);
    release.pull_top_layer(&repository);
    wait_for_answers(registry.root(), REPOSITORY, release.platform.root());
    for blob in release.platform.blobs() {
        wait_until_cached(registry.root(), REPOSITORY, blob);
    }
    assert_eq!(release.hub.count(UpstreamRequest::ManifestGet), 3);

    release.hub.fail(Fault::Status(503));
    assert_whole(&repository, &release.platform);
    repository
        .manifest(&signature_tag(release.platform.root()))
        .expect_status(404);
    repository
        .manifest(&signature_tag(release.index.root()))
        .expect_status(503);
}

#[test]
fn a_process_that_has_fetched_no_manifest_leaves_the_last_pulls_to_clients() {
    let release = Release::publish();
    release.hub.limit_pulls(10);
    let mut registry = registry(&release.settings(""));
    release.pull_manifests(&registry.repository(REPOSITORY));
    registry.stop();
    registry.restart();

    release.pull_top_layer(&registry.repository(REPOSITORY));
    wait_for_answers(registry.root(), REPOSITORY, release.platform.root());
    assert_eq!(release.hub.count(UpstreamRequest::ManifestGet), 2);
}

#[test]
fn a_prefetch_brings_the_attachments_despite_a_limit() {
    let release = Release::publish();
    release.hub.limit_pulls(100);
    let registry = registry(&release.settings(""));

    mirror(
        &registry.config(),
        &["prefetch", "--platform", "linux/amd64", IMAGE],
    )
    .ok();
    release.assert_served_with_attachments_in_outage(&registry.repository(REPOSITORY));
}

#[test]
fn a_pin_completes_the_image_and_keeps_its_attachments() {
    let release = Release::publish();
    let unpinned = Image::new(9).build();
    release.hub.push("library/alpine", "old", &unpinned);
    let mut registry = registry(&release.settings("ttl: 1h"));
    release.pull_manifests(&registry.repository(REPOSITORY));
    mirror(&registry.config(), &["pin", IMAGE]).ok();
    registry
        .repository(REPOSITORY)
        .assert_serves("old", &unpinned);
    wait_until_cached(registry.root(), REPOSITORY, unpinned.config());

    registry.stop();
    let text = std::fs::read_to_string(registry.config()).expect("a configuration");
    std::fs::write(registry.config(), text.replace("ttl: 1h", "ttl: 1s")).expect("a file");
    registry.restart();
    wait_until("the later image is evicted", RECOVERS_WITHIN, || {
        !crate::retention::runs::has_any(registry.root(), unpinned.manifests())
    });
    release.assert_served_with_attachments_in_outage(&registry.repository(REPOSITORY));
}

#[test]
fn a_clients_answer_stays_fresh_and_a_signature_after_the_pull_is_found() {
    let [image, signature] = [1, 2].map(|seed| Image::new(seed).build());
    let hub = hub(&image);
    let registry = registry(&mirrors(&[("docker.io", &hub.url(), "freshness: 1h")]));
    let repository = registry.repository(REPOSITORY);
    repository.assert_serves("3", &image);
    wait_for_answers(registry.root(), REPOSITORY, image.root());

    hub.push("library/alpine", &signature_tag(image.root()), &signature);
    repository
        .manifest(&signature_tag(image.root()))
        .expect_status(200);

    hub.forget_requests();
    for _ in 0..3 {
        assert_eq!(repository.referrers(&image.root().digest).len(), 0);
    }
    assert_eq!(hub.count(UpstreamRequest::Referrers), 1);
}

#[test]
fn the_list_has_a_cached_tag_that_the_upstream_has_withdrawn() {
    let image = Image::new(1).build();
    let hub = hub(&image);
    let registry = registry(&mirrors(&[("docker.io", &hub.url(), "")]));
    let repository = registry.repository(REPOSITORY);
    repository.manifest("3").expect_status(200);

    hub.remove("library/alpine");
    for tag in ["2", "4"] {
        hub.push("library/alpine", tag, &image);
    }
    assert_eq!(repository.tags(), ["2", "3", "4"]);
}

#[test]
fn a_new_signature_that_cannot_be_downloaded_is_not_reported_as_absent() {
    let [image, signature] = [1, 2].map(|seed| Image::new(seed).build());
    let hub = hub(&image);
    hub.limit_pulls(1);
    let registry = registry(&mirrors(&[("docker.io", &hub.url(), "")]));
    let repository = registry.repository(REPOSITORY);
    repository.assert_serves("3", &image);
    wait_for_answers(registry.root(), REPOSITORY, image.root());

    hub.push("library/alpine", &signature_tag(image.root()), &signature);
    repository
        .manifest(&signature_tag(image.root()))
        .expect_status(429);
}
