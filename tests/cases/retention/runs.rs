//! Retention by commands and by schedule: what goes, what stays, and what comes back.

use std::path::Path;
use std::time::Duration;

use roadstead_tests::registry::command;
use roadstead_tests::{
    Client, Content, Document, Image, Options, Registry, Seaweed, scratch, wait_until,
};
use serde_json::Value;

use crate::cluster::nodes::Cluster;
use crate::operations::{Receiver, observed};

pub(crate) const DEADLINE: Duration = Duration::from_mins(3);

/// Garbage goes within seconds, also untagged manifests.
pub(super) const GC: &str = "gc: {interval: 1s, grace: 1s, window: 2s, untagged: true}\n";

/// Whether the storage has any of these. A request would save them from the collection.
pub(crate) fn has_any(root: &Path, documents: &[Document]) -> bool {
    let blobs = root.join("docker/registry/v2/blobs/sha256");
    let mut digests = documents.iter().map(|it| it.digest.hex());
    digests.any(|hex| {
        let directory = blobs.join(hex.split_at(2).0).join(hex);
        directory.join("data").is_file()
    })
}

fn rules(settings: &str) -> String {
    format!(
        "retention: {{{settings}, rules: [{{repositories: [team/**], tags: ['v*'], keep: {{newest: 1}}}}]}}\n"
    )
}

/// Push times do not matter: some stores tell them in whole seconds.
pub(super) const ONLY_V3: &str = "retention: {interval: 0, rules: [{repositories: [team/**], tags: [v3], keep: {always: true}}, {repositories: [team/**], tags: ['*'], keep: {pushedwithin: 1ms}}]}\n";

/// The output of a command, in another directory than the registry's.
pub(crate) fn retention(config: &Path, arguments: &[&str]) -> String {
    let home = scratch();
    let command = command().arg("retention").args(arguments);
    let command = command.arg("--config").arg(config).deadline(DEADLINE);
    command.dir(home.path()).ok().text()
}

pub(super) fn push(client: &Client, tags: &[&str]) -> Vec<Content> {
    let pushed = tags.iter().zip(1..).map(|(tag, seed)| {
        let image = Image::new(seed).build();
        client.repository("team/app").push(tag, &image);
        image
    });
    pushed.collect()
}

/// A preview changes nothing; a run removes the old tags; a restoration brings them back.
fn is_removed_and_restored(client: &Client, config: &Path) {
    let images = push(client, &["v1", "v2", "v3"]);
    let repository = client.repository("team/app");
    let previewed = retention(config, &["preview"]);
    assert!(
        previewed.contains("2 of 3 tags would be removed"),
        "{previewed}"
    );
    assert_eq!(repository.tags(), ["v1", "v2", "v3"]);
    let printed = retention(config, &["run"]);
    assert!(printed.contains("team/app:v1 removed: "), "{printed}");
    assert_eq!(repository.tags(), ["v3"]);
    let listed = retention(config, &["restore"]);
    assert!(listed.contains("2 tags can be restored"), "{listed}");
    let restored = retention(config, &["restore", "team/app:v1"]);
    assert!(restored.contains("1 tag restored"), "{restored}");
    assert_eq!(repository.tags(), ["v1", "v3"]);
    repository.assert_serves("v1", &images[0]);
}

#[test]
fn a_registry_removes_and_restores_tags_on_request() {
    let options = Options::default().yaml(ONLY_V3);
    let mut registry = Registry::roadstead(options);
    is_removed_and_restored(&registry.client(), &registry.config());
    registry.stop();
    let restored = retention(&registry.config(), &["restore", "team/app"]);
    assert!(restored.contains("team/app:v2 restored"), "{restored}");
    registry.restart();
    assert_eq!(registry.repository("team/app").tags(), ["v1", "v2", "v3"]);
}

#[test]
fn a_cluster_removes_and_restores_tags_on_request() {
    let mut cluster = Cluster::start(0);
    let keys = format!("http:\n  addr: 127.0.0.1:0\n{ONLY_V3}");
    for _ in 0..2 {
        cluster.add_with(&keys, None);
    }
    let config = cluster.node_with(&keys, None);
    is_removed_and_restored(&cluster.node(1).client(), &config);
}

#[test]
fn a_registry_on_a_bucket_removes_and_restores_tags_on_request() {
    roadstead_tests::shorten_protocol_times();
    let seaweed = Seaweed::start();
    let options = Options::default().storage(seaweed.storage("retained"));
    let registry = Registry::roadstead(options.yaml(ONLY_V3));
    is_removed_and_restored(&registry.client(), &registry.config());
}

#[test]
fn a_preview_has_the_reason_for_each_tag() {
    let registry = Registry::roadstead(Options::default().yaml(&rules("interval: 0")));
    push(&registry.client(), &["test", "v1", "v2"]);
    let objects = retention(&registry.config(), &["preview", "--json"]);
    let objects = objects.lines().map(serde_json::from_str);
    let objects: Vec<Value> = objects
        .collect::<Result<_, _>>()
        .expect("JSON in each line");
    let field = |name: &str| -> Vec<String> {
        let fields = objects.iter().map(|object| object[name].as_str());
        fields
            .map(|text| text.expect("a text").to_owned())
            .collect()
    };
    assert_eq!(field("tag"), ["test", "v1", "v2"]);
    assert_eq!(field("decision"), ["keep", "remove", "keep"]);
    let reasons = field("reason");
    assert!(reasons[0].contains("no rule"), "{reasons:?}");
    assert!(reasons[1].contains("number 2"), "{reasons:?}");
    assert!(
        reasons[2].starts_with("rule 1:") && reasons[2].contains("newest 1"),
        "{reasons:?}"
    );
}

/// While the registry collects garbage all the time, untagged manifests too.
#[test]
fn a_collection_spares_images_whose_tags_can_be_restored() {
    let options = Options::default().yaml(GC).yaml(&rules("interval: 0"));
    let registry = Registry::roadstead(options);
    let images = push(&registry.client(), &["v1", "v2"]);
    retention(&registry.config(), &["run"]);
    let other = registry.repository("other");
    let lost = Image::new(9).build();
    other.push("lost", &lost);
    other.delete_manifest("lost").expect_status(202);
    wait_until("a collection removes other garbage", DEADLINE, || {
        !has_any(registry.root(), lost.manifests()) && !has_any(registry.root(), lost.blobs())
    });
    retention(&registry.config(), &["restore", "team/app"]);
    registry
        .repository("team/app")
        .assert_serves("v1", &images[0]);
}

/// By default, a collection keeps untagged manifests: only those go whose tags retention removed.
#[test]
fn a_scheduled_run_frees_the_space_of_old_images() {
    let gc = GC.replace("untagged: true", "untagged: false");
    let options = Options::default().yaml(&gc);
    let registry = Registry::roadstead(options.yaml(&rules("interval: 1s, undo: 0s")));
    let repository = registry.repository("team/app");
    let pinned = Image::new(7).build();
    repository.push(&pinned.root().digest.to_string(), &pinned);
    let images = push(&registry.client(), &["v1", "v2"]);
    wait_until("the old image is collected", DEADLINE, || {
        let (manifests, blobs) = (images[0].manifests(), images[0].blobs());
        !has_any(registry.root(), manifests) && !has_any(registry.root(), blobs)
    });
    assert_eq!(repository.tags(), ["v2"]);
    repository.assert_serves("v2", &images[1]);
    repository.assert_serves(&pinned.root().digest.to_string(), &pinned);
}

#[test]
fn each_removal_has_an_event_an_audit_line_and_a_count() {
    let receiver = Receiver::start();
    let (registry, debug) = observed(&format!("{ONLY_V3}{}", receiver.endpoint_settings()));
    push(&registry.client(), &["v1", "v3"]);
    retention(&registry.config(), &["run"]);
    retention(&registry.config(), &["restore", "team/app"]);
    let event = std::iter::repeat_with(|| receiver.next()).find(|it| it["action"] == "delete");
    assert_eq!(event.expect("an event")["target"]["tag"], "v1");
    for audit in ["audit=retention", "audit=restore"] {
        wait_until(audit, DEADLINE, || {
            registry
                .log()
                .lines()
                .any(|line| line.contains(audit) && line.contains("tag=v1"))
        });
    }
    let metrics = debug.get("/metrics").text();
    for name in ["runs", "removed_tags", "restored_tags"] {
        let line = format!("roadstead_retention_{name}_total 1\n");
        assert!(metrics.contains(&line), "{line}");
    }
}

#[test]
fn a_scheduled_run_empties_no_repository() {
    let rules = ONLY_V3.replace("interval: 0", "interval: 1s");
    let (registry, debug) = observed(&rules);
    let images = push(&registry.client(), &["v1", "v2"]);
    let signature = format!("sha256-{}.sig", images[0].root().digest.hex());
    let (app, other) = (
        registry.repository("team/app"),
        registry.repository("team/other"),
    );
    app.push(&signature, &Image::new(9).build());
    other.push("v3", &images[0]);
    other.push("old", &images[1]);
    wait_until("other repositories do not wait", DEADLINE, || {
        other.tags() == ["v3"]
    });
    assert_eq!(app.tags(), [signature.as_str(), "v1", "v2"]);
    wait_until("the metric counts the tags", DEADLINE, || {
        let metrics = debug.get("/metrics").text();
        metrics.contains("roadstead_retention_waiting_tags 2\n")
    });
    let log = registry.log();
    let is_named = |line: &str| line.contains("no rule keeps") && line.contains("team/app");
    assert!(log.lines().any(is_named), "{log}");
    retention(&registry.config(), &["run"]);
    assert_eq!(app.tags(), [signature]);
}

#[test]
fn a_preview_and_the_first_run_name_patterns_that_match_nothing() {
    let mut before = Registry::roadstead(Options::default());
    push(&before.client(), &["v1", "latest"]);
    before.stop();
    let rules = "retention: {interval: 1s, rules: [{repositories: [team/**, taem/**], tags: [latest, 'r-*'], keep: {always: true}}]}\n";
    let registry = Registry::roadstead(Options::default().root(before.root()).yaml(rules));
    let preview = retention(&registry.config(), &["preview"]);
    let warnings = preview.lines().filter(|line| line.starts_with("warning"));
    let expected = [
        "warning: rule 1: the pattern \"taem/**\" matches no repository",
        "warning: rule 1: the pattern \"r-*\" matches no tag",
    ];
    assert_eq!(warnings.collect::<Vec<_>>(), expected);
    wait_until("the log names them", DEADLINE, || {
        let log = registry.log();
        log.contains("taem/**") && log.contains("matches no tag")
    });
}
