//! Tags that vanish without a deletion keep their content, and are a problem in the status.

use std::fs;
use std::path::{Path, PathBuf};

use roadstead_tests::registry::command;
use roadstead_tests::{Client, Content, Family, Image, Options, Output, Registry};

use crate::cluster::nodes::Cluster;
use crate::retention::runs::has_any;

/// A directory of repositories on a disk of its own.
struct Disk {
    mount_point: PathBuf,
    aside: PathBuf,
}

impl Disk {
    fn unmount(root: &Path) -> Self {
        let disk = Self {
            mount_point: root.join("docker/registry/v2/repositories/team"),
            aside: root.with_extension("disk"),
        };
        fs::rename(&disk.mount_point, &disk.aside).expect("a directory");
        fs::create_dir(&disk.mount_point).expect("a mount point");
        disk
    }

    fn mount(self) {
        fs::remove_dir_all(&self.mount_point).expect("a mount point");
        fs::rename(self.aside, self.mount_point).expect("a directory");
    }
}

/// Returns a multi-platform image, and its signature without a tag.
fn push(client: &Client) -> [Content; 2] {
    client
        .repository("other")
        .push("v1", &Image::new(9).build());

    let platforms = [
        Image::new(1).build(),
        Image::new(2).architecture("arm64").build(),
    ];
    let image = Content::index(Family::Oci, &platforms);
    let signature = Image::new(3).subject(image.root()).build();

    let app = client.repository("team/app");
    app.push("v1", &image);
    app.push(signature.root().digest.as_str(), &signature);
    [image, signature]
}

#[track_caller]
fn assert_whole(client: &Client, [image, signature]: &[Content; 2]) {
    let app = client.repository("team/app");
    app.assert_serves("v1", image);
    app.assert_serves(signature.root().digest.as_str(), signature);
}

#[track_caller]
fn run(config: &Path, words: &[&str]) {
    command().args(words).arg("--config").arg(config).ok();
}

#[track_caller]
fn collect(config: &Path) {
    run(config, &["garbage-collect", "--now", "-m"]);
}

fn status(config: &Path) -> Output {
    command().args(["status", "--config"]).arg(config).output()
}

#[track_caller]
fn assert_problem(config: &Path, is_expected: bool) {
    let status = status(config);
    let printed = status.printed();

    assert_eq!(printed.contains("team/app"), is_expected, "{printed}");
    assert!(!(is_expected && status.status.success()), "{printed}");
}

/// The files of notes that name a missing tag.
fn notes(root: &Path) -> Vec<PathBuf> {
    let journals = fs::read_dir(root.join("roadstead/journal"))
        .into_iter()
        .flatten();
    let files = journals
        .flat_map(|journal| fs::read_dir(journal.expect("a journal").path()).expect("a journal"));
    files
        .map(|file| file.expect("a file").path())
        .filter(|file| fs::read_to_string(file).is_ok_and(|text| text.contains("missing_tag")))
        .collect()
}

/// Moves the moment at which the loss was noticed into the past.
fn age_notes(root: &Path, days: u64) {
    let files = notes(root);
    assert!(!files.is_empty(), "a collection has noted the loss");

    for file in files {
        let mut lines = Vec::new();
        for line in fs::read_to_string(&file).expect("a file").lines() {
            let mut note: serde_json::Value = serde_json::from_str(line).expect("JSON");
            for field in ["since", "until"] {
                note[field] = (note[field].as_u64().expect("a time") - days * 86_400_000).into();
            }
            lines.push(note.to_string());
        }
        fs::write(file, lines.join("\n")).expect("a file");
    }
}

#[test]
fn a_running_registry_keeps_and_reports_the_images_of_an_unmounted_disk() {
    roadstead_tests::shorten_protocol_times();
    let registry = Registry::roadstead(Options::default());
    let config = registry.config();
    let pushed = push(&registry.client());

    let disk = Disk::unmount(registry.root());
    assert_problem(&config, true);
    collect(&config);
    assert!(!notes(registry.root()).is_empty());

    disk.mount();
    assert_problem(&config, false);
    assert_whole(&registry.client(), &pushed);

    // Nothing holds the image after its return.
    registry
        .repository("team/app")
        .delete_manifest("v1")
        .expect_status(202);
    collect(&config);
    assert!(!has_any(registry.root(), pushed[0].blobs()));
}

#[test]
fn a_cluster_keeps_the_images_of_an_unmounted_disk_until_they_are_forgotten() {
    roadstead_tests::shorten_protocol_times();
    let cluster = Cluster::start(2);
    let config = cluster.node_with("http:\n  addr: 127.0.0.1:0\n", None);
    let pushed = push(&cluster.node(1).client());

    let _disk = Disk::unmount(&cluster.root());
    collect(&config);
    assert!(
        pushed
            .iter()
            .all(|content| has_any(&cluster.root(), content.blobs()))
    );
    assert_problem(&config, true);

    run(&config, &["history", "forget", "team/app"]);
    assert_problem(&config, false);
    collect(&config);
    assert!(
        !pushed
            .iter()
            .any(|content| has_any(&cluster.root(), content.blobs()))
    );
}

#[test]
fn vanished_tags_keep_their_images_for_seven_days_from_each_loss() {
    let mut registry = Registry::roadstead(Options::default().yaml("history: {undo: 0s}"));
    let (config, root) = (registry.config(), registry.root().to_owned());
    let pushed = push(&registry.client());
    registry.stop();

    let disk = Disk::unmount(&root);
    run(&config, &["garbage-collect"]);
    age_notes(&root, 6);
    collect(&config);
    disk.mount();
    registry.restart();
    assert_whole(&registry.client(), &pushed);
    registry.stop();

    // The return ends the first period.
    age_notes(&root, 2);
    collect(&config);
    let _disk = Disk::unmount(&root);
    collect(&config);
    assert!(has_any(&root, pushed[0].blobs()));

    age_notes(&root, 8);
    collect(&config);
    assert!(!pushed.iter().any(|content| has_any(&root, content.blobs())));
}

#[test]
fn a_push_onto_the_empty_mount_point_costs_no_image_on_the_disk() {
    let mut registry = Registry::roadstead(Options::default());
    let pushed = push(&registry.client());

    let disk = Disk::unmount(registry.root());
    registry
        .repository("team/app")
        .push("v1", &Image::new(4).build());
    registry.stop();
    collect(&registry.config());

    disk.mount();
    registry.restart();
    assert_whole(&registry.client(), &pushed);
}

#[test]
fn an_image_that_the_cncf_registry_has_deleted_is_no_problem() {
    let mut registry = Registry::roadstead(Options::default());
    let [image, _signature] = push(&registry.client());
    registry.stop();

    let mut reference = Registry::reference(registry.root());
    let app = reference.repository("team/app");
    app.delete_manifest(image.root().digest.as_str())
        .expect_status(202);
    reference.stop();

    registry.restart();
    let status = status(&registry.config()).printed();
    assert!(status.contains("All is well"), "{status}");
}

#[test]
fn an_image_in_use_outlasts_a_missing_repository_without_tags() {
    let registry = Registry::roadstead(Options::default());
    let (app, image) = (registry.repository("team/app"), Image::new(1).build());
    let digest = image.root().digest.as_str();
    registry
        .repository("other")
        .push("v1", &Image::new(9).build());
    app.push(digest, &image);
    app.assert_serves(digest, &image);

    let disk = Disk::unmount(registry.root());
    collect(&registry.config());
    disk.mount();

    assert!(has_any(registry.root(), image.blobs()));
    app.assert_serves(digest, &image);
}

#[test]
fn retention_keeps_the_signature_of_a_missing_image_in_another_repository() {
    let rules = "retention: {interval: 0, rules: [{repositories: ['**'], tags: ['pr-*'], keep: {newest: 1}}]}";
    let registry = Registry::roadstead(Options::default().yaml(rules));
    let [image, _referrer] = push(&registry.client());
    let tag = format!("sha256-{}.sig", image.root().digest.hex());
    let other = registry.repository("other");
    other.push(&tag, &Image::new(4).build());

    let disk = Disk::unmount(registry.root());
    run(&registry.config(), &["retention", "run"]);
    disk.mount();

    assert!(other.tags().contains(&tag));
}
