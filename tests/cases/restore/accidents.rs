//! A full disk, a faulty script and a partial copy, and the one command for each.

use roadstead_tests::registry::command;
use roadstead_tests::{Content, Family, Options, Registry};
use serde_json::json;

use super::dates::PULLS_COUNT;
use super::{UNDO, fails, run, succeeds};
use crate::retention::runs::has_any;
use crate::retention::untagged::{collect, digest, image, referrer};

#[test]
fn forgetting_some_repositories_frees_them_and_touches_no_other() {
    roadstead_tests::shorten_protocol_times();
    let registry = Registry::roadstead(Options::default().yaml(UNDO).yaml(PULLS_COUNT));
    let config = &registry.config();
    for (name, first) in [("ci/app", 10), ("team/app", 20)] {
        let app = registry.repository(name);
        for seed in first..first + 4 {
            app.push("latest", &image(seed));
            app.manifest(&digest(&image(seed))).expect_status(200);
        }
        app.delete_manifest(&digest(&image(first)))
            .expect_status(202);
    }
    let stored =
        |first: u64| [0, 1, 2, 3].map(|at| has_any(registry.root(), image(first + at).blobs()));

    let preview = succeeds(config, "history forget ci/** --dry-run");
    assert_eq!(preview["forgotten"].as_array().map(Vec::len), Some(3));
    assert!(preview["bytes"].as_u64() > Some(3000), "{preview}");
    assert!(collect(&registry, &["--now"]).contains("roadstead history forget"));
    assert_eq!(stored(10), [true; 4]);

    fails(config, "history forget cd/**", "no repository matches");
    succeeds(config, "history forget ci/**");
    registry
        .repository("ci/app")
        .manifest(&digest(&image(12)))
        .expect_status(200);
    collect(&registry, &["--now"]);
    assert_eq!(stored(10), [false, false, true, true]);
    assert_eq!(stored(20), [true; 4]);
    succeeds(config, &format!("restore team/app@{}", digest(&image(20))));
}

#[test]
fn a_restoration_mends_the_present_image_and_its_repetition_does_not_go_back() {
    let registry = Registry::roadstead(Options::default());
    let app = registry.repository("app");
    let index = Content::index(Family::Oci, &[1, 2].map(image));
    app.push("latest", &image(3));
    app.push("latest", &index);
    app.delete_manifest(&digest(&image(1))).expect_status(202);

    succeeds(&registry.config(), "restore app:latest");
    fails(&registry.config(), "restore app:latest", "--digest");
    app.assert_serves("latest", &index);
}

#[test]
fn a_restoration_does_not_guess_between_a_deleted_signature_and_the_previous_image() {
    let registry = Registry::roadstead(Options::default());
    let config = &registry.config();
    let app = registry.repository("app");
    let [previous, present] = [1, 2].map(image);
    let [signature, replacement] = [3, 4].map(|seed| referrer(seed, &present));
    app.push("latest", &previous);
    app.push("latest", &present);
    app.push("v2", &present);
    app.push(&digest(&signature), &signature);
    app.delete_manifest(&digest(&signature)).expect_status(202);

    fails(config, "restore app:latest", "nothing was restored");
    app.assert_serves("latest", &present);
    app.manifest(&digest(&signature)).expect_status(404);

    // This tag has no previous image.
    succeeds(config, "restore app:v2");
    app.assert_serves(&digest(&signature), &signature);

    app.push(&digest(&replacement), &replacement);
    app.delete_manifest(&digest(&signature)).expect_status(202);
    succeeds(config, "restore app:latest");
    app.assert_serves("latest", &previous);
}

#[test]
fn only_the_deletions_of_a_period_are_undone_in_all_matching_repositories() {
    let registry = Registry::roadstead(Options::default());
    for (seed, name) in (1..).zip(["team/a", "team/b/c", "other"]) {
        let app = registry.repository(name);
        app.push("v1", &image(seed));
        app.delete_manifest(&digest(&image(seed)))
            .expect_status(202);
    }
    let app = registry.repository("team/a");
    for seed in [8, 9] {
        app.push("latest", &image(seed));
    }

    succeeds(&registry.config(), "restore team/** --since 1h --deletions");
    app.assert_serves("v1", &image(1));
    app.assert_serves("latest", &image(9));
    registry
        .repository("team/b/c")
        .assert_serves("v1", &image(2));
    registry
        .repository("other")
        .manifest("v1")
        .expect_status(404);
}

#[test]
fn a_repository_that_a_copy_has_lost_is_named_and_keeps_its_undo() {
    let mut registry = Registry::roadstead(Options::default().yaml(UNDO));
    let config = &registry.config();
    let index = Content::index(Family::Oci, &[1, 2].map(image));
    for (name, content) in [
        ("lost", &index),
        ("removed", &image(3)),
        ("kept", &image(4)),
    ] {
        registry.repository(name).push("v1", content);
    }
    registry.stop();
    for name in ["lost", "removed"] {
        std::fs::remove_dir_all(
            registry
                .root()
                .join("docker/registry/v2/repositories")
                .join(name),
        )
        .expect("a removal");
    }

    collect(&registry, &["-m"]);
    let findings = &run(config, "verify")["findings"];
    assert_eq!(
        [&findings[0]["images"], &findings[1]["images"]],
        [&json!(["lost:v1"]), &json!(["removed:v1"])]
    );

    succeeds(config, "restore lost:v1");
    succeeds(config, "history forget removed");
    command().args(["verify", "--config"]).arg(config).ok();
    collect(&registry, &[]);
    assert!(!has_any(registry.root(), image(3).blobs()));
    registry.restart();
    registry.repository("lost").assert_serves("v1", &index);
}
