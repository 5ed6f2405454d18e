//! Signatures and SBOMs stay as long as their image, and no longer.

use std::path::Path;

use roadstead_tests::{Client, Content, Document, Family, Options, Registry, Seaweed, wait_until};

use super::runs::{DEADLINE, has_any, retention};
use super::untagged::{collect, digest, image, referrer};
use crate::cluster::nodes::Cluster;

const LATEST: &str = "{repositories: [team/**], tags: [latest], keep: {always: true}}";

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
