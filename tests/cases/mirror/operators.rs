//! `roadstead mirror` and the metrics of a mirror's space.

use std::path::Path;
use std::time::Duration;

use roadstead_tests::registry::command;
use roadstead_tests::{Client, Content, Image, MockUpstream, Run, UpstreamRequest, wait_until};

use super::{hub, mirrors, platforms, proxy};
use crate::cluster::nodes::Cluster;
use crate::operations::observed;

/// A registry counts its images some seconds after they were stored.
const COUNTED_WITHIN: Duration = Duration::from_mins(2);

const IMAGE: &str = "docker.io/library/alpine:3";

pub(super) fn mirror(config: &Path, arguments: &[&str]) -> Run {
    let command = command().arg("mirror").args(arguments);
    command.arg("--config").arg(config).deadline(COUNTED_WITHIN)
}

/// Fetches one of two platforms, pins it, evicts it, and fetches it again.
pub(super) fn is_managed(client: &Client, config: &Path, hub: &MockUpstream, image: &Content) {
    let prefetch = ["prefetch", "--platform", "linux/arm64", IMAGE];
    let output = mirror(config, &prefetch).ok().text();
    assert!(
        output.starts_with(&format!("{IMAGE}: cached (")),
        "{output}"
    );
    let blobs = hub.count(UpstreamRequest::BlobGet);
    assert!(0 < blobs && blobs < image.blobs().len(), "{blobs}");
    hub.forget_requests();
    client
        .repository("docker.io/library/alpine")
        .manifest("3")
        .expect_status(200);
    assert!(hub.requests().is_empty(), "{:?}", hub.requests());

    let status = mirror(config, &["status", "--json"]).ok().json();
    let space = &status["mirrors"][0];
    assert!(
        space["images"] == 1 && space["bytes"].as_u64() > Some(0),
        "{status}"
    );

    let pinned = mirror(config, &["pin", IMAGE]).ok().text();
    assert_eq!(pinned, format!("{IMAGE}: pinned"));
    let list = mirror(config, &["list"]).ok().text();
    let row = list.lines().nth(1).expect("a row");
    assert!(row.starts_with(IMAGE) && row.ends_with("yes"), "{list}");
    let refused = mirror(config, &["evict", IMAGE]).fails();
    assert!(
        refused.stderr.contains("is pinned"),
        "{}",
        refused.printed()
    );
    mirror(config, &["unpin", IMAGE]).ok();
    mirror(config, &["evict", "docker.io/library/alpine"]).ok();
    let listed = mirror(config, &["list", "--json"]).ok().json();
    assert_eq!(listed["images"].as_array().map(Vec::len), Some(0));
    hub.forget_requests();
    client
        .repository("docker.io/library/alpine")
        .assert_serves("3", image);
    assert!(hub.count(UpstreamRequest::BlobGet) > 0);
}

#[test]
fn operators_manage_the_cache_of_a_running_registry() {
    let image = platforms(240);
    let hub = hub(&image);
    let url = hub.url();
    let settings = mirrors(&[("docker.io", &url, "freshness: 1h\nmaxsize: 1GB")]);
    let (registry, debug) = observed(&settings);
    is_managed(&registry.client(), &registry.config(), &hub, &image);

    let labels = format!("{{mirror=\"docker.io\",registry=\"{url}\"}}");
    let bytes = image.documents().map(|document| document.bytes.len());
    let cached = [
        format!("roadstead_mirror_cached_images{labels} 1"),
        format!(
            "roadstead_mirror_cached_bytes{labels} {}",
            bytes.sum::<usize>()
        ),
        format!("roadstead_mirror_limit_bytes{labels} 1000000000"),
        format!("roadstead_mirror_evicted_images_total{labels} 1"),
    ];
    wait_until("the cached image is counted", COUNTED_WITHIN, || {
        let metrics = debug.get("/metrics").expect_status(200).text();
        let mut lines = cached.iter();
        lines.all(|line| metrics.lines().any(|found| found == line))
    });
    let status = mirror(&registry.config(), &["status"]).ok().text();
    let row = status.lines().nth(1).expect("a row");
    assert!(
        row.starts_with("docker.io") && row.ends_with("1.0 GB"),
        "{status}"
    );
}

#[test]
fn operators_manage_the_cache_of_a_cluster_and_see_its_space() {
    let image = platforms(241);
    let hub = hub(&image);
    let mut cluster = Cluster::start(0);
    let settings = mirrors(&[("docker.io", &hub.url(), "freshness: 1h")]);
    let node = format!("http:\n  addr: 127.0.0.1:0\n{settings}");
    for _ in 0..2 {
        cluster.add_with(&node, None);
    }
    let config = cluster.node_with(&node, None);
    is_managed(&cluster.node(1).client(), &config, &hub, &image);
    wait_until("the cluster's status has the space", COUNTED_WITHIN, || {
        let status = command().args(["cluster", "status", "--json", "--config"]);
        let status = status.arg(&config).ok().json();
        let mirror = &status["mirrors"][0];
        assert_eq!(mirror["mirror"], "docker.io");
        let is_counted = |name: &str| mirror["traffic"][name].as_u64() > Some(0);
        mirror["images"] == 1
            && mirror["bytes"].as_u64() > Some(0)
            && is_counted("hits")
            && is_counted("fetched_bytes")
    });
    let table = command().args(["cluster", "status", "--config"]);
    let table = table.arg(&config).ok().text();
    assert!(table.contains("UPSTREAM"), "{table}");
}

#[test]
fn traffic_is_counted_for_each_upstream() {
    let image = Image::new(245).layers(0).build();
    let (used, unused) = (hub(&image), hub(&image));
    let (url, other) = (used.url(), unused.url());
    let fresh = "freshness: 1h";
    let settings = mirrors(&[("docker.io", &url, fresh), ("quay.io", &other, fresh)]);
    let (registry, debug) = observed(&settings);
    let repository = registry.repository("docker.io/library/alpine");
    for _ in 0..3 {
        repository.manifest("3").expect_status(200);
    }
    repository.blob(&image.config().digest).expect_status(200);
    let (manifest, blob) = (image.root().bytes.len(), image.config().bytes.len());

    let status = mirror(&registry.config(), &["status", "--json"])
        .ok()
        .json();
    let metrics = debug.get("/metrics").expect_status(200).text();
    for (name, value) in [
        ("hits", 2),
        ("misses", 2),
        ("served_bytes", 3 * manifest + blob),
        ("fetched_bytes", manifest + blob),
    ] {
        for (at, url, value) in [(0_usize, &url, value), (1, &other, 0)] {
            assert_eq!(status["mirrors"][at]["traffic"][name], value, "{status}");
            let line = format!("roadstead_mirror_{name}_total{{registry=\"{url}\"}} {value}");
            assert!(metrics.lines().any(|it| it == line), "{line}:\n{metrics}");
        }
    }
}

#[test]
fn a_refreshed_tag_is_compared_at_once() {
    let (image, moved) = (platforms(242), platforms(243));
    let hub = hub(&image);
    let (registry, _) = observed(&proxy(&hub.url(), "freshness: 1h"));
    let (config, repository) = (registry.config(), registry.repository("library/alpine"));
    repository.assert_serves("3", &image);
    hub.push("library/alpine", "3", &moved);
    repository.assert_serves("3", &image);
    let refreshed = mirror(&config, &["refresh", "--json", "library/alpine"]);
    let refreshed = refreshed.ok().json();
    let result = &refreshed["results"][0];
    assert_eq!(result["outcome"], "updated");
    assert_eq!(result["digest"], moved.root().digest.to_string());
    repository.assert_serves("3", &moved);
}

#[test]
fn mistakes_of_operators_are_explained() {
    let image = platforms(244);
    let hub = hub(&image);
    let (mut registry, _) = observed(&proxy(&hub.url(), ""));
    let config = registry.config();
    for (arguments, explained) in [
        (&["refresh", "library/absent:3"][..], "does not have it"),
        (&["evict", "library/alpine:3"], "is not cached"),
        (&["pin", "localhost:5000/a:3"], "without the address"),
        (&["prefetch", "--platform", "arm64", "a"], "linux/amd64"),
    ] {
        let output = mirror(&config, arguments).fails().stderr;
        assert!(output.contains(explained), "{arguments:?}: {output}");
    }
    registry.stop();
    let output = mirror(&config, &["status"]).fails().stderr;
    assert!(output.contains("no registry serves"), "{output}");
}
