//! A repository that a mirror closes to pulls is closed to all other requests, too.

use roadstead_tests::registry::command;
use roadstead_tests::{
    Client, Content, Image, MockUpstream, Options, Registry, Seaweed, UpstreamAuth, scratch,
    wait_until,
};

use super::{RECOVERS_WITHIN, mirrors};
use crate::cluster::nodes::Cluster;

const CLOSED: &str = "up/corp/hidden";
const LISTS: [&str; 4] = ["/v2/_catalog", "/ui/", "/ui/?q=i", "/ui/-/usage"];

/// Each of the lists must name `up/library/visible`, which shows that it is complete.
#[track_caller]
fn assert_closed(client: &Client, image: &Content, lists: &[&str]) {
    client
        .repository(CLOSED)
        .manifest("rel-7")
        .expect_status(404);
    let mut open = Vec::new();
    for list in lists {
        let mut text = String::new();
        wait_until(list, RECOVERS_WITHIN, || {
            text = client.get(list).expect_status(200).text();
            text.contains("up/library/visible")
        });
        // The web UI shows a namespace apart from its repositories.
        open.extend(text.contains("up/corp").then(|| (*list).to_owned()));
    }
    let mount = format!(
        "/v2/team/x/blobs/uploads/?mount={}",
        image.blobs()[1].digest
    );
    let mounts = [format!("{mount}&from={CLOSED}"), mount];
    open.extend(
        mounts
            .into_iter()
            .filter(|it| client.post(it).status != 202),
    );
    assert!(open.is_empty(), "{CLOSED} is open to {open:?}");
}

#[test]
fn a_cluster_on_a_bucket_hides_a_repository_that_the_mirror_leaves_out() {
    let (hub, image) = (MockUpstream::start(), Image::new(170).build());
    let (seaweed, mut cluster) = (Seaweed::start(), Cluster::start(0));
    cluster.share(&seaweed, "shared");
    cluster.add();
    for name in [CLOSED, "up/library/visible"] {
        cluster.node(0).repository(name).push("rel-7", &image);
    }
    cluster.stop(0);
    let narrow = mirrors(&[("up", &hub.url(), "repositories: ['library/**']")]);
    cluster.restart_with(0, &format!("http:\n  addr: 127.0.0.1:0\n{narrow}"));
    assert_closed(&cluster.node(0).client(), &image, &LISTS);
}

#[test]
fn the_private_repositories_of_a_removed_mirror_are_named_nowhere() {
    let (hub, home, image) = (MockUpstream::start(), scratch(), Image::new(171).build());
    hub.push("corp/hidden", "rel-7", &image);
    hub.make_private("corp/hidden");
    hub.require(UpstreamAuth::Bearer);
    let start = |yaml: &str| Registry::roadstead(Options::default().root(home.path()).yaml(yaml));
    let mut mirror = start(&mirrors(&[(
        "up",
        &hub.url(),
        "username: mirror\npassword: upstream-secret",
    )]));
    let prefetch = command().args(["mirror", "prefetch", "up/corp/hidden:rel-7", "--config"]);
    prefetch.arg(mirror.config()).ok();
    mirror.stop();

    let mut registry = start(
        "replication: {site: a}\n\
         retention: {interval: 0, rules: [{repositories: ['**'], tags: ['rel-*'], keep: {newest: 2}}]}",
    );
    let (client, feed) = (registry.client(), "/v2/_roadstead/replication/changes");
    client
        .repository("up/library/visible")
        .push("rel-1", &Image::new(172).build());
    wait_until("the feed has all tags", RECOVERS_WITHIN, || {
        client.get(feed).json()["behind"].is_number()
    });
    let lists = [&LISTS[..], &[feed, "/ui/-/retention"]].concat();
    assert_closed(&client, &image, &lists);
    registry.stop();

    let full = start("quotas: [{prefix: up, limit: 1kB}]");
    let mut text = String::new();
    wait_until("the quota is full", RECOVERS_WITHIN, || {
        text = full.client().post("/v2/up/x/blobs/uploads/").text();
        text.contains("up/library/visible")
    });
    assert!(!text.contains(CLOSED), "{text}");
}
