//! What a site still has after a move, when the old registry and the section `replication` are gone.

use std::path::Path;

use roadstead_tests::registry::command;
use roadstead_tests::site::{ARRIVES_WITHIN, EVERYTHING, peer};
use roadstead_tests::{
    Content, Family, Fault, MockUpstream, Options, Registry, Run, Seaweed, Site, UpstreamRequest,
    scratch, wait_for_work,
};

use super::sites::{APP, image, referrer, status_when};
use crate::cluster::nodes::Cluster;

fn run(config: &Path, arguments: &[&str]) -> Run {
    command().args(arguments).arg("--config").arg(config)
}

fn digest(content: &Content) -> &str {
    content.root().digest.as_str()
}

fn keeping_newest(count: usize) -> Options {
    let rule = format!("{{repositories: ['**'], tags: ['*'], keep: {{newest: {count}}}}}");
    Options::default().yaml(&format!("retention: {{interval: 0, rules: [{rule}]}}"))
}

/// The last step of the guides.
fn alone(site: &mut Site, options: Options) -> Registry {
    site.stop();
    Registry::roadstead(options.root(site.root()))
}

#[track_caller]
fn wait_for_records(site: &Site) {
    site.wait_for("all changes are recorded", || {
        let feed = site.client().get("/v2/_roadstead/replication/changes");
        feed.json()["behind"] == 0
    });
}

/// Pushes `v1` to `v3`, and copies them in the opposite order.
fn copy_newest_first(old: &Registry, new: &mut Site) {
    for seed in 1..=3 {
        old.repository(APP).push(&format!("v{seed}"), &image(seed));
    }
    for seed in (1..=3).rev() {
        let rule = format!("pull: [{{repositories: ['**'], tags: [v{seed}]}}]");
        new.start(Options::default(), &[peer("old", &old.url(), &rule)]);
        new.wait_for_tag(APP, &format!("v{seed}"), &image(seed));
    }
}

#[test]
fn digests_that_were_read_through_from_the_cncf_registry_are_stored_also_after_a_crash() {
    let (root, mut new) = (scratch(), Site::new("new"));
    let old = Registry::reference(root.path());
    let pinned = [image(1), Content::index(Family::Oci, &[image(2), image(3)])];
    for content in pinned.iter().chain([&image(4)]) {
        old.repository(APP).push("latest", content);
    }
    let signature = format!("sha256-{}.sig", pinned[0].root().digest.hex());
    old.repository(APP).push(&signature, &image(5));
    let rule = "pull: [{repositories: ['**'], tags: [latest]}]";
    new.start(Options::default(), &[peer("old", &old.url(), rule)]);
    for content in &pinned {
        new.repository(APP)
            .manifest(digest(content))
            .expect_status(200);
    }
    new.kill();
    new.restart();
    for content in &pinned {
        let name = format!("{APP}@{}", digest(content));
        new.command(&["replication", "wait", &name, "--timeout", "30s"])
            .ok();
    }
    let new = alone(&mut new, Options::default());
    for content in &pinned {
        new.repository(APP).assert_serves(digest(content), content);
    }
    new.repository(APP).assert_serves(&signature, &image(5));
}

#[test]
fn a_cluster_on_a_bucket_is_not_current_until_a_digest_that_was_read_through_is_stored() {
    let (seaweed, old) = (Seaweed::start(), MockUpstream::start());
    let (pinned, sbom) = (image(1), referrer(2, &image(1)));
    old.push(APP, "latest", &image(3));
    for content in [&pinned, &sbom] {
        old.push(APP, digest(content), content);
    }
    let entry = peer("old", &old.url(), "pull: [{repositories: [team/app]}]");
    let keys = format!("http:\n  addr: 127.0.0.1:0\nreplication:\n  site: new\n  peers:\n{entry}");
    let mut cluster = Cluster::start(0);
    cluster.share(&seaweed, "moved");
    for _ in 0..2 {
        cluster.add_with(&keys, None);
    }
    let config = cluster.node_with(&keys, None);
    let is_current = || {
        let status = run(&config, &["replication", "status", "--json"]).output();
        status.json()["peers"][0]["state"] == "current"
    };
    wait_for_work("the tag has arrived", ARRIVES_WITHIN, is_current);

    old.fail_for(UpstreamRequest::BlobGet, Fault::Status(403));
    let repository = cluster.node(1).repository(APP);
    repository.manifest(digest(&pinned)).expect_status(200);
    assert!(!is_current());
    let report = run(&config, &["replication", "verify"]).fails().text();
    for content in [&pinned, &sbom] {
        assert!(
            report.contains(&format!("{} is missing", digest(content))),
            "{report}"
        );
    }
    old.heal();
    wait_for_work("the digest has arrived", ARRIVES_WITHIN, is_current);
    run(&config, &["replication", "verify"]).ok();
    old.remove(APP);
    for content in [&pinned, &sbom] {
        repository.assert_serves(digest(content), content);
    }
}

#[test]
fn an_image_in_use_moves_although_retention_has_removed_its_tag() {
    let (mut old, mut new) = (Site::new("old"), Site::new("new"));
    old.start(keeping_newest(1), &[]);
    let [used, used_later, read_through, unused] = [1, 2, 3, 4].map(image);
    for (tag, content) in
        ["v1", "v2", "v3", "v4"]
            .into_iter()
            .zip([&used, &used_later, &read_through, &unused])
    {
        old.repository(APP).push(tag, content);
    }
    old.repository(APP)
        .manifest(digest(&used))
        .expect_status(200);
    old.stop();
    old.restart();
    old.repository(APP).push("v5", &image(5));
    wait_for_records(&old);
    old.command(&["retention", "run"]).ok();
    assert_eq!(old.repository(APP).tags(), ["v5"]);
    wait_for_records(&old);
    new.start(Options::default(), &[old.as_peer(EVERYTHING)]);
    new.wait_for_content(APP, &used);

    new.repository(APP)
        .manifest(digest(&read_through))
        .expect_status(200);
    old.repository(APP)
        .manifest(digest(&used_later))
        .expect_status(200);
    old.stop();
    old.restart();
    new.wait_for_content(APP, &used_later);
    new.wait_for_content(APP, &read_through);
    assert!(!new.stores(APP, &unused));
}

#[test]
fn push_times_outlast_the_section_for_the_web_ui_exports_and_retention() {
    let (mut old, mut new, home) = (Site::new("old"), Site::new("new"), scratch());
    old.start(Options::default(), &[]);
    copy_newest_first(&old, &mut new);
    let new = alone(&mut new, keeping_newest(1));
    let places = |text: &str| {
        [1, 2, 3].map(|seed| {
            text.find(image(seed).root().digest.hex().split_at(12).0)
                .expect("an image")
        })
    };
    let page = new.client().get("/ui/team/app").text();
    let layout = home.path().join("layout");
    run(&new.config(), &["export"]).arg(&layout).ok();
    let index = std::fs::read_to_string(layout.join("index.json")).unwrap();
    run(&new.config(), &["retention", "run"]).ok();
    assert_eq!(new.repository(APP).tags(), ["v3"]);
    assert!(places(&index).is_sorted(), "{index}");
    assert!(places(&page).iter().rev().is_sorted(), "{page}");
}

#[test]
fn push_times_outlast_the_section_in_a_cluster_on_a_bucket() {
    roadstead_tests::shorten_protocol_times();
    let (seaweed, mut old, mut cluster) = (Seaweed::start(), Site::new("old"), Cluster::start(0));
    old.start(Options::default(), &[]);
    cluster.share(&seaweed, "moved");
    let alone = "http: {addr: '127.0.0.1:0'}
retention: {interval: 0, rules: [{repositories: ['**'], tags: ['*'], keep: {newest: 1}}]}\n";
    old.repository(APP).push("v1", &image(1));
    cluster.add_with(alone, None);
    old.repository(APP).push("v2", &image(2));
    for tag in ["v2", "v1"] {
        let entry = old.as_peer(&format!("pull: [{{repositories: ['**'], tags: [{tag}]}}]"));
        cluster.stop(0);
        cluster.restart_with(
            0,
            &format!("{alone}replication:\n  site: new\n  peers:\n{entry}"),
        );
        let link = format!(
            "moved/docker/registry/v2/repositories/{APP}/_manifests/tags/{tag}/current/link"
        );
        wait_for_work("the tag has arrived", ARRIVES_WITHIN, || seaweed.has(&link));
    }
    cluster.stop(0);
    cluster.restart_with(0, alone);
    run(&cluster.node_with(alone, None), &["retention", "run"]).ok();
    assert_eq!(cluster.node(0).repository(APP).tags(), ["v2"]);
}

#[test]
fn listed_tags_are_ordered_by_later_listings_and_not_by_their_arrival() {
    let (root, mut new) = (scratch(), Site::new("new"));
    let old = Registry::reference(root.path());
    copy_newest_first(&old, &mut new);
    let mut moved = alone(&mut new, keeping_newest(1));
    run(&moved.config(), &["retention", "run"]).ok();
    assert_eq!(moved.repository(APP).tags(), ["v1", "v2", "v3"]);
    moved.stop();

    let compared = status_when(&new, "a status", |_| true)["compared"].as_u64();
    new.start(keeping_newest(1), &[peer("old", &old.url(), EVERYTHING)]);
    status_when(&new, "the peer is listed", |it| {
        it["compared"].as_u64() > compared
    });
    old.repository(APP).push("v4", &image(4));
    new.command(&["replication", "compare"]).ok();
    new.wait_for_tag(APP, "v4", &image(4));
    new.command(&["retention", "run"]).ok();
    assert_eq!(new.repository(APP).tags(), ["v4"]);
}
