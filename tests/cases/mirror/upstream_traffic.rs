//! Requests and bytes at the upstream, beside those of the CNCF registry, and under a rate limit.
//!
//! `ROADSTEAD_REFERENCE_BIN` names another release of the CNCF registry than Debian's.

use roadstead_tests::mock_upstream::Quirk;
use roadstead_tests::{
    Content, Document, Image, Kind, MockUpstream, Options, Registry, Repository, UpstreamRequest,
};

use super::tags::{wait_for_answers, wait_until_cached};
use super::{proxy, registry};

const APP: &str = "library/app";
const TAGS: usize = 5;

/// An unsigned index over two platforms. The first has an attestation, as BuildKit adds it.
struct Release {
    tag: String,
    index: Content,
    platform: Content,
    attestation: Content,
}

impl Release {
    fn new(number: u64) -> Self {
        let platform = Image::new(10 * number).build();
        let other_platform = Image::new(10 * number + 1).architecture("arm64").build();
        let attestation = Image::new(10 * number + 2)
            .layers(1)
            .layer_size(1000)
            .build();
        Self {
            tag: format!("v{number}"),
            index: Content::attested_index(&[platform.clone(), other_platform], &attestation),
            platform,
            attestation,
        }
    }

    /// Reads the index, the platform's manifest and these blobs.
    fn read(&self, cache: &Registry, blobs: &[Document]) {
        let repository = cache.repository(APP);
        for reference in [self.tag.as_str(), self.platform.root().digest.as_str()] {
            repository.manifest(reference).expect_status(200);
        }
        for blob in blobs {
            assert!(repository.blob(&blob.digest).expect_status(200).body == blob.bytes);
        }
        for blob in blobs {
            wait_until_cached(cache.root(), APP, blob);
        }
    }

    /// As podman. Returns when the cache has no more work in the background.
    fn pull(&self, cache: &Registry) {
        self.read(cache, self.platform.blobs());
        if cache.kind() == Kind::Roadstead {
            for blob in self.attestation.blobs() {
                wait_until_cached(cache.root(), APP, blob);
            }
            for part in [&self.index, &self.platform, &self.attestation] {
                wait_for_answers(cache.root(), APP, part.root());
            }
        }
    }
}

/// An upstream that sends no header about a limit.
fn publish() -> (MockUpstream, Vec<Release>) {
    let hub = MockUpstream::start();
    let releases: Vec<_> = (1..).take(TAGS).map(Release::new).collect();
    for release in &releases {
        hub.push(APP, &release.tag, &release.index);
    }
    (hub, releases)
}

fn cache(kind: Kind, upstream: &str) -> Registry {
    let mut options = Options::default().yaml(&proxy(upstream, ""));
    if kind == Kind::Reference
        && let Some(program) = std::env::var_os("ROADSTEAD_REFERENCE_BIN")
    {
        options = options.program(program);
    }
    Registry::start(kind, options)
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
struct Traffic {
    /// Docker Hub counts these as pulls.
    manifest_gets: usize,
    manifest_heads: usize,
    blob_requests: usize,
    lists: usize,
    /// Of manifests and blobs.
    bytes: usize,
}

fn bytes_of<'a>(documents: impl IntoIterator<Item = &'a Document>) -> usize {
    let sizes = documents.into_iter().map(|document| document.bytes.len());
    sizes.sum()
}

/// Runs a client at an empty cache of each kind, and prints the traffic. Returns Roadstead's, the CNCF registry's, and the content.
fn measure(name: &str, client: impl Fn(&Registry, &[Release])) -> ([Traffic; 2], Vec<Release>) {
    let (hub, releases) = publish();
    let measured = [Kind::Roadstead, Kind::Reference].map(|kind| {
        hub.forget_requests();
        let mut cache = cache(kind, &hub.url());
        client(&cache, &releases);
        cache.stop();

        let traffic = Traffic {
            manifest_gets: hub.count(UpstreamRequest::ManifestGet),
            manifest_heads: hub.count(UpstreamRequest::ManifestHead),
            blob_requests: hub.count(UpstreamRequest::BlobGet)
                + hub.count(UpstreamRequest::BlobHead),
            lists: hub.count(UpstreamRequest::Tags) + hub.count(UpstreamRequest::Referrers),
            bytes: hub.sent_bytes(),
        };
        println!("{name}, {kind:?}: {traffic:?}");
        traffic
    });
    (measured, releases)
}

#[test]
fn a_pull_costs_its_platform_and_the_attestation() {
    let ([own, cncf], releases) = measure("pull", |cache, releases| releases[0].pull(cache));

    let Release {
        index,
        platform,
        attestation,
        ..
    } = &releases[0];
    let parts = platform.documents().chain(attestation.documents());
    let expected = Traffic {
        manifest_gets: 3,
        manifest_heads: 1,
        blob_requests: platform.blobs().len() + attestation.blobs().len(),
        // The tags, and the referrers of each manifest.
        lists: 4,
        bytes: bytes_of(parts.chain([index.root()])),
    };
    assert_eq!(own, expected);
    assert_eq!(own.manifest_gets, cncf.manifest_gets + 1);
}

fn check_digest(repository: &Repository, tag: &str) {
    let path = repository.path(&format!("manifests/{tag}"));
    let head = repository.client().call("HEAD", &path);
    let head = head.header("accept", "application/vnd.oci.image.index.v1+json");
    head.send().expect_status(200);
}

#[test]
fn an_update_checker_costs_one_index_for_each_tag() {
    let ([own, cncf], releases) = measure("update checker", |cache, _releases| {
        let repository = cache.repository(APP);
        for tag in repository.tags() {
            check_digest(&repository, &tag);
        }
    });

    let expected = Traffic {
        manifest_gets: TAGS,
        manifest_heads: TAGS,
        blob_requests: 0,
        lists: 1,
        bytes: bytes_of(releases.iter().map(|release| release.index.root())),
    };
    assert_eq!(own, expected);
    assert!(own.manifest_gets <= cncf.manifest_gets && own.bytes <= cncf.bytes);
}

#[test]
fn a_scanner_of_configurations_costs_no_layer() {
    let ([own, cncf], releases) = measure("scanner", |cache, releases| {
        for release in releases {
            release.read(cache, std::slice::from_ref(release.platform.config()));
        }
    });

    let read = releases.iter().flat_map(
        |Release {
             index, platform, ..
         }| { [index.root(), platform.root(), platform.config()] },
    );
    let expected = Traffic {
        manifest_gets: 2 * TAGS,
        manifest_heads: TAGS,
        blob_requests: TAGS,
        lists: 0,
        bytes: bytes_of(read),
    };
    assert_eq!(own, expected);
    assert!(own.manifest_gets <= cncf.manifest_gets && own.bytes <= cncf.bytes);
}

/// Both caches answer `HEAD` for a tag with a `GET` of their own, and pass no header about a limit on.
#[test]
fn another_cache_in_between_costs_no_further_pulls() {
    for kind in [Kind::Roadstead, Kind::Reference] {
        let (hub, releases) = publish();
        let release = &releases[0];
        let signature = format!("sha256-{}.sig", release.index.root().digest.hex());
        hub.push(APP, &signature, &Image::new(1).build());
        hub.limit_pulls(100);

        let between = cache(kind, &hub.url());
        release.pull(&cache(Kind::Roadstead, &between.url()));
        assert_eq!(
            hub.count(UpstreamRequest::ManifestGet),
            3,
            "{kind:?}: {:?}",
            hub.requests()
        );
    }
}

#[test]
fn a_pull_succeeds_after_the_mirror_has_used_up_the_allowance() {
    let (hub, releases) = publish();
    hub.limit_rate(&[UpstreamRequest::ManifestGet], 3);
    let mirror = cache(Kind::Roadstead, &hub.url());

    releases[0].pull(&mirror);
    releases[1].read(&mirror, &[]);
}

#[test]
fn an_image_becomes_whole_at_one_request_a_second() {
    let (hub, releases) = publish();
    let limited = [UpstreamRequest::ManifestHead, UpstreamRequest::ManifestGet];
    hub.limit_rate(&limited, 1);
    releases[0].pull(&cache(Kind::Roadstead, &hub.url()));
}

#[test]
fn a_completion_goes_on_after_a_rate_limit() {
    let (hub, releases) = publish();
    hub.limit_rate(&[UpstreamRequest::BlobGet], 1);
    let mirror = cache(Kind::Roadstead, &hub.url());

    let release = &releases[0];
    release.read(&mirror, &release.platform.blobs()[1..2]);
    for blob in [&release.attestation, &release.platform]
        .into_iter()
        .flat_map(Content::blobs)
    {
        wait_until_cached(mirror.root(), APP, blob);
    }
}

#[test]
fn a_long_list_of_tags_completes_under_a_rate_limit() {
    let (hub, releases) = publish();
    let further: Vec<String> = (0..50).map(|number| format!("build-{number}")).collect();
    hub.tag_again(APP, &releases[0].tag, &further);
    hub.behave(Quirk::LimitsTagPages(10));
    hub.limit_rate(&[UpstreamRequest::Tags], 4);

    let mirror = registry(&proxy(&hub.url(), ""));
    assert_eq!(mirror.repository(APP).tags().len(), TAGS + further.len());
}

/// Docker 29 fails without a list of referrers, and GHCR has no API for them.
#[test]
fn with_many_tags_only_the_tag_of_referrers_is_probed() {
    let (hub, releases) = publish();
    hub.behave(Quirk::LimitsTagPages(2));
    hub.behave(Quirk::RefusesReferrersWith(404));

    releases[0].pull(&cache(Kind::Roadstead, &hub.url()));
    let kinds = [
        UpstreamRequest::Tags,
        UpstreamRequest::ManifestHead,
        UpstreamRequest::ManifestGet,
    ];
    assert_eq!(
        kinds.map(|kind| hub.count(kind)),
        [1, 4, 3],
        "{:?}",
        hub.requests()
    );
}
