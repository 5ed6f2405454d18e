//! `restore` picks no wrong image when it is repeated, or after a change that has no record.

use std::fs;
use std::path::PathBuf;

use roadstead_tests::site::EVERYTHING;
use roadstead_tests::{Options, Registry, Site, scratch, wait_until};
use tokio::time::Instant;

use super::{fails, succeeds};
use crate::retention::runs::DEADLINE;
use crate::retention::untagged::{digest, image};

const GOOD: u64 = 1;
const BAD: u64 = 2;

fn with_a_bad_release() -> Registry {
    let registry = Registry::roadstead(Options::default());
    for seed in [GOOD, BAD] {
        registry.repository("app").push("prod", &image(seed));
    }
    registry
}

fn link(registry: &Registry) -> PathBuf {
    let link = "docker/registry/v2/repositories/app/_manifests/tags/prod/current/link";
    registry.root().join(link)
}

#[test]
fn a_repeated_restoration_changes_nothing_and_names_the_way_back() {
    let mut registry = with_a_bad_release();
    let config = &registry.config();
    succeeds(config, "restore app:prod");
    fails(config, "restore app:prod", "--digest");
    fails(config, "restore app:prod --dry-run", "--digest");

    // A deployment that pushes the restored image again does not end that.
    registry.repository("app").push("prod", &image(GOOD));
    registry.stop();
    fails(config, "restore app:prod", "--digest");
    registry.restart();
    let app = registry.repository("app");
    app.assert_serves("prod", &image(GOOD));

    let way_back = format!("restore app:prod --digest {}", digest(&image(BAD)));
    succeeds(config, &way_back);
    let written = || fs::metadata(link(&registry)).unwrap().modified().unwrap();
    let before = written();
    assert!(succeeds(config, &way_back)["restored"][0].is_null());
    assert_eq!(written(), before);
    app.assert_serves("prod", &image(BAD));

    app.push("prod", &image(3));
    succeeds(config, "restore app:prod");
    app.assert_serves("prod", &image(BAD));
}

#[test]
fn a_restoration_that_has_left_no_entry_is_not_undone_by_its_repetition() {
    let mut registry = with_a_bad_release();
    let config = &registry.config();
    registry.stop();

    let (journal, saved) = (registry.root().join("roadstead"), scratch());
    let copy = |from: PathBuf, to: PathBuf| {
        roadstead_tests::Run::new("cp")
            .arg("-aT")
            .arg(from)
            .arg(to)
            .ok();
    };
    copy(journal.clone(), saved.path().to_owned());
    succeeds(config, "restore app:prod");

    // As after a crash: the record of the restoration is saved before the tag moves, and the entry afterwards.
    copy(journal.join("retention"), saved.path().join("retention"));
    fs::remove_dir_all(&journal).unwrap();
    copy(saved.path().to_owned(), journal);
    let changes = succeeds(config, "history app:prod");
    assert_eq!(changes["changes"][0]["cause"], "outside");

    fails(config, "restore app:prod", "--digest");
    registry.restart();
    registry
        .repository("app")
        .assert_serves("prod", &image(GOOD));
}

#[test]
fn a_restoration_is_not_undone_by_its_repetition_at_another_site() {
    let (eu, us) = Site::pair(EVERYTHING);
    for seed in [GOOD, BAD] {
        us.repository("app").push("prod", &image(seed));
        eu.wait_for_tag("app", "prod", &image(seed));
    }
    succeeds(&us.config(), "restore app:prod");
    eu.wait_for("the restoration is in the history", || {
        let history = succeeds(&eu.config(), "history app:prod");
        let last = &history["changes"][0];
        last["cause"] == "replica" && last["new"] == digest(&image(GOOD))
    });

    fails(&eu.config(), "restore app:prod", "--digest");
    eu.repository("app").assert_serves("prod", &image(GOOD));
}

#[test]
fn a_period_that_has_only_the_restoration_has_nothing_to_undo() {
    let registry = with_a_bad_release();
    let (config, mistake) = (&registry.config(), Instant::now());
    wait_until("the mistake is older than the period", DEADLINE, || {
        mistake.elapsed().as_secs() >= 6
    });

    succeeds(config, "restore app --since 1h");
    for repositories in ["app", "**"] {
        let repeated = format!("restore {repositories} --since 5s");
        fails(config, &repeated, "nothing to undo");
    }
    registry
        .repository("app")
        .assert_serves("prod", &image(GOOD));
}

#[test]
fn after_an_interrupted_push_the_previous_image_is_that_of_the_history() {
    let registry = Registry::roadstead(Options::default());
    let (app, config) = (registry.repository("app"), &registry.config());
    for seed in [1, 2] {
        app.push("prod", &image(seed));
    }

    // The link has moved without an entry, and the client repeats its push.
    app.push(&digest(&image(3)), &image(3));
    fs::write(link(&registry), digest(&image(3))).unwrap();
    app.push("prod", &image(3));

    let history = succeeds(config, "history app:prod");
    assert_eq!(history["changes"][0]["old"], digest(&image(2)));
    succeeds(config, "restore app:prod");
    app.assert_serves("prod", &image(2));
}

#[test]
fn an_image_gets_back_the_tags_that_an_interrupted_deletion_has_removed() {
    let mut registry = Registry::roadstead(Options::default());
    for tag in ["prod", "v1"] {
        registry.repository("app").push(tag, &image(GOOD));
    }
    registry.stop();
    fs::remove_dir_all(link(&registry).ancestors().nth(2).unwrap()).unwrap();
    registry.restart();

    let command = format!("restore app@{}", digest(&image(GOOD)));
    succeeds(&registry.config(), &command);
    assert_eq!(registry.repository("app").tags(), ["prod", "v1"]);
}
