//! Between two listings of a peer, clients get what the peer has now.

use roadstead_tests::site::{ARRIVES_WITHIN, peer};
use roadstead_tests::{
    Fault, MockUpstream, Options, Seaweed, Site, UpstreamRequest, wait_for_work,
};

use super::sites::{APP, image};
use crate::cluster::nodes::Cluster;

/// Only the first listing happens during a case.
const RARELY_LISTED: &str = "interval: 1h\npull: [{repositories: [team/app]}]";

/// The site has listed its peer, and has copied these tags, each with the image of its seed.
fn after_the_listing(options: Options, tags: &[(&str, u64)]) -> (MockUpstream, Site) {
    let old = MockUpstream::start();
    for (tag, seed) in tags {
        old.push(APP, tag, &image(*seed));
    }

    let mut site = Site::new("eu");
    site.start(options, &[peer("old", &old.url(), RARELY_LISTED)]);
    for (tag, seed) in tags {
        site.wait_for_tag(APP, tag, &image(*seed));
    }
    site.wait_for("the listing has ended", || {
        let status = site.command(&["replication", "status", "--json"]);
        status.output().json()["peers"][0]["state"] == "current"
    });
    (old, site)
}

#[test]
fn a_tag_that_has_moved_since_the_listing_has_its_new_image_and_keeps_it_without_the_peer() {
    let (old, site) = after_the_listing(Options::default(), &[("latest", 1)]);
    old.push(APP, "latest", &image(2));
    old.push(APP, "build-7", &image(3));

    let app = site.repository(APP);
    assert_eq!(app.tags(), ["build-7", "latest"]);
    app.assert_serves("latest", &image(2));
    app.assert_serves("build-7", &image(3));

    site.wait_for_tag(APP, "latest", &image(2));
    site.wait_for_tag(APP, "build-7", &image(3));
    old.fail(Fault::Status(502));
    app.assert_serves("latest", &image(2));
    assert_eq!(app.tags(), ["build-7", "latest"]);
}

#[test]
fn a_moved_tag_stays_if_the_peer_stops_right_after_its_first_pull() {
    let (old, site) = after_the_listing(Options::default(), &[("latest", 1)]);
    old.push(APP, "latest", &image(2));

    let app = site.repository(APP);
    assert_eq!(app.manifest("latest").body, image(2).root().bytes);
    old.fail(Fault::Status(502));
    app.assert_serves("latest", &image(2));
}

#[test]
fn a_rollback_at_the_peer_is_served_at_once_but_not_a_restored_backup() {
    let tags = [("v1", 1), ("rolled-back", 2), ("restored", 3)];
    let (old, site) = after_the_listing(Options::default(), &tags);
    let app = site.repository(APP);
    old.push(APP, "rolled-back", &image(1));
    app.assert_serves("rolled-back", &image(1));

    old.remove(APP);
    old.push(APP, "restored", &image(1));
    app.assert_serves("restored", &image(3));
}

#[test]
fn a_tag_that_was_pushed_deleted_or_is_immutable_here_does_not_follow_a_move() {
    let immutable = Options::default().yaml("immutable: [{repositories: ['**'], tags: ['v*']}]\n");
    let tags = [("pushed", 1), ("deleted", 1), ("v1", 1), ("latest", 1)];
    let (old, site) = after_the_listing(immutable, &tags);
    let app = site.repository(APP);
    app.push("pushed", &image(3));
    app.delete_manifest("deleted").expect_status(202);
    for (tag, _) in tags {
        old.push(APP, tag, &image(2));
    }

    app.assert_serves("latest", &image(2));
    app.assert_serves("pushed", &image(3));
    app.assert_serves("v1", &image(1));
    app.manifest("deleted").expect_status(404);
    assert_eq!(app.tags(), ["latest", "pushed", "v1"]);
}

#[test]
fn an_unchanged_tag_costs_the_peer_no_pull_and_is_served_while_the_peer_limits_the_rate() {
    let (old, site) = after_the_listing(Options::default(), &[("latest", 1)]);
    let app = site.repository(APP);
    old.forget_requests();
    app.assert_serves("latest", &image(1));
    assert_eq!(old.count(UpstreamRequest::ManifestGet), 0);

    old.fail(Fault::Status(429));
    app.assert_serves("latest", &image(1));
    assert_eq!(app.tags(), ["latest"]);
}

#[test]
fn each_node_of_a_cluster_on_a_bucket_asks_for_a_followed_tag() {
    let seaweed = Seaweed::start();
    let old = MockUpstream::start();
    old.push(APP, "latest", &image(1));
    let mut eu = Cluster::start(0);
    eu.share(&seaweed, "eu");
    let entry = peer("old", &old.url(), RARELY_LISTED);
    let keys = format!("http:\n  addr: 127.0.0.1:0\nreplication:\n  site: eu\n  peers:\n{entry}");
    eu.add_with(&keys, None);
    let link =
        format!("eu/docker/registry/v2/repositories/{APP}/_manifests/tags/latest/current/link");
    wait_for_work("the tag has arrived", ARRIVES_WITHIN, || seaweed.has(&link));
    eu.add_with(&keys, None);

    for (node, seed) in [(1, 2), (0, 3)] {
        let app = eu.node(node).repository(APP);
        old.push(APP, "latest", &image(seed));
        wait_for_work("the node serves the new image", ARRIVES_WITHIN, || {
            app.manifest("latest").body == image(seed).root().bytes
        });
    }
}
