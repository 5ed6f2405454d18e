//! `roadstead restore`, `history.undo` and `history forget`.

mod accidents;
mod dates;
mod operator;
mod repetitions;

use std::path::Path;

use roadstead_tests::registry::command;
use roadstead_tests::site::FOLLOWING;
use roadstead_tests::{
    Client, Content, Family, FaultProxy, Options, Registry, Seaweed, Site, scratch, seaweed,
};
use serde_json::Value;

use crate::cluster::nodes::Cluster;
use crate::collecting::full::SmallDisk;
use crate::operations::Receiver;
use crate::retention::runs::{DEADLINE, has_any, retention};
use crate::retention::untagged::{collect, digest, image, referrer};

const UNDO: &str = "history: {undo: 7d}\n";

fn run(config: &Path, words: &str) -> Value {
    let command = command()
        .args(words.split(' '))
        .args(["--json", "--config"]);
    let ended = command.arg(config).deadline(DEADLINE).output();
    serde_json::from_str(&ended.text()).expect("a document")
}

#[track_caller]
fn succeeds(config: &Path, words: &str) -> Value {
    let document = run(config, words);
    assert!(document["error"].is_null(), "{document}");
    document
}

#[track_caller]
fn fails(config: &Path, words: &str, reason: &str) {
    let document = run(config, words);
    assert!(
        document["error"].is_string() && document.to_string().contains(reason),
        "{document}"
    );
}

/// An index with two tags and two kinds of signatures, by their references.
fn signed() -> [(String, Content); 4] {
    let index = Content::index(Family::Oci, &[1, 2].map(image));
    let signature = referrer(3, &index);
    [
        (
            format!("sha256-{}.sig", index.root().digest.hex()),
            image(4),
        ),
        ("v1".to_owned(), index.clone()),
        ("prod".to_owned(), index),
        (digest(&signature), signature),
    ]
}

/// Returns the digest of the index.
fn push_and_delete(client: &Client) -> String {
    let (app, all) = (client.repository("app"), signed());
    for (reference, content) in &all {
        app.push(reference, content);
    }
    for content in [&all[0].1, &all[1].1, &all[3].1, &image(1), &image(2)] {
        app.delete_manifest(&digest(content)).expect_status(202);
    }
    digest(&all[1].1)
}

fn assert_whole(client: &Client) {
    for (reference, content) in &signed() {
        client.repository("app").assert_serves(reference, content);
    }
}

#[test]
fn an_overwrite_is_undone() {
    let registry = Registry::roadstead(Options::default());
    let (app, config) = (registry.repository("app"), &registry.config());
    for seed in 1..=3 {
        app.push("v1", &image(seed));
    }
    let planned = succeeds(config, "restore app:v1 --dry-run");
    assert_eq!(planned["restored"][0]["digest"], digest(&image(2)));
    succeeds(config, "restore app:v1");
    app.assert_serves("v1", &image(2));
    succeeds(
        config,
        &format!("restore app:v1 --digest {}", digest(&image(1))),
    );
    app.assert_serves("v1", &image(1));
    fails(config, "restore app:v2", "nothing to undo");
    fails(config, "restore app", "--since");
}

#[test]
fn a_deletion_is_undone_on_a_full_disk_which_still_takes_no_push() {
    let (disk, receiver) = (SmallDisk::with_inodes(3000), Receiver::start());
    let options = Options::default().root(disk.root()).yaml(UNDO);
    let options = options.env("REGISTRY_HTTP_HOST", "https://registry.example");
    let mut registry = Registry::roadstead(Options::default().root(disk.root()).yaml(UNDO));
    registry.repository("app").push("v1", &image(1));
    let deleted = registry
        .repository("app")
        .delete_manifest(&digest(&image(1)));
    deleted.expect_status(202);
    registry.stop();
    let registry = Registry::roadstead(options.yaml(&receiver.endpoint_settings()));
    disk.fill();
    let (client, layer) = (registry.client(), image(2).blobs()[1].clone());
    let path = format!("/v2/app/blobs/uploads/?digest={}", layer.digest);
    let push = || client.call("POST", &path).body(layer.bytes.clone()).send();
    push().expect_status(503);
    succeeds(&registry.config(), "restore app:v1");
    assert_eq!(client.get("/readyz").json()["cause"], "full");
    let url = format!(
        "https://registry.example/v2/app/manifests/{}",
        digest(&image(1))
    );
    assert_eq!(receiver.next()["target"]["url"], url);
    registry.repository("app").assert_serves("v1", &image(1));
    push().expect_status(503);
}

#[test]
fn an_image_is_checked_once_for_all_its_restored_tags() {
    let seaweed = Seaweed::start();
    let proxy = FaultProxy::to(seaweed.addr());
    let storage = seaweed::storage(&proxy.addr().to_string(), "many-restored");
    let registry = Registry::roadstead(Options::default().storage(storage));
    let (app, content) = (registry.repository("app"), image(1));
    app.push("v0", &content);
    for tag in 1..20 {
        let tagged = app.push_manifest(&format!("v{tag}"), content.root());
        tagged.expect_status(201);
    }
    app.delete_manifest(&digest(&content)).expect_status(202);
    let layer = content.blobs()[1].digest.hex();
    let _earlier = proxy.seen();
    succeeds(&registry.config(), "restore app --since 1h");
    assert_eq!(app.tags().len(), 20);
    let asked = proxy.seen().iter().filter(|it| it.contains(layer)).count();
    assert!((1..10).contains(&asked), "{asked} requests");
}

#[test]
fn a_script_is_undone_in_a_cluster_on_a_bucket() {
    roadstead_tests::shorten_protocol_times();
    let (seaweed, mut cluster) = (Seaweed::start(), Cluster::start(0));
    cluster.store_in(seaweed.storage("undo"));
    let keys = format!("http:\n  addr: 127.0.0.1:0\n{UNDO}");
    for _ in 0..2 {
        cluster.add_with(&keys, None);
    }
    let config = &cluster.node_with(&keys, None);
    push_and_delete(&cluster.node(1).client());
    let app = cluster.node(1).client().repository("app");
    app.push("prod", &image(8));
    app.push("new", &image(9));
    succeeds(config, "restore app --since 1h");
    assert_whole(&cluster.node(0).client());
    app.assert_serves("new", &image(9));
}

#[test]
fn collections_spare_deleted_and_overwritten_images_until_they_are_forgotten() {
    let rules = "retention: {interval: 0, inuse: 0, rules: [{repositories: [app], tags: ['*'], keep: {always: true}}]}\n";
    let mut registry = Registry::roadstead(Options::default().yaml(UNDO).yaml(rules));
    let (config, index) = (&registry.config(), push_and_delete(&registry.client()));
    for seed in [8, 9] {
        registry.repository("app").push("latest", &image(seed));
    }
    retention(config, &["run"]);
    registry.stop();
    let collected = command().args(["garbage-collect", "-m"]).arg(config).ok();
    let warnings = &collected.stderr;
    assert!(!format!("{warnings}{}", collected.text()).contains("lacks"));
    succeeds(config, &format!("restore app@{index}"));
    succeeds(config, "restore app:latest");
    registry.restart();
    assert_whole(&registry.client());
    registry
        .repository("app")
        .assert_serves("latest", &image(8));

    push_and_delete(&registry.client());
    succeeds(config, &format!("history forget app@{index}"));
    fails(config, "restore app:v1", "forget");
    registry.stop();
    collect(&registry, &["-m"]);
    assert!(!has_any(registry.root(), signed()[1].1.blobs()));
    assert!(has_any(registry.root(), image(9).blobs()));

    // A command without the setting follows the last server.
    let bare = command().args(["garbage-collect", "-m"]);
    bare.env("REGISTRY_STORAGE_FILESYSTEM_ROOTDIRECTORY", registry.root())
        .ok();
    assert!(has_any(registry.root(), image(9).blobs()));

    let options = Options::default().root(registry.root());
    let mut ended = Registry::roadstead(options.yaml("history: {undo: 0s}"));
    ended.stop();
    collect(&ended, &["-m"]);
    assert!(!has_any(registry.root(), image(9).blobs()));
}

#[test]
fn a_collection_spares_the_losers_of_simultaneous_pushes_to_one_tag() {
    let mut registry = Registry::roadstead(Options::default().yaml(UNDO));
    let (app, images) = (
        registry.repository("app"),
        (1..=16).map(image).collect::<Vec<_>>(),
    );
    for content in &images {
        app.push(&digest(content), content);
    }
    // The first round creates the tag, and the second overwrites it.
    for round in images.chunks(8) {
        let together = std::sync::Barrier::new(round.len());
        std::thread::scope(|threads| {
            for content in round {
                let (app, together) = (registry.repository("app"), &together);
                threads.spawn(move || {
                    together.wait();
                    app.push_manifest("v1", content.root()).expect_status(201);
                });
            }
        });
    }
    registry.stop();
    collect(&registry, &["-m"]);
    registry.restart();
    for content in &images {
        let restore = format!("restore app:v1 --digest {}", digest(content));
        succeeds(&registry.config(), &restore);
        registry.repository("app").assert_serves("v1", content);
    }
}

#[test]
fn a_forgotten_image_goes_although_its_platform_was_pulled_until_it_is_pushed_again() {
    let rules =
        "retention: {interval: 0, rules: [{repositories: [ci], tags: ['*'], keep: {newest: 1}}]}\n";
    let mut registry = Registry::roadstead(Options::default().yaml(rules));
    let (index, platform) = (Content::index(Family::Oci, &[image(1)]), digest(&image(1)));
    for is_forgotten in [true, false] {
        let app = registry.repository("app");
        app.push("v1", &index);
        app.delete_manifest(&digest(&index)).expect_status(202);
        app.assert_serves(&platform, &image(1));
        if is_forgotten {
            let words = format!("history forget app@{}", digest(&index));
            succeeds(&registry.config(), &words);
        }
        registry.stop();
        collect(&registry, &["-m"]);
        assert_eq!(has_any(registry.root(), image(1).blobs()), !is_forgotten);
        registry.restart();
    }
}

#[test]
fn the_present_undo_decides() {
    let root = scratch();
    let start = |history: &str, undo: &str| {
        let yaml = format!(
            "history: {{undo: {history}}}\nretention: {{interval: 0, {undo} rules: [{{repositories: [app], tags: [v3], keep: {{always: true}}}}, {{repositories: [app], tags: ['*'], keep: {{pushedwithin: 1ms}}}}]}}\n"
        );
        Registry::roadstead(Options::default().root(root.path()).yaml(&yaml))
    };
    let mut registry = start("1ms", "");
    let app = registry.repository("app");
    for seed in 1..=3 {
        app.push(&format!("v{seed}"), &image(seed));
    }
    retention(&registry.config(), &["run"]);
    app.delete_manifest(&digest(&image(1))).expect_status(202);
    registry.stop();
    for (history, undo, kept) in [
        ("7d", "", [true, true]),
        ("7d", "undo: 0s,", [true, false]),
        ("0s", "", [false, false]),
    ] {
        let mut registry = start(history, undo);
        registry.stop();
        collect(&registry, &["-m"]);
        assert_eq!(
            [1, 2].map(|it| has_any(root.path(), image(it).blobs())),
            kept
        );
    }
}

#[test]
fn a_repository_gets_only_the_content_that_it_had() {
    let root = scratch();
    let options = || Options::default().root(root.path());
    let mut lax = Registry::roadstead(options().yaml("validation: {manifests: {layers: none}}\n"));
    let (app, other, private) = (lax.repository("app"), lax.repository("other"), image(7));
    for (reference, content) in &signed() {
        other.push(reference, content);
    }
    other.push("private", &private);
    let stranger = format!("restore app@{}", digest(&private));
    fails(&lax.config(), &stranger, "does not prove");
    app.push_manifest("named", private.root())
        .expect_status(201);
    app.delete_manifest(&digest(&private)).expect_status(202);
    app.push("collected", &image(8));
    app.delete_manifest(&digest(&image(8))).expect_status(202);
    let index = push_and_delete(&lax.client());
    lax.stop();
    collect(&lax, &[]);

    let registry = Registry::roadstead(options());
    let (app, config) = (registry.repository("app"), &registry.config());
    fails(config, "restore app:named", "does not prove");
    app.blob(&private.blobs()[0].digest).expect_status(404);
    fails(config, "restore app:collected", "was collected");
    succeeds(config, &format!("restore app@{index}"));
    assert_whole(&registry.client());
}

#[test]
fn a_refused_image_leaves_no_platform() {
    let all = signed().map(|it| it.1.documents().map(|it| it.bytes.len()).sum::<usize>());
    let limit = all[0] + all[1] + all[3] + 10;
    let yaml = format!(
        "{UNDO}quotas: [{{prefix: app, limit: {limit}B}}]\nimmutable: [{{repositories: [app], tags: [v1]}}]\n"
    );
    let registry = Registry::roadstead(Options::default().yaml(&yaml));
    let (app, config) = (registry.repository("app"), &registry.config());
    push_and_delete(&registry.client());
    app.push("v1", &image(8));
    app.push("v2", &image(9));
    fails(config, "restore app:v1", "immutable");
    fails(config, "restore app:prod", "quota");
    for seed in [1, 2] {
        app.manifest(&digest(&image(seed))).expect_status(404);
    }
}

#[test]
fn a_followed_deletion_is_undone_at_both_sites() {
    let ((eu, us), index) = (Site::pair(FOLLOWING), &signed()[1].1);
    let app = us.repository("team/app");
    app.push("v1", index);
    eu.wait_for_tag("team/app", "v1", index);
    app.delete_manifest(&digest(index)).expect_status(202);
    // The tag goes before the manifest, and a restoration between the two loses against the deletion.
    eu.wait_for("the manifest is gone", || !eu.stores("team/app", index));
    eu.command(&["restore", "team/app:v1"]).ok();
    us.wait_for_tag("team/app", "v1", index);
    app.assert_serves("v1", index);
}

#[test]
fn a_tag_that_retention_removed_returns_and_stays() {
    let rules = "retention: {interval: 0, undo: 0s, rules: [{repositories: [app], tags: ['*'], keep: {newest: 1}}]}\n";
    let registry = Registry::roadstead(Options::default().yaml(rules));
    let (app, config) = (registry.repository("app"), &registry.config());
    app.push("v1", &image(1));
    app.push("v2", &image(2));
    retention(config, &["run"]);
    assert_eq!(app.tags(), ["v2"]);
    succeeds(config, "restore app:v1");
    retention(config, &["run"]);
    assert_eq!(app.tags(), ["v1", "v2"]);
}
