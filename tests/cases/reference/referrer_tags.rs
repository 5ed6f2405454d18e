//! `roadstead tag-referrers`, and the return to Roadstead with its tags.

use std::path::Path;

use roadstead_tests::registry::command;
use roadstead_tests::{Content, Family, Options, Registry, Repository, Run, Seaweed, scratch};
use serde_json::json;

use crate::cluster::nodes::{Cluster, DEADLINE};
use crate::retention::runs::{has_any, retention};
use crate::retention::untagged::{collect, digest, image, referrer};

const APP: &str = "team/app";
const IMMUTABLE: &str = "immutable: [{repositories: ['**'], tags: ['*'], deletable: false}]\n";

fn run(config: &Path, words: &[&str]) -> Run {
    command()
        .args(words)
        .arg("--config")
        .arg(config)
        .deadline(DEADLINE)
}

/// The sorted results.
#[track_caller]
fn tag_referrers(config: &Path, flags: &[&str]) -> Vec<String> {
    let output = run(config, &["tag-referrers", "--json"])
        .args(flags)
        .output();
    let report = output.json();
    assert_eq!(output.status.success(), report["failed"] == 0, "{output:?}");
    let tags = report["tags"].as_array().expect("a list").iter();
    let mut results: Vec<_> = tags
        .map(|it| it["result"].as_str().expect("a text").to_owned())
        .collect();
    results.sort();
    results
}

fn tag_of(subject: &Content) -> String {
    digest(subject).replace(':', "-")
}

fn attach(repository: &Repository, seed: u64, subject: &Content) -> Content {
    let content = referrer(seed, subject);
    repository.push(&digest(&content), &content);
    content
}

#[track_caller]
fn assert_listed(repository: &Repository, subject: &Content, count: usize) {
    let referrers = repository.referrers(&subject.root().digest);
    assert_eq!(referrers.len(), count);
    let list = repository.manifest(&tag_of(subject)).json();
    assert_eq!(list["manifests"], json!(referrers));
}

#[test]
fn referrers_are_tagged_despite_quotas_and_immutable_tags() {
    let (seaweed, root) = (Seaweed::start(), scratch());
    for options in [
        Options::default().root(root.path()),
        Options::default().storage(seaweed.storage("tagged")),
    ] {
        let mut registry = Registry::roadstead(options.clone());
        let app = registry.repository(APP);
        app.push("v1", &image(1));
        let sbom = attach(&app, 2, &image(1));
        attach(&app, 3, &image(1));
        attach(&app, 4, &sbom);
        registry.stop();
        let keys = format!("{IMMUTABLE}quotas: [{{prefix: team, limit: 1kB}}]");
        let mut registry = Registry::roadstead(options.yaml(&keys));
        let config = registry.config();
        assert_eq!(tag_referrers(&config, &["--dry-run"]), ["tagged"; 2]);
        assert_eq!(registry.repository(APP).tags(), ["v1"]);
        assert_eq!(tag_referrers(&config, &[]), ["tagged"; 2]);
        attach(&registry.repository("signatures"), 5, &image(1));
        registry.stop();
        assert_eq!(
            tag_referrers(&config, &[]),
            ["tagged", "unchanged", "unchanged"]
        );
        registry.restart();
        assert_listed(&registry.repository(APP), &image(1), 2);
        assert_listed(&registry.repository(APP), &sbom, 1);
        assert_listed(&registry.repository("signatures"), &image(1), 1);
    }
}

#[test]
fn referrers_are_tagged_in_a_serving_and_in_a_stopped_cluster() {
    roadstead_tests::shorten_protocol_times();
    let mut cluster = Cluster::start(1);
    let (app, config) = (cluster.node(0).repository(APP), cluster.node_with("", None));
    attach(&app, 2, &image(1));
    assert_eq!(tag_referrers(&config, &[]), ["tagged"]);
    assert_listed(&app, &image(1), 1);
    attach(&app, 4, &image(3));
    cluster.stop(0);
    cluster.stop_metadata();
    assert_eq!(tag_referrers(&config, &[]), ["tagged", "unchanged"]);
    assert_eq!(tag_referrers(&config, &[]), ["unchanged"; 2]);
}

#[test]
fn an_image_under_the_tag_of_referrers_is_not_replaced() {
    let registry = Registry::roadstead(Options::default());
    let app = registry.repository(APP);
    let index = Content::index(Family::Oci, &[image(1)]);
    let taken = [
        (&index, &index),
        (&image(2), &index),
        (&image(3), &image(4)),
    ];
    for (subject, content) in taken {
        app.push(&tag_of(subject), content);
        attach(&app, 5, subject);
    }
    app.push(&tag_of(&image(6)), &index);
    attach(&app, 5, &image(7));
    assert_eq!(
        tag_referrers(&registry.config(), &[]),
        ["failed", "failed", "failed", "tagged"]
    );
    for (subject, content) in taken {
        app.assert_serves(&tag_of(subject), content);
    }
}

#[test]
fn a_listed_signature_can_be_deleted() {
    let (registry, home) = (Registry::roadstead(Options::default()), scratch());
    let (app, config) = (registry.repository(APP), registry.config());
    app.push("v1", &image(1));
    let [first, second] = [2, 3].map(|seed| attach(&app, seed, &image(1)));
    tag_referrers(&config, &[]);
    app.delete_manifest(&digest(&first)).expect_status(202);
    run(&config, &["verify"]).ok();
    run(&config, &["verify", "--repair"]).ok();
    let layout = home.path().join("layout");
    run(&config, &["export"]).arg(&layout).ok();
    assert_eq!(tag_referrers(&config, &[]), ["replaced"]);
    assert_listed(&app, &image(1), 1);
    app.delete_manifest(&digest(&second)).expect_status(202);
    assert_eq!(tag_referrers(&config, &[]), ["replaced"]);
    assert_listed(&app, &image(1), 0);
    run(&config, &["verify"]).ok();
    run(&config, &["import", "--to", "copy"]).arg(&layout).ok();
    let copied = registry
        .repository("copy")
        .referrers(&image(1).root().digest);
    assert_eq!(copied.len(), 1);
}

#[test]
fn retention_removes_the_tag_of_referrers_with_its_image() {
    let rule = "{repositories: ['**'], tags: [kept], keep: {always: true}}, {repositories: ['**'], tags: ['*'], keep: {pushedwithin: 1ms}}";
    let keys = format!("retention: {{interval: 0, undo: 0s, rules: [{rule}]}}");
    let mut registry = Registry::roadstead(Options::default().yaml(&keys));
    let app = registry.repository(APP);
    let [_, removed] = [("kept", 1), ("old", 2)].map(|(tag, seed)| {
        app.push(tag, &image(seed));
        attach(&app, seed + 2, &image(seed))
    });
    registry.stop();
    tag_referrers(&registry.config(), &[]);
    for _ in 0..2 {
        retention(&registry.config(), &["run"]);
        collect(&registry, &[]);
    }
    assert!(!has_any(registry.root(), removed.manifests()));
    registry.restart();
    assert_eq!(
        registry.repository(APP).tags(),
        ["kept", &tag_of(&image(1))]
    );
    assert_listed(&registry.repository(APP), &image(1), 1);
}
