//! A platform's attestation belongs to its image, since Docker 29 fails without it. The clients' requests are replayed.

use roadstead_oci::Digest;
use roadstead_tests::mock_upstream::Quirk;
use roadstead_tests::registry::command;
use roadstead_tests::{
    Content, Fault, Image, MockUpstream, Options, Registry, Repository, UpstreamRequest, scratch,
    wait_until,
};
use serde_json::Value;

use super::operators::mirror;
use super::tags::{wait_for_answers, wait_until_cached};
use super::{RECOVERS_WITHIN, hub, mirrors, registry};

const REPOSITORY: &str = "docker.io/library/alpine";
const IMAGE: &str = "docker.io/library/alpine:3";
const SIGSTORE_BUNDLE: &str = "application/vnd.dev.sigstore.bundle.v0.3+json";

/// So few pulls that the mirror leaves them to clients.
const FEW: u32 = 10;

/// An index over two platforms. The first has an attestation.
struct Release {
    index: Content,
    amd64: Content,
    arm64: Content,
    attestation: Content,
}

impl Release {
    fn new(seed: u64) -> Self {
        let amd64 = Image::new(seed).build();
        let arm64 = Image::new(seed + 1).architecture("arm64").build();
        let attestation = Image::new(seed + 2).layer_size(1000).build();
        Self {
            index: Content::attested_index(&[amd64.clone(), arm64.clone()], &attestation),
            amd64,
            arm64,
            attestation,
        }
    }

    /// Pulls as podman and containerd do, and waits until the mirror has done its part.
    fn pull_without_attestation(&self, registry: &Registry) {
        let repository = registry.repository(REPOSITORY);
        assert!(repository.manifest("3").body == self.index.root().bytes);
        repository.assert_serves(self.amd64.root().digest.as_str(), &self.amd64);

        wait_for_blobs(registry, &self.amd64);
        wait_for_answers(registry.root(), REPOSITORY, self.amd64.root());
    }

    /// Replays `daemon/containerd/image_pull.go` of moby, and checks that it gets this release.
    fn assert_docker_pulls(&self, registry: &Registry) {
        let repository = registry.repository(REPOSITORY);
        let resolved = repository.client().head(&repository.path("manifests/3"));
        let index = self.index.root().digest.as_str();
        assert_eq!(resolved.header("docker-content-digest"), Some(index));
        repository.manifest(index).expect_status(200);

        for part in [&self.amd64, &self.attestation] {
            fetch(&repository, &part.root().digest);
        }
        for referrer in repository.referrers(&self.attestation.root().digest) {
            if referrer["artifactType"] == SIGSTORE_BUNDLE {
                fetch(&repository, &digest_of(&referrer));
            }
        }
    }
}

fn digest_of(descriptor: &Value) -> Digest {
    let digest = descriptor["digest"].as_str().expect("a text");
    digest.parse().expect("a digest")
}

/// Gets a manifest with its blobs.
fn fetch(repository: &Repository, digest: &Digest) {
    let manifest = repository
        .manifest(digest.as_str())
        .expect_status(200)
        .json();
    let layers = manifest["layers"].as_array().expect("layers");
    for blob in layers.iter().chain([&manifest["config"]]) {
        repository.blob(&digest_of(blob)).expect_status(200);
    }
}

fn wait_for_blobs(registry: &Registry, image: &Content) {
    for blob in image.blobs() {
        wait_until_cached(registry.root(), REPOSITORY, blob);
    }
}

fn start(release: &Release, pulls: u32, settings: &str) -> (MockUpstream, Registry) {
    let hub = hub(&release.index);
    hub.limit_pulls(pulls);
    let settings = format!("freshness: 0s\n{settings}");
    let registry = registry(&mirrors(&[("docker.io", &hub.url(), &settings)]));
    (hub, registry)
}

#[test]
fn docker_pulls_in_an_outage_what_podman_has_cached() {
    let release = Release::new(10);
    let signature = Image::new(19).layers(1).artifact_type(SIGSTORE_BUNDLE);
    let signature = signature.subject(release.attestation.root()).build();
    let (hub, registry) = start(&release, 76, "");
    hub.push(
        "library/alpine",
        signature.root().digest.as_str(),
        &signature,
    );

    release.pull_without_attestation(&registry);
    wait_for_blobs(&registry, &signature);
    assert_eq!(hub.count(UpstreamRequest::ManifestGet), 4);

    for status in [503, 429] {
        hub.heal();
        hub.fail(Fault::Status(status));
        release.assert_docker_pulls(&registry);
    }
}

/// GHCR has no API for referrers.
#[test]
fn the_signature_of_an_attestation_is_also_found_under_its_tag() {
    let release = Release::new(90);
    let signature = Image::new(99).layers(1).artifact_type(SIGSTORE_BUNDLE);
    let signature = signature.subject(release.attestation.root()).build();
    let list = Content::referrers(&signature);
    let (hub, registry) = start(&release, 76, "");
    hub.behave(Quirk::RefusesReferrersWith(404));
    let tag = format!("sha256-{}", release.attestation.root().digest.hex());
    hub.push("library/alpine", &tag, &list);

    release.pull_without_attestation(&registry);
    wait_for_blobs(&registry, &signature);
    hub.fail(Fault::Status(503));
    release.assert_docker_pulls(&registry);
}

#[test]
fn the_last_pulls_are_left_to_clients_and_a_later_pull_brings_the_attestation() {
    let release = Release::new(20);
    let (hub, registry) = start(&release, FEW, "");
    release.pull_without_attestation(&registry);
    assert_eq!(hub.count(UpstreamRequest::ManifestGet), 2);

    hub.limit_pulls(100);
    wait_until("a pull brings the attestation", RECOVERS_WITHIN, || {
        release.pull_without_attestation(&registry);
        hub.downloads(release.attestation.config()) > 0
    });
}

#[test]
fn a_pin_brings_the_attestation_even_if_few_pulls_are_left() {
    let release = Release::new(30);
    let (hub, registry) = start(&release, FEW, "");
    release.pull_without_attestation(&registry);
    mirror(&registry.config(), &["pin", IMAGE]).ok();

    hub.fail(Fault::Status(503));
    release.assert_docker_pulls(&registry);
}

#[test]
fn an_outage_serves_the_former_image_if_the_new_one_lacks_its_attestation() {
    let [former, moved] = [40, 50].map(Release::new);
    let (hub, registry) = start(&former, FEW, "");
    mirror(
        &registry.config(),
        &["prefetch", "--platform", "linux/amd64", IMAGE],
    )
    .ok();
    hub.push("library/alpine", "3", &moved.index);
    moved.pull_without_attestation(&registry);

    hub.fail(Fault::Status(503));
    former.assert_docker_pulls(&registry);
}

#[test]
fn a_delay_holds_no_deleted_image_that_lacks_its_attestation() {
    let [former, moved] = [60, 70].map(Release::new);
    let (hub, registry) = start(&former, FEW, "delay: 72h");
    former.pull_without_attestation(&registry);

    hub.remove("library/alpine");
    hub.push("library/alpine", "3", &moved.index);
    moved.assert_docker_pulls(&registry);
}

#[test]
fn an_export_has_only_whole_platforms() {
    let release = Release::new(80);
    let (_hub, source) = start(&release, FEW, "");
    release.pull_without_attestation(&source);
    let only_read = release.arm64.root().digest.as_str();
    source
        .repository(REPOSITORY)
        .manifest(only_read)
        .expect_status(200);

    let layout = scratch();
    let export = || {
        let run = command().arg("export").arg(layout.path());
        let run = run.args(["--repositories", REPOSITORY, "--partial", "--overwrite"]);
        run.arg("--config").arg(source.config())
    };
    let refused = export().fails();
    assert!(
        refused.stderr.contains("attestation"),
        "{}",
        refused.printed()
    );

    mirror(
        &source.config(),
        &["prefetch", "--platform", "linux/amd64", IMAGE],
    )
    .ok();
    export().ok();
    let keeps_digests = "validation: {manifests: {indexes: {platforms: none}}}";
    let target = Registry::roadstead(Options::default().yaml(keeps_digests));
    let import = command().arg("import").arg(layout.path());
    import.arg("--config").arg(target.config()).ok();
    release.assert_docker_pulls(&target);
}

#[test]
fn a_later_pull_brings_the_referrers_that_the_upstream_failed_to_list() {
    let release = Release::new(10);
    let (hub, registry) = start(&release, 76, "");
    let repository = registry.repository(REPOSITORY);
    let pull = || {
        repository.manifest("3").expect_status(200);
        repository.assert_serves(release.amd64.root().digest.as_str(), &release.amd64);
    };

    hub.fail_for(UpstreamRequest::Referrers, Fault::Status(503));
    pull();
    wait_for_blobs(&registry, &release.attestation);
    wait_until("the search has failed", RECOVERS_WITHIN, || {
        registry.log().contains("cache the rest")
    });

    hub.heal();
    hub.forget_requests();
    wait_until("the search is repeated", RECOVERS_WITHIN, || {
        pull();
        hub.count(UpstreamRequest::Referrers) > 0
    });
    wait_for_answers(registry.root(), REPOSITORY, release.attestation.root());
    hub.fail(Fault::Status(503));
    release.assert_docker_pulls(&registry);
}
