//! The directory of a CNCF registry with `proxy` is taken over, and given back.

use std::time::Duration;

use roadstead_tests::seaweed::NO_PURGE;
use roadstead_tests::{
    Content, Fault, Image, Kind, MockUpstream, Options, Registry, UpstreamRequest,
};
use roadstead_tests::{Repository, Run, Seaweed, scratch, wait_until};

use super::{RECOVERS_WITHIN, hub, platforms, proxy};

/// The CNCF registry stores layers after it has sent them, and its schedule every five seconds.
const STORES_WITHIN: Duration = Duration::from_secs(30);

const ALPINE: &str = "library/alpine";

/// Both registries keep serving, although the upstream has no content any more.
fn fail(hub: &MockUpstream) {
    for kind in [
        UpstreamRequest::ManifestHead,
        UpstreamRequest::ManifestGet,
        UpstreamRequest::BlobHead,
        UpstreamRequest::BlobGet,
    ] {
        hub.fail_for(kind, Fault::Status(500));
    }
}

/// The index, one of its images, and that image's blobs: what a client of one platform pulls.
#[track_caller]
fn assert_one_platform_is_served(repository: &Repository, index: &Content) {
    let served = repository.manifest("3").expect_status(200);
    assert!(served.body == index.root().bytes);
    let image = &index.manifests()[0];
    let served = repository.manifest(&image.digest.to_string());
    assert!(served.expect_status(200).body == image.bytes);
    for blob in one_platform(index) {
        assert!(repository.blob(&blob.digest).expect_status(200).body == blob.bytes);
    }
}

/// The blobs of the first image: its configuration and the common layers.
fn one_platform(index: &Content) -> impl Iterator<Item = &roadstead_tests::Document> {
    let image = String::from_utf8_lossy(&index.manifests()[0].bytes);
    let blobs = index.blobs().iter();
    blobs.filter(move |blob| image.contains(blob.digest.hex()))
}

#[test]
fn the_directory_of_a_cncf_cache_is_taken_over_and_given_back() {
    let (index, image) = (platforms(200), Image::new(202).build());
    let hub = hub(&index);
    hub.push("library/busybox", "1", &image);
    let root = scratch();
    let cache = |kind| {
        let settings = proxy(&hub.url(), "ttl: 168h");
        Registry::start(kind, Options::default().root(root.path()).yaml(&settings))
    };

    let mut reference = cache(Kind::Reference);
    assert_one_platform_is_served(&reference.repository("library/alpine"), &index);
    wait_until(
        "the CNCF registry has stored everything",
        STORES_WITHIN,
        || {
            let links = root
                .path()
                .join("docker/registry/v2/repositories/library/alpine/_layers/sha256");
            let links = std::fs::read_dir(links).map_or(0, Iterator::count);
            let has_schedule = root.path().join("scheduler-state.json").is_file();
            links == one_platform(&index).count() && has_schedule
        },
    );
    reference.stop();

    fail(&hub);
    let mut registry = cache(Kind::Roadstead);
    assert_one_platform_is_served(&registry.repository("library/alpine"), &index);
    hub.heal();
    let busybox = registry.repository("library/busybox");
    wait_until(
        "the mirror asks its upstream again",
        RECOVERS_WITHIN,
        || busybox.manifest("1").status == 200,
    );
    busybox.assert_serves("1", &image);
    assert!(registry.stop().success());

    let reference = cache(Kind::Reference);
    fail(&hub);
    assert_one_platform_is_served(&reference.repository("library/alpine"), &index);
    reference
        .repository("library/busybox")
        .assert_serves("1", &image);
}

/// Pushes one tag to a CNCF registry, and lets it cache three others. `links` counts the links to layers.
fn fill_cncf_cache(hub: &MockUpstream, storage: &Options, links: impl Fn() -> usize) {
    let [pushed, whole, bare] = [210, 211, 212].map(|seed| Image::new(seed).build());
    let mut plain = Registry::start(Kind::Reference, storage.clone());
    plain.repository(ALPINE).push("pushed", &pushed);
    plain.stop();
    let index = platforms(213);
    for (tag, content) in [("3", &index), ("whole", &whole), ("bare", &bare)] {
        hub.push(ALPINE, tag, content);
    }
    let mut cache = Registry::start(
        Kind::Reference,
        storage.clone().yaml(&proxy(&hub.url(), "")),
    );
    for tag in ["3", "whole", "bare"] {
        cache.repository(ALPINE).manifest(tag).expect_status(200);
    }
    // The parts then have later file times, also with the coarse clock of a kernel.
    cache.stop();
    cache.restart();
    let repository = cache.repository(ALPINE);
    assert_one_platform_is_served(&repository, &index);
    repository.assert_serves("whole", &whole);
    wait_until("the layers are stored", STORES_WITHIN, || {
        links() == pushed.blobs().len() + whole.blobs().len() + one_platform(&index).count()
    });
    cache.stop();
}

/// Moves the tags of [`fill_cncf_cache`] at the upstream.
#[track_caller]
fn assert_only_cached_tags_follow(hub: &MockUpstream, storage: Options) {
    let registry = Registry::roadstead(storage.yaml(&proxy(&hub.url(), "freshness: 0s")));
    let (repository, moved) = (registry.repository(ALPINE), Image::new(214).build());
    for tag in ["3", "whole", "bare"] {
        hub.push(ALPINE, tag, &moved);
        repository.assert_serves(tag, &moved);
    }
    hub.push(ALPINE, "pushed", &moved);
    repository.assert_serves("pushed", &Image::new(210).build());
}

#[test]
fn tags_that_the_schedule_of_a_cncf_cache_lacks_follow_the_upstream() {
    let (root, copy, hub) = (scratch(), scratch(), MockUpstream::start());
    let storage = Options::default().root(root.path());
    let layers = root
        .path()
        .join("docker/registry/v2/repositories/library/alpine/_layers/sha256");
    fill_cncf_cache(&hub, &storage, || {
        let entries = std::fs::read_dir(&layers).unwrap().flatten();
        entries
            .filter(|it| it.path().join("link").is_file())
            .count()
    });
    std::fs::write(root.path().join("scheduler-state.json"), "{}").unwrap();

    // Without file times, the upstream tells.
    Run::new("cp")
        .arg("-r")
        .arg(root.path().join("."))
        .arg(copy.path())
        .ok();
    assert_only_cached_tags_follow(&hub, Options::default().root(copy.path()));
    // Without the former images at the upstream, the files tell.
    hub.remove(ALPINE);
    assert_only_cached_tags_follow(&hub, storage);
}

#[test]
fn tags_that_the_schedule_of_a_cncf_cache_lacks_follow_the_upstream_in_a_bucket() {
    let (seaweed, hub) = (Seaweed::start(), MockUpstream::start());
    let storage = Options::default().storage(seaweed.storage("cache") + NO_PURGE);
    fill_cncf_cache(&hub, &storage, || {
        let keys = seaweed.keys("cache/").into_iter();
        keys.filter(|it| it.contains("/_layers/") && it.ends_with("/link"))
            .count()
    });
    seaweed.write("cache/scheduler-state.json", b"{}");
    assert_only_cached_tags_follow(&hub, storage);
}
