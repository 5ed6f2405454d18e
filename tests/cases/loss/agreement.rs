//! The report of untagged images says what the collector does.

use std::fs;
use std::path::Path;

use roadstead_tests::registry::command;
use roadstead_tests::{Content, Family, Image, Options, Registry, Run, wait_for, wait_until};
use serde_json::Value;

use super::DEADLINE;
use super::files::copy_without_times;
use crate::failures::rng::Rng;
use crate::retention::runs::retention;
use crate::web::Visitor;

const RULES: &str = "gc: {window: 1s}\nretention: {interval: 0, undo: 1s, rules: \
    [{repositories: ['team/**'], tags: ['v*'], keep: {newest: 1}, removeuntagged: true}, \
    {repositories: ['team/**'], tags: [old], keep: {pushedwithin: 1ms}}]}\n";

fn json(program: Run, arguments: &str, config: &Path) -> Vec<Value> {
    let program = program
        .args(arguments.split(' '))
        .args(["--json", "--config"]);
    let text = program.arg(config).deadline(DEADLINE).ok().text();
    let values = serde_json::Deserializer::from_str(&text).into_iter();
    values.map(|it| it.expect("JSON")).collect()
}

fn list(value: &Value) -> &[Value] {
    value.as_array().expect("a list")
}

/// Returns the states of the untagged images.
pub(super) fn assert_agreement(config: &Path) -> Vec<Value> {
    let read = |arguments| json(command(), arguments, config).remove(0);
    let states = |report: &Value| {
        let images = list(&report["images"]).iter();
        images.map(|it| it["state"].clone()).collect::<Vec<_>>()
    };

    // A period that a client's change has recorded may end between two commands.
    let (report, plain, untagged) = wait_for("no period ends meanwhile", DEADLINE, || {
        let report = read("usage --untagged");
        let plain = read("garbage-collect -d");
        let untagged = read("garbage-collect -d -m");
        (states(&report) == states(&read("usage --untagged"))).then_some((report, plain, untagged))
    });

    let images = list(&report["images"]);
    for image in images {
        let goes = |run: &Value| {
            list(&run["manifests"]).iter().any(|it| {
                it["repository"] == image["repository"] && it["digest"] == image["digest"]
            })
        };
        let state = &image["state"];
        assert_eq!(goes(&plain), state == "released", "{image}: {plain}");
        let is_held = state == "restorable" || state == "inuse" || state == "damage";
        assert!(!(is_held && goes(&untagged)), "{image}: {untagged}");
    }
    states(&report)
}

#[test]
fn a_released_image_is_reported_as_the_collector_treats_it_after_a_copy_and_beside_damage() {
    let mut registry = Registry::roadstead(Options::default().yaml(RULES));
    let (config, kept) = (registry.config(), Image::new(2).build());
    registry
        .repository("team/app")
        .push("old", &Image::new(1).build());
    registry.repository("team/app").push("v1", &kept);
    retention(&config, &["run"]);
    wait_until("the tag can no longer be restored", DEADLINE, || {
        json(command(), "usage --untagged", &config)[0]["images"][0]["state"] == "released"
    });
    registry.stop();
    copy_without_times(registry.root(), &mut Rng::new(1));
    registry.restart();
    registry.stop();
    assert_eq!(assert_agreement(&config), ["released"]);

    let manifests = registry
        .root()
        .join("docker/registry/v2/repositories/team/app/_manifests");
    let revision = format!("revisions/sha256/{}/link", kept.root().digest.hex());
    // The history knows the image of a torn tag, and keeps it like that of a missing one.
    for (link, expected) in [
        (revision.as_str(), &["damage"][..]),
        ("tags/v1/current/link", &["damage", "restorable"]),
    ] {
        fs::write(manifests.join(link), "").expect("a torn link");
        assert_eq!(assert_agreement(&config), expected);
        fs::write(manifests.join(link), kept.root().digest.to_string()).expect("a link");
    }
}

#[test]
fn an_image_that_an_index_in_another_repository_keeps_is_not_reported_as_released() {
    let mut registry = Registry::roadstead(Options::default().yaml(RULES));
    let (config, part) = (registry.config(), Image::new(1).build());
    let (app, other) = (
        registry.repository("team/app"),
        registry.repository("other"),
    );
    app.push("old", &part);
    app.push("v1", &Image::new(2).build());
    other.push(
        "all",
        &Content::index(Family::Oci, std::slice::from_ref(&part)),
    );
    retention(&config, &["run"]);
    let visitor = Visitor::anonymous(registry.client());
    let shows = |text| {
        visitor
            .get("/ui/team/app?show=untagged")
            .text()
            .contains(text)
    };
    wait_until("it is released", DEADLINE, || shows("goes with the next"));
    other
        .delete_manifest(part.root().digest.as_str())
        .expect_status(202);
    let report = json(command(), "usage --untagged", &config).remove(0);
    assert_eq!(report["images"][0]["state"], "attached");
    wait_until("it is kept", DEADLINE, || shows("in another repository"));
    registry.stop();
    assert_eq!(assert_agreement(&config), ["attached"]);
}
