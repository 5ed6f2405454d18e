//! The requests of an idle site in a bucket, and what still wakes it.

use std::time::Duration;

use roadstead_tests::registry::command;
use roadstead_tests::site::{EVERYTHING, peer};
use roadstead_tests::{FaultProxy, Options, Seaweed, Site, free_port, seaweed, wait_until};
use tokio::time::Instant;

use super::kept::digest;
use super::sites::{APP, image, push_untagged};
use crate::cluster::nodes::{Cluster, DEADLINE};

/// Longer than the interval of each poll.
const QUIET: Duration = Duration::from_secs(15);

#[track_caller]
fn wait_until_idle(proxy: &FaultProxy) {
    let mut last = Instant::now();
    wait_until("replication lists nothing", 8 * QUIET, || {
        let is_listing = |it: &String| {
            it.contains("prefix=") && (it.contains("replication") || it.contains("pulls"))
        };
        if proxy.seen().iter().any(is_listing) {
            last = Instant::now();
        }
        last.elapsed() > QUIET
    });
}

#[test]
fn an_idle_cluster_lists_nothing_and_still_learns_of_the_work_at_each_node() {
    let (seaweed, mut us, mut eu) = (Seaweed::start(), Site::new("us"), Cluster::start(0));
    let proxy = FaultProxy::to(seaweed.addr());
    eu.store_in(seaweed::storage(&proxy.addr().to_string(), "eu"));
    let entry = us.as_peer("pull: [{repositories: ['**'], tags: ['v*']}]");
    let keys = || {
        format!(
            "http:\n  addr: 127.0.0.1:0\n  debug: {{addr: '127.0.0.1:{}', prometheus: {{enabled: true}}}}\n\
             replication:\n  site: eu\n  peers:\n{entry}",
            free_port()
        )
    };
    for _ in 0..2 {
        eu.add_with(&keys(), None);
    }
    let config = eu.node_with(&keys(), None);
    let run = |words: &[&str]| {
        let run = command().deadline(DEADLINE).arg("replication").args(words);
        run.arg("--config").arg(&config).ok()
    };
    run(&["compare"]);
    let first_leads = eu.node(0).log().contains("keeps the records");
    let follower = eu.node(usize::from(first_leads));
    us.start(
        Options::default(),
        &[peer("eu", &follower.url(), EVERYTHING)],
    );
    push_untagged(&us, &image(1));
    let app = follower.repository(APP);

    wait_until_idle(&proxy);
    // At their shortest pauses, the polls read 40 times in under five seconds. A slow machine only reads less.
    let (began, mut reads) = (Instant::now(), 0);
    wait_until("the polls have read 40 times", 8 * QUIET, || {
        let is_poll = |it: &&String| it.contains("/activity") || it.contains("/replication/log/");
        reads += proxy.seen().iter().filter(is_poll).count();
        reads >= 40
    });
    let took = began.elapsed();
    assert!(took > QUIET / 2, "{reads} reads in {took:?}");
    app.push("v2", &image(2));
    assert!(
        proxy
            .seen()
            .iter()
            .any(|it| it.starts_with("PUT") && it.contains("/activity"))
    );
    us.wait_for_tag(APP, "v2", &image(2));

    wait_until_idle(&proxy);
    for seed in [1, 2] {
        app.manifest(digest(&image(seed))).expect_status(200);
    }
    us.wait_for("the pull has arrived", || {
        let feed = us.client().get("/v2/_roadstead/replication/changes");
        feed.text().contains("pinned_until")
    });
    run(&["wait", &format!("{APP}@{}", digest(&image(1)))]);
}
