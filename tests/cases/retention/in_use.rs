//! Without any setting, an image that is pulled while it has no tag is in use, at whichever process it was pulled.

use std::path::Path;

use roadstead_tests::registry::command;
use roadstead_tests::{Client, Content, Family, Options, Registry, Repository, wait_until};

use super::runs::{DEADLINE, has_any, retention};
use super::untagged::{collect, digest, image, referrer};
use crate::cluster::nodes::Cluster;

const APP: &str = "team/app";

const KEEP_ALL: &str = "retention: {interval: 0, rules: [{repositories: ['**'], tags: ['*'], keep: {always: true}}]}\n";

/// An index of two platforms, and its signature.
struct SignedIndex {
    index: Content,
    platforms: [Content; 2],
    signature: Content,
}

impl SignedIndex {
    fn push(app: &Repository, tag: &str, seed: u64) -> Self {
        let platforms = [seed, seed + 1].map(image);
        let index = Content::index(Family::Oci, &platforms);
        let signature = referrer(seed + 2, &index);
        app.push(tag, &index);
        app.push(&digest(&signature), &signature);
        Self {
            index,
            platforms,
            signature,
        }
    }

    /// As containerd does after it has resolved the tag, with a check of the signature.
    fn pull(&self, app: &Repository) {
        for content in [&self.index, &self.signature, &self.platforms[0]] {
            pull(app, content);
        }
    }

    fn is_gone(&self, root: &Path) -> bool {
        let mut parts = self.platforms.iter().chain([&self.signature]);
        parts.all(|part| !has_any(root, part.blobs()))
    }

    #[track_caller]
    fn assert_served(&self, app: &Repository) {
        app.assert_serves(&digest(&self.index), &self.index);
        app.assert_serves(&digest(&self.signature), &self.signature);
    }
}

#[track_caller]
fn pull(app: &Repository, content: &Content) {
    app.manifest(&digest(content)).expect_status(200);
}

fn run(config: &Path, words: &[&str]) -> String {
    let command = command().args(words).arg("--config").arg(config);
    command.deadline(DEADLINE).ok().printed()
}

/// The number of untagged images that the saved records show as in use.
fn count_in_use(config: &Path) -> usize {
    let usage = command().args(["usage", "--untagged", "--json", "--config"]);
    let report = usage.arg(config).ok().json();
    let images = report["images"].as_array().expect("a list").iter();
    images.filter(|image| image["state"] == "inuse").count()
}

fn read_only_beside(writer: &Registry, keys: &str) -> Registry {
    let storage = format!(
        "  filesystem: {{rootdirectory: '{}'}}\n  maintenance: {{readonly: {{enabled: true}}}}\n",
        writer.root().display()
    );
    Registry::roadstead(Options::default().storage(storage).yaml(keys))
}

/// Overwrites two builds that were pulled under their tag. Only the first is pulled afterwards.
fn deploy_and_overwrite(writer: &Client, puller: &Client) -> [SignedIndex; 2] {
    let (app, at_puller) = (writer.repository(APP), puller.repository(APP));
    let builds = [10, 20].map(|seed| {
        let build = SignedIndex::push(&app, "latest", seed);
        build.pull(&at_puller);
        build
    });
    app.push("latest", &image(1));

    pull(&at_puller, &builds[0].platforms[0]);
    builds
}

#[test]
fn only_a_pull_without_a_tag_keeps_an_image_from_a_running_collection() {
    let registry = Registry::roadstead(Options::default());
    let [deployed, ordinary] = deploy_and_overwrite(&registry.client(), &registry.client());

    let preview = collect(&registry, &["-m", "--now", "--dry-run"]);
    assert!(preview.contains("in use"), "{preview}");
    assert_eq!(count_in_use(&registry.config()), 1);

    collect(&registry, &["-m", "--now"]);
    assert!(ordinary.is_gone(registry.root()));
    deployed.assert_served(&registry.repository(APP));
}

#[test]
fn a_stopped_collection_keeps_what_a_read_only_server_has_just_served() {
    let mut writer = Registry::roadstead(Options::default());
    let replica = read_only_beside(&writer, "");
    let [deployed, ordinary] = deploy_and_overwrite(&writer.client(), &replica.client());
    let late = image(2);
    writer.repository(APP).push(&digest(&late), &late);
    writer.stop();

    pull(&replica.repository(APP), &late);
    collect(&writer, &["-m"]);

    assert!(ordinary.is_gone(writer.root()));
    deployed.assert_served(&replica.repository(APP));
    replica.repository(APP).assert_serves(&digest(&late), &late);
}

#[test]
fn a_pull_without_a_tag_outlasts_a_later_tag() {
    let mut registry = Registry::roadstead(Options::default());
    let (app, deployed) = (registry.repository(APP), image(1));
    for _ in 0..2 {
        app.push("latest", &deployed);
        pull(&app, &deployed);
        app.push("latest", &image(2));
        if count_in_use(&registry.config()) == 0 {
            pull(&app, &deployed);
            wait_until("the pull is saved", DEADLINE / 6, || {
                count_in_use(&registry.config()) == 1
            });
        }
    }

    registry.stop();
    collect(&registry, &["-m"]);
    assert!(has_any(registry.root(), deployed.blobs()));
}

#[test]
fn a_mark_needs_no_rules_and_ends_with_forget() {
    let mut registry = Registry::roadstead(Options::default());
    let (app, marked) = (registry.repository(APP), image(1));
    app.push("latest", &marked);
    let printed = retention(&registry.config(), &["mark", "team/app:latest"]);
    assert!(printed.contains("use for 30d"), "{printed}");
    app.push("latest", &image(2));
    registry.stop();

    collect(&registry, &["-m"]);
    assert!(has_any(registry.root(), marked.blobs()));

    run(&registry.config(), &["history", "forget", APP]);
    collect(&registry, &[]);
    assert!(!has_any(registry.root(), marked.blobs()));
}

#[test]
fn a_leaked_image_goes_with_its_platforms_and_takes_no_other_along() {
    let registry = Registry::roadstead(Options::default());
    let (app, other) = (registry.repository(APP), image(1));
    app.push(&digest(&other), &other);
    let leaked = SignedIndex::push(&app, "latest", 10);
    leaked.pull(&app);

    let index = digest(&leaked.index);
    app.delete_manifest(&index).expect_status(202);
    let reference = format!("{APP}@{index}");
    run(&registry.config(), &["history", "forget", &reference]);
    pull(&app, &leaked.platforms[0]);
    collect(&registry, &["--now"]);

    assert!(leaked.is_gone(registry.root()));
    app.assert_serves(&digest(&other), &other);
}

/// Pulls an untagged image before and after `history forget`. Returns once the second pull is saved.
fn pull_around_forget(writer: &Client, puller: &Client, config: &Path) -> Content {
    let pinned = image(1);
    writer.repository(APP).push(&digest(&pinned), &pinned);

    for _ in 0..2 {
        run(config, &["history", "forget", APP]);
        assert_eq!(count_in_use(config), 0);

        pull(&puller.repository(APP), &pinned);
        wait_until("the pull is saved", DEADLINE / 6, || {
            count_in_use(config) == 1
        });
    }
    pinned
}

#[test]
fn a_pull_after_forget_counts_at_a_read_only_server() {
    for keys in [KEEP_ALL, ""] {
        let writer = Registry::roadstead(Options::default().yaml(keys));
        let mut replica = read_only_beside(&writer, keys);
        let pinned = pull_around_forget(&writer.client(), &replica.client(), &writer.config());
        replica.kill();

        collect(&writer, &["--now"]);
        writer
            .repository(APP)
            .assert_serves(&digest(&pinned), &pinned);
    }
}

#[test]
fn a_pull_after_forget_or_the_deletion_of_an_index_is_saved_at_each_node() {
    let mut cluster = Cluster::start(0);
    let keys = format!("http:\n  addr: 127.0.0.1:0\n{KEEP_ALL}");
    for _ in 0..2 {
        cluster.add_with(&keys, None);
    }
    let config = cluster.node_with(&keys, None);
    let [leader, other] = [0, 1].map(|node| cluster.node(node).client());
    pull_around_forget(&leader, &other, &config);

    let (app, at_other) = (leader.repository(APP), other.repository(APP));
    let platform = image(2);
    let index = Content::index(Family::Oci, std::slice::from_ref(&platform));
    app.push(&digest(&index), &index);
    pull(&at_other, &platform);
    wait_until("the pull keeps the index", DEADLINE / 6, || {
        count_in_use(&config) == 2
    });

    app.delete_manifest(&digest(&index)).expect_status(202);
    assert_eq!(count_in_use(&config), 1);
    pull(&at_other, &platform);
    wait_until("the pull keeps the platform", DEADLINE / 6, || {
        count_in_use(&config) > 1
    });
}
