//! The copy of one image: whole, within the bandwidth and the quotas, resumed after a failure; and repairs from a peer.

use std::path::{Path, PathBuf};
use std::time::Duration;

use roadstead_mock_http::{MockServer, Response};
use roadstead_tests::site::{EVERYTHING, peer};
use roadstead_tests::{
    Content, Document, Family, Image, MockUpstream, Options, Registry, Seaweed, Site,
    UpstreamRequest,
};
use serde_json::Value;
use tokio::time::Instant;

pub(super) const APP: &str = "team/app";
pub(super) const PEER_AGENT: &str = "roadstead-replication/1.0.0";

/// An image with one layer of so many KiB, and that layer.
pub(super) fn with_layer(seed: u64, kib: usize) -> (Content, Document) {
    let image = Image::new(seed).layers(1).layer_size(kib << 10).build();
    let layer = image.blobs()[1].clone();
    (image, layer)
}

/// A site that lists these repositories of a registry each second.
#[track_caller]
fn listing(source: &MockUpstream, repositories: &str, options: Options) -> Site {
    let keys = format!("interval: 1s\npull: [{{repositories: [{repositories}]}}]");
    let mut site = Site::new("eu");
    site.start(options, &[peer("old", &source.url(), &keys)]);
    site
}

/// The `Range` of each download of a blob.
fn ranges(source: &MockUpstream, blob: &Document) -> Vec<Option<String>> {
    let requests = source.requests().into_iter();
    let downloads = requests
        .filter(|it| it.kind == UpstreamRequest::BlobGet && it.path.ends_with(blob.digest.hex()));
    downloads.map(|it| it.range).collect()
}

fn data(site: &Site, document: &Document) -> PathBuf {
    let hex = document.digest.hex();
    let first = hex.get(..2).expect("a digest");
    let path = format!("docker/registry/v2/blobs/sha256/{first}/{hex}/data");
    site.root().join(path)
}

#[track_caller]
fn wait_for_failure(site: &Site, words: &str) {
    site.wait_for(&format!("the status says: {words}"), || {
        let status = site.command(&["replication", "status", "--json"]).output();
        status.printed().contains(words)
    });
}

/// Of a file with pull times.
const HEADER_BYTES: u64 = 39;
const ENTRY_BYTES: u64 = 32;

#[test]
fn nested_indexes_arrive_whole_within_the_bandwidth() {
    let (source, receiver) = Site::one_way(&format!("bandwidth: 500KB\n{EVERYTHING}"));
    let platform = |seed, architecture| {
        let image = Image::new(seed).architecture(architecture);
        image.layers(1).layer_size(400_000).build()
    };
    let inner = Content::index(Family::Oci, &[platform(1, "amd64"), platform(2, "arm64")]);
    let outer = Content::index(Family::Oci, &[inner, Image::new(3).layers(4).build()]);
    let began = Instant::now();
    source.repository(APP).push("v1", &outer);
    receiver.wait_for_tag(APP, "v1", &outer);
    // A megabyte in several downloads. A busy machine only makes it longer.
    assert!(began.elapsed() >= Duration::from_secs(2));
}

#[test]
fn a_layer_of_two_repositories_is_downloaded_once() {
    let ((image, layer), source) = (with_layer(4, 600), MockUpstream::start());
    source.push("team/a", "v1", &image);
    source.push("team/b", "other", &Image::new(5).build());
    let home = roadstead_tests::scratch();
    let options = Options::default().yaml(&open_team(home.path()));
    let site = listing(&source, "team/a, team/b", options);
    site.wait_for_tag("team/a", "v1", &image);
    source.push("team/b", "v1", &image);
    site.wait_for_tag("team/b", "v1", &image);
    assert_eq!(ranges(&source, &layer), [None]);
}

/// Settings by which clients need a login for all but `team`.
pub(super) fn open_team(home: &Path) -> String {
    let file = home.join("htpasswd");
    let hash = bcrypt::hash("secret", 4).expect("a hash");
    std::fs::write(&file, format!("ann:{hash}\n")).expect("a file");
    format!(
        "auth: {{htpasswd: {{realm: r, path: '{}'}}}}\n\
         access: {{rules: [{{repositories: ['team/**'], anonymous: true, actions: [pull]}}]}}\n",
        file.display()
    )
}

#[test]
fn a_large_layer_is_continued_after_a_crash() {
    let ((image, layer), source) = (with_layer(6, 5 << 10), MockUpstream::start());
    source.push(APP, "v1", &image);
    source.hold_blobs_at(3 << 20);
    let mut site = listing(&source, APP, Options::default());
    site.wait_for("the copy begins", || !ranges(&source, &layer).is_empty());
    // A client joins the download. It gets these bytes only after the first segments are stored.
    let path = format!("/v2/{APP}/blobs/{}", layer.digest);
    let mut download = site.client().call("GET", &path).open();
    assert!(download.read(2 << 20) == layer.bytes[..2 << 20]);
    site.kill();
    source.release();
    site.restart();
    site.wait_for_tag(APP, "v1", &image);
    let ranges = ranges(&source, &layer);
    assert!(matches!(ranges.as_slice(), [None, Some(_)]), "{ranges:?}");
    site.wait_for("the note of the download is gone", || {
        let claims = std::fs::read_dir(site.root().join("roadstead/mirror/claims"));
        claims.into_iter().flatten().next().is_none()
    });
}

/// A garbage collection takes blobs that no manifest names yet in the same way.
#[test]
fn a_blob_that_is_removed_during_the_copy_is_copied_again_before_the_tag() {
    let ((image, _), source) = (with_layer(7, 600), MockUpstream::start());
    source.push(APP, "v1", &image);
    source.hold_blobs_at(100_000);
    let site = listing(&source, APP, Options::default());
    site.wait_for("the configuration is here, and is removed", || {
        site.repository(APP)
            .delete_blob(&image.config().digest)
            .status
            == 202
    });
    assert_eq!(site.stored_tag(APP, "v1"), None);
    source.release();
    site.wait_for_tag(APP, "v1", &image);
    assert_eq!(ranges(&source, image.config()).len(), 2);
}

#[test]
fn an_image_that_lacks_a_layer_or_exceeds_a_quota_gets_no_tag_and_blocks_no_other() {
    let (mut source, mut receiver) = (Site::new("us"), Site::new("eu"));
    source.start(Options::default(), &[]);
    let ((broken, layer), sound) = (with_layer(8, 64), Image::new(9).build());
    source.repository(APP).push("broken", &broken);
    let deleted = source.repository(APP).delete_blob(&layer.digest);
    deleted.expect_status(202);
    source.repository("small/app").push("v1", &sound);
    source.repository(APP).push("v1", &sound);
    let quota = Options::default().yaml("quotas: [{prefix: small, limit: 100KB}]");
    receiver.start(quota, &[source.as_peer(EVERYTHING)]);
    receiver.wait_for_tag(APP, "v1", &sound);
    wait_for_failure(&receiver, &format!("the peer lacks {}", layer.digest));
    wait_for_failure(&receiver, "quota");
    let tags: Vec<String> = receiver.stored_tags().into_keys().collect();
    assert_eq!(tags, ["team/app:v1"]);

    let pushed = source
        .repository(APP)
        .push_blob(&layer.bytes, &layer.digest);
    pushed.expect_status(201);
    receiver.wait_for_tag(APP, "broken", &broken);
}

/// An index of two platforms with 60 KiB each.
pub(super) fn two_platforms(seed: u64) -> Content {
    let platform = |seed, architecture| {
        let image = Image::new(seed).architecture(architecture);
        image.layers(1).layer_size(60 << 10).build()
    };
    let platforms = [platform(seed, "amd64"), platform(seed + 1, "arm64")];
    Content::index(Family::Oci, &platforms)
}

#[test]
fn an_index_that_exceeds_a_quota_takes_none_of_it() {
    let (mut source, mut receiver) = (Site::new("us"), Site::new("eu"));
    source.start(Options::default(), &[]);
    source.repository(APP).push("large", &two_platforms(20));
    // Only tags are selected: the platforms are no images of their own.
    let rules = "pull: [{repositories: ['**'], tags: ['*']}]";
    let quota = Options::default().yaml("quotas: [{prefix: team, limit: 100KB}]");
    receiver.start(quota, &[source.as_peer(rules)]);
    wait_for_failure(&receiver, "0 B used of 100 kB");
    wait_for_failure(&receiver, "this image needs");
    let (fitting, _) = with_layer(22, 80);
    source.repository(APP).push("fitting", &fitting);
    receiver.wait_for_tag(APP, "fitting", &fitting);
}

#[test]
fn the_events_of_a_copy_are_marked_at_both_sites() {
    let endpoint = MockServer::start(|_| Response::new(200));
    let options = |path: &str| {
        let url = format!("{}/{path}", endpoint.url());
        let endpoints = format!("[{{name: hook, url: '{url}', timeout: 30s}}]");
        Options::default().yaml(&format!("notifications: {{endpoints: {endpoints}}}"))
    };
    let events = |path: &str, action: &str| -> Vec<Value> {
        let requests = endpoint.requests_to(path).into_iter();
        let envelopes = requests.map(|it| serde_json::from_str(&it.text()).expect("JSON"));
        let events = envelopes.map(|envelope: Value| envelope["events"][0].clone());
        events.filter(|it| it["action"] == action).collect()
    };
    let (mut source, mut receiver) = (Site::new("us"), Site::new("eu"));
    source.start(options("us"), &[]);
    receiver.start(options("eu"), &[source.as_peer(EVERYTHING)]);
    let image = Image::new(10).build();
    source.repository(APP).push("v1", &image);
    let tagged = || {
        events("/eu", "push")
            .into_iter()
            .find(|it| it["target"]["tag"] == "v1")
    };
    receiver.wait_for("both sites have sent events", || {
        tagged().is_some() && !events("/us", "pull").is_empty()
    });
    let arrival = tagged().expect("an event");
    assert_eq!(arrival["target"]["digest"], image.root().digest.as_str());
    assert_eq!(arrival["actor"]["name"], "replication:us");
    for event in events("/us", "pull").iter().chain([&arrival]) {
        let agent = event["request"]["useragent"].as_str().expect("an agent");
        assert!(agent.starts_with("roadstead-replication/"), "{event}");
    }
}

#[test]
fn a_copy_is_no_pull_for_the_retention_of_the_source() {
    let rules =
        "retention: {rules: [{repositories: ['**'], tags: ['*'], keep: {pulledwithin: 720h}}]}";
    let (mut source, mut receiver) = (Site::new("us"), Site::new("eu"));
    source.start(Options::default().yaml(rules), &[]);
    receiver.start(Options::default(), &[source.as_peer(EVERYTHING)]);
    let images = [11, 12].map(|seed| Image::new(seed).build());
    for (tag, image) in ["v1", "v2"].iter().zip(&images) {
        source.repository(APP).push(tag, image);
        receiver.wait_for_tag(APP, tag, image);
    }
    drop(receiver);
    // The record has an entry for each pulled manifest, and is saved at the end.
    let sizes = ["v1", "v2"].map(|tag| {
        source.repository(APP).manifest(tag).expect_status(200);
        source.stop();
        let files = std::fs::read_dir(source.root().join("roadstead/retention/pulls"));
        let files = files.expect("the record of pulls").flatten();
        let entries =
            files.map(|file| (file.metadata().expect("a file").len() - HEADER_BYTES) / ENTRY_BYTES);
        let entries: u64 = entries.sum();
        source.restart();
        entries
    });
    assert_eq!(sizes, [1, 2]);
}

#[test]
fn a_peer_is_not_redirected_to_the_bucket_nor_is_any_client_that_asks_for_two_ranges() {
    let seaweed = Seaweed::start();
    let storage = seaweed.storage("us");
    let storage = storage.replace("disable: true", "disable: false");
    let source = Registry::roadstead(Options::default().storage(storage));
    let (image, layer) = with_layer(13, 64);
    source.repository(APP).push("v1", &image);
    source
        .repository(APP)
        .blob(&layer.digest)
        .expect_status(307);
    let path = format!("/v2/{APP}/blobs/{}", layer.digest);
    let call = source.client().call("GET", &path);
    let answer = call.header("user-agent", PEER_AGENT).send();
    assert!(answer.expect_status(200).body == layer.bytes);
    // So the user agent gives a client nothing that it lacks otherwise.
    let call = source.client().call("GET", &path);
    let parts = call
        .header("range", "bytes=0-0,1-")
        .send()
        .expect_status(206);
    assert!(parts.body.len() > layer.bytes.len());
}

#[test]
fn verify_repairs_damaged_and_missing_content_from_a_peer() {
    let (source, mut receiver) = Site::one_way("pull: [{repositories: ['**'], prefix: us}]");
    let ((large, layer), small) = (with_layer(14, 600), Image::new(15).build());
    let images = [("v1", &large), ("v2", &small)];
    for (tag, image) in images {
        source.repository(APP).push(tag, image);
        receiver.wait_for_tag("us/team/app", tag, image);
    }
    let repair = ["verify", "--content", "--repair"];
    for is_running in [true, false] {
        if !is_running {
            receiver.stop();
        }
        for damaged in [&layer, small.root()] {
            let mut bytes = damaged.bytes.clone();
            bytes[100] ^= 1;
            std::fs::write(data(&receiver, damaged), bytes).expect("a write");
        }
        std::fs::remove_file(data(&receiver, large.config())).expect("a removal");

        source.link().refuse();
        let failed = receiver.command(&repair).output();
        let printed = failed.printed();
        assert_eq!(failed.status.code(), Some(1), "{printed}");
        assert!(printed.contains("peer us: "), "{printed}");
        source.link().heal();
        receiver.command(&repair).ok();
        for (_, image) in images {
            assert!(
                receiver.stores("us/team/app", image),
                "running: {is_running}"
            );
        }
    }
}
