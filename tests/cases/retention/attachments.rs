//! Signatures and SBOMs stay as long as their image, and no longer.

use std::path::Path;

use roadstead_tests::registry::command;
use roadstead_tests::{Client, Content, Document, Family, Options, Registry, Seaweed, wait_until};

use super::runs::{DEADLINE, has_any, retention};
use super::untagged::{collect, digest, image, referrer};
use crate::cluster::nodes::Cluster;

const LATEST: &str = "{repositories: [team/**], tags: [latest], keep: {always: true}}, {repositories: [team/**], tags: ['*'], keep: {pushedwithin: 1ms}}";

fn rules(settings: &str) -> String {
    format!("retention: {{interval: 0, {settings} rules: [{LATEST}]}}\n")
}

fn tag_of(subject: &Document, ending: &str) -> String {
    format!("sha256-{}{ending}", subject.digest.hex())
}

fn signatures_go_with_a_deleted_image(client: &Client, config: &Path) {
    let [app, signatures, other] =
        ["team/app", "team/signatures", "other"].map(|it| client.repository(it));
    let [kept, deleted, elsewhere, coming] = [1, 2, 3, 4].map(image);
    app.push("latest", &kept);
    app.push("old", &deleted);
    other.push("v1", &elsewhere);
    let gone = tag_of(deleted.root(), ".sig");
    let staying = [
        format!("cve-{}", tag_of(kept.root(), ".att")),
        tag_of(elsewhere.root(), ".sig"),
        tag_of(coming.root(), ".sig"),
    ];
    for (tag, seed) in staying.iter().chain([&gone]).zip(10..) {
        app.push(tag, &image(seed));
        signatures.push(tag, &image(seed));
    }
    app.delete_manifest(&digest(&deleted)).expect_status(202);
    // A bucket tells its time in whole seconds.
    wait_until("the signatures of the deleted image go", DEADLINE, || {
        retention(config, &["run"]);
        !app.tags().contains(&gone) && !signatures.tags().contains(&gone)
    });
    let mut expected = staying.to_vec();
    expected.sort();
    assert_eq!(signatures.tags(), expected);
    assert_eq!(app.tags().len(), staying.len() + 1);
    retention(config, &["restore", &format!("team/app:{gone}")]);
    app.assert_serves(&gone, &image(13));
}

#[test]
fn a_signature_goes_when_its_image_is_nowhere() {
    let registry = Registry::roadstead(Options::default().yaml(&rules("")));
    signatures_go_with_a_deleted_image(&registry.client(), &registry.config());
}

#[test]
fn a_signature_goes_when_its_image_is_nowhere_in_a_cluster_on_a_bucket() {
    roadstead_tests::shorten_protocol_times();
    let seaweed = Seaweed::start();
    let mut cluster = Cluster::start(0);
    cluster.store_in(seaweed.storage("signatures"));
    let keys = format!("http:\n  addr: 127.0.0.1:0\n{}", rules(""));
    for _ in 0..2 {
        cluster.add_with(&keys, None);
    }
    let config = cluster.node_with(&keys, None);
    signatures_go_with_a_deleted_image(&cluster.node(1).client(), &config);
}

#[test]
fn after_the_window_only_certain_attachments_of_unknown_images_go() {
    let rules = "gc: {window: 0s}
retention: {interval: 0, rules: [{repositories: ['**'], tags: ['*', '*.att'], keep: {always: true}}]}";
    let registry = Registry::roadstead(Options::default().yaml(rules));
    let (app, foreign) = (
        registry.repository("team/app"),
        registry.repository("foreign"),
    );
    let (unknown, source) = (image(1), image(2));
    let list = Content::index(Family::Oci, &[referrer(3, &unknown)]);
    let [signature, attestation, referrers] =
        [".sig", ".att", ""].map(|it| tag_of(unknown.root(), it));
    let built = tag_of(source.root(), "");
    app.push("latest", &image(4));
    app.push(&referrers, &list);
    app.push(&built, &Content::index(Family::Oci, &[image(5)]));
    for tag in [&signature, &attestation] {
        app.push(tag, &image(6));
    }
    foreign.push(&signature, &image(6));
    wait_until("the attachments go", DEADLINE, || {
        retention(&registry.config(), &["run"]);
        !app.tags().contains(&signature)
    });
    let mut expected = ["latest".to_owned(), attestation, built];
    expected.sort();
    assert_eq!(app.tags(), expected);
    assert_eq!(foreign.tags(), [signature]);
}

#[test]
fn chains_of_attachments_go_with_their_image() {
    let mut registry = Registry::roadstead(Options::default().yaml(&rules("undo: 0s,")));
    let app = registry.repository("team/app");
    let [kept, removed, deleted] = [1, 2, 3].map(image);
    app.push("latest", &kept);
    app.push("v1", &removed);
    app.push(&tag_of(removed.root(), ".imgpkg"), &removed);
    app.push("v2", &deleted);
    let [staying, first, second] =
        [(&kept, 10), (&removed, 20), (&deleted, 30)].map(|(subject, seed)| {
            let sbom = referrer(seed, subject);
            let (signature, tagged) = (referrer(seed + 1, &sbom), image(seed + 2));
            app.push(&digest(&sbom), &sbom);
            app.push(&digest(&signature), &signature);
            app.push(&tag_of(sbom.root(), ".sig"), &tagged);
            [sbom, signature, tagged]
        });
    app.delete_manifest(&digest(&deleted)).expect_status(202);
    registry.stop();
    for _ in 0..2 {
        retention(&registry.config(), &["run"]);
        collect(&registry, &[]);
    }
    let is_stored = |content: &Content| has_any(registry.root(), content.manifests());
    assert!(
        !is_stored(&removed),
        "a tag of its own digest keeps no image"
    );
    assert_eq!(
        first.each_ref().map(is_stored),
        [false; 3],
        "after retention"
    );
    assert_eq!(
        second.each_ref().map(is_stored),
        [false; 3],
        "after a deletion"
    );
    assert_eq!(staying.each_ref().map(is_stored), [true; 3]);
}

#[test]
fn the_signature_of_a_collected_image_begins_no_second_undo() {
    let mut registry = Registry::roadstead(Options::default().yaml(&rules("undo: 7d,")));
    let app = registry.repository("team/app");
    let [kept, signed, signature, later_attestation] = [1, 2, 3, 4].map(image);
    app.push("latest", &kept);
    app.push("v1", &signed);
    app.push(&tag_of(signed.root(), ".sig"), &signature);
    retention(&registry.config(), &["run"]);
    command()
        .args(["history", "forget", "team/app", "--config"])
        .arg(registry.config())
        .ok();
    registry.stop();
    collect(&registry, &[]);

    registry.restart();
    let app = registry.repository("team/app");
    app.push(&tag_of(signed.root(), ".att"), &later_attestation);
    retention(&registry.config(), &["run"]);
    assert_eq!(app.tags(), ["latest"]);

    registry.stop();
    collect(&registry, &[]);
    let is_stored = |content: &Content| has_any(registry.root(), content.manifests());
    assert_eq!(
        [&signed, &signature, &later_attestation].map(is_stored),
        [false, false, true]
    );
}

#[test]
fn a_deleted_index_keeps_its_signatures_while_it_can_be_restored() {
    let mut registry = Registry::roadstead(Options::default().yaml(&rules("undo: 0s,")));
    let app = registry.repository("team/app");
    let index = Content::index(Family::Oci, &[1, 2].map(image));
    let signature = referrer(3, &index);
    let signed = [
        ("v1".to_owned(), index.clone()),
        (digest(&signature), signature),
        (tag_of(index.root(), ".sig"), image(4)),
    ];
    app.push("latest", &image(5));
    for (reference, content) in &signed {
        app.push(reference, content);
    }
    app.delete_manifest(&digest(&index)).expect_status(202);

    registry.stop();
    retention(&registry.config(), &["run"]);
    collect(&registry, &[]);
    command()
        .args(["restore", "team/app:v1", "--config"])
        .arg(registry.config())
        .ok();

    registry.restart();
    for (reference, content) in &signed {
        registry
            .repository("team/app")
            .assert_serves(reference, content);
    }
}

#[test]
fn the_signatures_of_a_deleted_image_begin_no_second_undo() {
    let keys = format!("history: {{undo: 3s}}\n{}", rules("undo: 3s,"));
    let mut registry = Registry::roadstead(Options::default().yaml(&keys));
    let app = registry.repository("team/app");
    let [kept, deleted, tagged_signature] = [1, 2, 3].map(image);
    let signature = referrer(4, &deleted);
    app.push("latest", &kept);
    app.push("v1", &deleted);
    app.push(&digest(&signature), &signature);
    app.push(&tag_of(deleted.root(), ".sig"), &tagged_signature);
    app.delete_manifest(&digest(&deleted)).expect_status(202);

    wait_until("the undo of the image is over", DEADLINE, || {
        retention(&registry.config(), &["run"]);
        app.tags() == ["latest"]
    });
    // The journal's entry ends the referrer's undo a moment after the note has ended that of the tag.
    registry.stop();
    retention(&registry.config(), &["run"]);
    collect(&registry, &[]);

    let is_stored = |content: &Content| has_any(registry.root(), content.manifests());
    assert_eq!(
        [&deleted, &signature, &tagged_signature].map(is_stored),
        [false; 3]
    );
}
