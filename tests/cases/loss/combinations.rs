//! A collection meets a copy, edited rules, an added mirror or a damaged file, and takes nothing that an operator still expects.

use std::fs;

use roadstead_tests::registry::command;
use roadstead_tests::{
    Content, Document, Family, Image, MockUpstream, Options, Registry, wait_until,
};

use super::DEADLINE;
use super::agreement::assert_agreement;
use super::files::{FlippedByte, copy_without_times};
use super::signed::SignedImage;
use crate::failures::rng::Rng;
use crate::retention::runs::{has_any, retention};
use crate::web::delete_repository;

const UNDO: &str = "history: {undo: 7d}\n";

#[track_caller]
fn run(registry: &Registry, words: &[&str]) {
    let config = registry.config();
    command().args(words).arg("--config").arg(config).ok();
}

/// Stops the registry, and takes all that a collection may take.
#[track_caller]
fn collect(registry: &mut Registry) {
    registry.stop();
    assert_agreement(&registry.config());
    run(registry, &["garbage-collect", "--delete-untagged"]);
}

fn edit_settings(registry: &Registry, edit: impl FnOnce(&str) -> String) {
    let settings = fs::read_to_string(registry.config()).expect("the configuration");
    fs::write(registry.config(), edit(&settings)).expect("the configuration");
}

#[test]
fn each_kind_of_mistake_is_undone_after_a_copy_without_file_times_and_a_collection() {
    let mut registry = Registry::roadstead(Options::default().yaml(UNDO));
    let names = ["overwritten", "untagged", "deleted", "emptied"];
    let images = [1, 2, 3, 4].map(SignedImage::new);
    for (name, image) in names.iter().zip(&images) {
        image.push(&registry.repository(name), "v1");
    }

    let other = Image::new(99).build();
    registry.repository("overwritten").push("v1", &other);
    for (name, reference) in [("untagged", "v1"), ("deleted", images[2].digest())] {
        let answer = registry.repository(name).delete_manifest(reference);
        answer.expect_status(202);
    }
    delete_repository(registry.client(), "emptied");

    registry.stop();
    copy_without_times(registry.root(), &mut Rng::new(1));
    registry.restart();
    collect(&mut registry);

    registry.restart();
    for (name, image) in names.iter().zip(&images) {
        run(&registry, &["restore", &format!("{name}:v1")]);
        image.assert_served(&registry.repository(name), "v1");
    }
}

#[test]
fn edited_rules_apply_after_a_restart_and_the_tags_of_both_runs_can_be_restored() {
    let rules = "retention: {interval: 0, rules: [{repositories: [app], tags: ['v*'], keep: {newest: 2}}]}\n";
    let mut registry = Registry::roadstead(Options::default().yaml(rules));
    let releases = [("vb", 1), ("vc", 2), ("va", 3)];
    let releases = releases.map(|(tag, number)| (tag, SignedImage::new(number)));
    for (tag, image) in &releases {
        image.push(&registry.repository("app"), tag);
    }

    let release_tags = |registry: &Registry| {
        let mut tags = registry.repository("app").tags();
        tags.retain(|tag| tag.starts_with('v'));
        tags
    };
    retention(&registry.config(), &["run"]);
    assert_eq!(release_tags(&registry), ["va", "vc"]);

    edit_settings(&registry, |text| text.replace("newest: 2", "newest: 1"));
    let early = command().args(["retention", "run", "--config"]);
    early.arg(registry.config()).fails();
    assert_eq!(release_tags(&registry), ["va", "vc"]);

    registry.restart();
    retention(&registry.config(), &["run"]);
    assert_eq!(release_tags(&registry), ["va"]);

    collect(&mut registry);
    registry.restart();
    retention(&registry.config(), &["restore", "app"]);
    for (tag, image) in &releases {
        image.assert_served(&registry.repository("app"), tag);
    }
}

#[test]
fn an_added_mirror_evicts_no_layer_of_a_pushed_or_restorable_image() {
    let settings = format!("{UNDO}gc: {{grace: 0s, window: 1s}}\n");
    let mut registry = Registry::roadstead(Options::default().yaml(&settings));
    let [pushed, deleted] = [1, 2].map(|seed| Image::new(seed).build());
    registry.repository("partner/app").push("v1", &pushed);
    let team = registry.repository("team/app");
    team.push("v1", &deleted);
    team.delete_manifest(deleted.root().digest.as_str())
        .expect_status(202);

    // The cached image has the layers of both.
    let platforms = [1, 2].map(|seed| Image::new(seed).annotation("from", "upstream").build());
    let cached = Content::index(Family::Oci, &platforms);
    let upstream = MockUpstream::start();
    upstream.push("app", "cached", &cached);

    let url = upstream.url();
    let mirror = format!("mirrors: {{partner: {{remoteurl: '{url}', ttl: 1s}}}}\n");
    edit_settings(&registry, |text| format!("{text}{mirror}"));
    registry.restart();
    registry
        .repository("partner/app")
        .assert_serves("cached", &cached);
    wait_until("the cached image is gone", DEADLINE, || {
        !has_any(registry.root(), cached.manifests())
    });

    edit_settings(&registry, |text| text.replace(&mirror, ""));
    registry.restart();
    run(&registry, &["restore", "team/app:v1"]);
    for (name, image) in [("partner/app", &pushed), ("team/app", &deleted)] {
        registry.repository(name).assert_serves("v1", image);
    }
}

#[test]
fn an_image_is_whole_again_when_a_file_with_a_flipped_byte_returns_after_a_collection() {
    let mut registry = Registry::roadstead(Options::default());
    let image = SignedImage::new(1);
    image.push(&registry.repository("app"), "v1");
    registry.stop();

    let layout = registry.root().join("docker/registry/v2");
    let data = |part: &Document| format!("blobs/sha256/{0:.2}/{0}/data", part.digest.hex());
    let link = |kind: &str, part: &Document| {
        format!("repositories/app/{kind}/sha256/{}/link", part.digest.hex())
    };
    let (index, platforms) = image.index.root_and_children();
    let blob = &image.index.blobs()[1];

    for file in [
        data(index),
        data(&platforms[0]),
        data(blob),
        link("_manifests/revisions", index),
        link("_manifests/revisions", &platforms[0]),
        link("_layers", blob),
        "repositories/app/_manifests/tags/v1/current/link".to_owned(),
    ] {
        println!("a byte of {file} is flipped");
        let flipped = FlippedByte::of(layout.join(file));
        collect(&mut registry);
        flipped.undo();

        // Before the pulls, which would keep the platforms from the next collection.
        run(&registry, &["verify", "--content"]);
    }

    registry.restart();
    image.assert_served(&registry.repository("app"), "v1");
}
