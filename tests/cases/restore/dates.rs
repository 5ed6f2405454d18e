//! An image without a tag has one date, and all reports tell it.

use std::time::{Duration, SystemTime};

use roadstead_tests::registry::command;
use roadstead_tests::{Content, Family, Options, Registry, Run, wait_until};
use serde_json::Value;

use super::{UNDO, succeeds};
use crate::retention::runs::{DEADLINE, has_any, retention};
use crate::retention::untagged::{collect, digest, image};
use crate::web::Visitor;

pub(super) const PULLS_COUNT: &str = "retention: {interval: 0, rules: [{repositories: ['**'], tags: ['*'], keep: {always: true}}]}\n";

fn state(registry: &Registry, content: &Content) -> Value {
    let report = succeeds(&registry.config(), "usage --untagged");
    let mut images = report["images"].as_array().expect("a list").iter();
    images
        .find(|image| image["digest"] == digest(content))
        .cloned()
        .unwrap_or_default()
}

fn history(registry: &Registry, image: &str) -> String {
    command()
        .args(["history", image, "--config"])
        .arg(registry.config())
        .ok()
        .text()
}

fn time(value: &Value) -> SystemTime {
    roadstead_util::parse_time(value.as_str().expect("a time")).expect("RFC 3339")
}

#[test]
fn all_reports_name_the_later_of_undo_and_use_in_the_same_words() {
    let registry = Registry::roadstead(Options::default().yaml(UNDO).yaml(PULLS_COUNT));
    let app = registry.repository("app");
    let [pulled, overwritten, deleted] = [1, 2, 3].map(image);
    for content in [&pulled, &overwritten, &deleted] {
        app.push("latest", content);
    }
    app.delete_manifest(&digest(&deleted)).expect_status(202);
    app.manifest(&digest(&pulled)).expect_status(200);
    wait_until("the pull is saved", DEADLINE, || {
        state(&registry, &pulled)["state"] == "inuse"
    });

    let reports = [
        history(&registry, "app")
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" "),
        collect(&registry, &["--dry-run"]),
        Visitor::anonymous(registry.client())
            .get("/ui/-/history/app")
            .text(),
    ];
    for (content, days, words) in [
        (&pulled, 30, "it was pulled"),
        (&overwritten, 7, "lost a tag"),
        (&deleted, 7, "it was deleted"),
    ] {
        let state = state(&registry, content);
        let period = time(&state["until"])
            .duration_since(time(&state["since"]))
            .expect("a later date");
        assert_eq!((period.as_secs() + 60) / 3600, days * 24, "{state}");

        let sentence = state["text"].as_str().expect("a sentence");
        assert!(sentence.contains(words), "{sentence}");
        for report in &reports {
            assert!(report.contains(sentence), "{sentence}: {report}");
        }
    }

    let usage = succeeds(&registry.config(), "usage");
    assert_eq!(usage["restorable"], usage["storage"]["restorable"]);
    assert_eq!(
        usage["schedule"]
            .as_array()
            .and_then(|days| days.last())
            .expect("a day")["untagged"],
        usage["inuse"]
    );
    assert_eq!(
        usage["schedule"],
        succeeds(&registry.config(), "garbage-collect --dry-run")["schedule"]
    );
}

#[test]
fn a_rule_for_untagged_images_begins_no_second_undo() {
    let rules = "history: {undo: 3s}\ngc: {window: 1s}\nretention: {interval: 0, rules: \
        [{repositories: [app], tags: ['*'], keep: {always: true}, removeuntagged: true}]}\n";
    let mut registry = Registry::roadstead(Options::default().yaml(rules));
    for seed in [1, 2] {
        registry.repository("app").push("latest", &image(seed));
    }
    wait_until("the undo is over", DEADLINE, || {
        state(&registry, &image(1))["state"] == "unused"
    });

    retention(&registry.config(), &["run"]);
    assert_eq!(state(&registry, &image(1))["state"], "released");
    registry.stop();
    collect(&registry, &[]);
    assert!(!has_any(registry.root(), image(1).blobs()));
}

#[test]
fn an_undo_that_is_set_afterwards_covers_deletions_and_pushes_by_digest() {
    let mut first = Registry::roadstead(Options::default());
    let [deleted, by_digest] = [1, 2].map(image);
    let app = first.repository("app");
    app.push("v1", &deleted);
    app.push(&digest(&by_digest), &by_digest);
    app.delete_manifest(&digest(&deleted)).expect_status(202);
    first.stop();

    for (undo, stays, words) in [
        (UNDO, true, "kept until"),
        ("history: {undo: 0s}", false, "collected on"),
    ] {
        let mut registry = Registry::roadstead(Options::default().root(first.root()).yaml(undo));
        registry.stop();
        collect(&registry, &["-m"]);

        for content in [&deleted, &by_digest] {
            assert_eq!(has_any(first.root(), content.blobs()), stays);
            let told = history(&registry, &format!("app@{}", digest(content)));
            assert!(told.contains(words), "{told}");
        }
    }
}

#[test]
fn the_platforms_of_a_deleted_index_stay_only_for_later_pulls() {
    roadstead_tests::shorten_protocol_times();
    let registry = Registry::roadstead(Options::default().yaml(PULLS_COUNT));
    let app = registry.repository("app");
    let platforms = [1, 2].map(image);
    let index = Content::index(Family::Oci, &platforms);
    app.push("v1", &index);
    app.delete_manifest(&digest(&index)).expect_status(202);

    // Without `-m` the platforms stay, and the index with them.
    collect(&registry, &["--now"]);
    succeeds(&registry.config(), "restore app:v1");
    for platform in &platforms {
        app.manifest(&digest(platform)).expect_status(200);
    }
    retention(&registry.config(), &["run"]);

    app.delete_manifest(&digest(&index)).expect_status(202);
    assert_eq!(state(&registry, &platforms[1])["state"], "unused");
    app.manifest(&digest(&platforms[1])).expect_status(200);
    collect(&registry, &["--now", "-m"]);
    assert_eq!(
        platforms
            .each_ref()
            .map(|platform| has_any(registry.root(), platform.blobs())),
        [false, true]
    );
    assert!(history(&registry, "app:v1").contains("collected on"));
}

#[test]
fn a_plain_collection_frees_old_garbage_without_waiting_for_a_day() {
    roadstead_tests::shorten_protocol_times();
    let mut registry = Registry::roadstead(Options::default());
    let [old, found_again, young] = [1, 2, 3].map(image);
    let push_and_delete = |registry: &Registry, name, content: &Content| {
        let app = registry.repository(name);
        app.push("v1", content);
        app.delete_manifest(&digest(content)).expect_status(202);
    };
    push_and_delete(&registry, "old", &old);
    push_and_delete(&registry, "pushing", &found_again);
    registry.stop();
    Run::new("find")
        .arg(registry.root().join("docker"))
        .args(["-exec", "touch", "--date", "2 days ago", "{}", "+"])
        .ok();

    registry.restart();
    push_and_delete(&registry, "young", &young);
    let pushing = registry.repository("pushing");
    for blob in found_again.blobs() {
        registry
            .client()
            .head(&format!("/v2/pushing/blobs/{}", blob.digest))
            .expect_status(200);
    }

    let collection = command().arg("garbage-collect").arg(registry.config());
    collection.deadline(Duration::from_mins(2)).ok();
    assert_eq!(
        [&old, &young].map(|content| has_any(registry.root(), content.blobs())),
        [false, true]
    );
    pushing
        .push_manifest("v1", found_again.root())
        .expect_status(201);
    pushing.assert_serves("v1", &found_again);
}

#[test]
fn a_collection_that_frees_nothing_names_forget_and_that_names_its_doubts() {
    roadstead_tests::shorten_protocol_times();
    let mut registry = Registry::roadstead(Options::default());
    for (tag, seed) in [("latest", 1), ("latest", 2), ("lost", 3)] {
        registry.repository("app").push(tag, &image(seed));
    }
    let said = command()
        .arg("garbage-collect")
        .arg(registry.config())
        .ok()
        .printed();
    assert!(said.contains("`roadstead history forget`"), "{said}");

    registry.stop();
    let tag = registry
        .root()
        .join("docker/registry/v2/repositories/app/_manifests/tags/lost");
    std::fs::remove_dir_all(tag).expect("a tag");
    let warnings =
        succeeds(&registry.config(), "history forget app typo --dry-run")["warnings"].to_string();
    for words in ["app:lost is missing", "matches typo"] {
        assert!(warnings.contains(words), "{warnings}");
    }
}

#[test]
fn the_history_and_a_collection_say_that_a_new_forgotten_image_needs_now() {
    roadstead_tests::shorten_protocol_times();
    let registry = Registry::roadstead(Options::default());
    for seed in [1, 2] {
        registry.repository("app").push("latest", &image(seed));
    }
    succeeds(&registry.config(), "history forget app");

    let table = history(&registry, "app");
    assert!(table.contains("gc.grace goes only with --now"), "{table}");

    let said = command()
        .arg("garbage-collect")
        .arg(registry.config())
        .ok()
        .printed();
    assert!(said.contains("gc.grace (1d), add --now"), "{said}");
}
