//! A written period decides, also for earlier pulls, marks and removals. A missing one shortens nothing.

use roadstead_tests::{Content, Options, Registry};

use super::quotas::try_push_as;
use super::runs::{has_any, push, retention};
use super::untagged::{collect, digest, image};

fn section(period: &str) -> String {
    format!(
        "retention: {{interval: 0, {period}, rules: [{{repositories: ['**'], tags: [latest], keep: {{always: true}}}}, {{repositories: ['**'], tags: ['*'], keep: {{pushedwithin: 1ms}}}}]}}\n"
    )
}

/// A stopped registry with an overwritten image that was pulled by digest.
fn pulled(keys: &str) -> (Registry, Content) {
    let mut registry = Registry::roadstead(Options::default().yaml(keys));
    let (app, used) = (registry.repository("team/app"), image(1));
    app.push("latest", &used);
    app.manifest(&digest(&used)).expect_status(200);
    app.push("latest", &image(2));
    registry.stop();
    (registry, used)
}

fn edit(registry: &Registry, from: &str, to: &str) {
    let text = std::fs::read_to_string(registry.config()).expect("a file");
    assert!(text.contains(from), "{text}");
    std::fs::write(registry.config(), text.replace(from, to)).expect("a file");
}

#[test]
fn a_stopped_collection_goes_by_the_period_that_its_file_tells() {
    for (before, after, stays) in [
        ("inuse: 1ms", section("inuse: 365d"), true),
        ("inuse: 0", section("inuse: 1h"), true),
        ("inuse: 1h", section("inuse: 1ms"), false),
        ("inuse: 1h", section("inuse: 0"), false),
        ("inuse: 1h", section("inuse: 0, inuze: 1h"), true),
        ("inuse: 1h", String::new(), true),
    ] {
        let (registry, used) = pulled(&section(before));
        edit(&registry, &section(before), &after);
        collect(&registry, &["-m"]);
        assert_eq!(
            has_any(registry.root(), used.blobs()),
            stays,
            "{before}, then {after}"
        );
    }
}

#[test]
fn a_server_without_the_section_keeps_pulled_images_until_a_period_is_written() {
    let (first, used) = pulled(&section("inuse: 1h"));
    for (keys, stays) in [(String::new(), true), (section("inuse: 0"), false)] {
        let mut next = Registry::roadstead(Options::default().root(first.root()).yaml(&keys));
        // A pull makes the server rewrite the record.
        next.repository("team/app")
            .manifest("latest")
            .expect_status(200);
        next.stop();

        collect(&next, &["-m"]);
        assert_eq!(has_any(first.root(), used.blobs()), stays, "{keys}");
    }
}

#[test]
fn a_start_without_history_undo_ends_no_undo() {
    // The undo was lengthened after the overwrite.
    let (first, overwritten) = pulled("history: {undo: 1ms}");
    for (keys, stays) in [
        ("history: {undo: 7d}", true),
        ("", true),
        ("history: {undo: 0s}", false),
    ] {
        let mut next = Registry::roadstead(Options::default().root(first.root()).yaml(keys));
        next.client().get("/v2/").expect_status(200);
        next.stop();

        collect(&next, &["-m"]);
        assert_eq!(has_any(first.root(), overwritten.blobs()), stays, "{keys}");
    }
}

#[test]
fn a_default_shortens_no_written_period() {
    let written = "inuse: 90d, undo: 30d";
    let mut registry = Registry::roadstead(Options::default().yaml(&section(written)));
    push(&registry.client(), &["marked", "removed", "latest"]);
    let config = &registry.config();
    retention(config, &["mark", "team/app:marked"]);
    retention(config, &["run"]);
    let restorable = retention(config, &["restore", "--json"]);

    registry.stop();
    edit(&registry, written, "ignorepulls: [scanner]");
    registry.restart();

    assert_eq!(retention(config, &["restore", "--json"]), restorable);
    let preview = retention(config, &["preview"]);
    assert!(preview.contains("89d"), "{preview}");

    // Nor does the period for the deletions of clients, once the section is missing.
    registry.stop();
    let options = Options::default().root(registry.root());
    let next = Registry::roadstead(options.yaml("history: {undo: 1h}"));
    assert_eq!(
        retention(&next.config(), &["restore", "--json"]),
        restorable
    );
}

#[test]
fn marks_and_restored_tags_follow_a_shortened_period() {
    let mut registry = Registry::roadstead(Options::default().yaml(&section("inuse: 1h")));
    push(&registry.client(), &["marked", "restored", "latest"]);
    let config = &registry.config();
    retention(config, &["mark", "team/app:marked"]);
    retention(config, &["run"]);
    retention(config, &["restore", "team/app"]);
    registry.stop();
    assert!(retention(config, &["preview"]).contains("0 of 3 tags"));
    edit(&registry, "inuse: 1h", "inuse: 1ms");
    assert!(retention(config, &["preview"]).contains("2 of 3 tags"));
}

#[test]
fn the_message_of_a_quota_names_the_space_in_use() {
    let keys = section("inuse: 1h") + "quotas: [{prefix: team, limit: 8kB}]";
    let registry = Registry::roadstead(Options::default().yaml(&keys));
    for content in (1..9).map(image) {
        let pushed = try_push_as(&registry.client(), "team/app", "latest", &content);
        if pushed.status == 403 {
            let text = pushed.text();
            assert!(
                text.contains("kB of team/app") && text.contains("but in use"),
                "{text}"
            );
            assert!(!text.contains("latest"), "{text}");
            return;
        }
        retention(&registry.config(), &["mark", "team/app"]);
    }
    panic!("no push was refused");
}
