//! A rule removes only tags that it matches.

use roadstead_tests::{Options, Registry, wait_until};

use super::runs::{DEADLINE, push, retention};
use super::untagged::image;

const BUILDS: &str = "{repositories: [team/**], tags: ['build-*'], keep: {newest: 1}}";
const OTHERS: &str = "{repositories: [team/**], tags: ['*'], keep: {pushedwithin: 1ms}}";
const TAGS: [&str; 5] = ["v1.0.0", "prod", "latest", "build-1", "build-2"];

fn start(interval: &str, rules: &str) -> Registry {
    let settings =
        format!("gc: {{window: 0s}}\nretention: {{interval: {interval}, rules: [{rules}]}}");
    Registry::roadstead(Options::default().yaml(&settings))
}

#[test]
fn a_scheduled_run_keeps_the_tags_that_no_rule_matches() {
    let registry = start("1s", BUILDS);
    let app = registry.repository("team/app");
    push(&registry.client(), &TAGS);

    wait_until("the old build goes", DEADLINE, || {
        !app.tags().contains(&"build-1".to_owned())
    });
    assert_eq!(app.tags(), ["build-2", "latest", "prod", "v1.0.0"]);
}

#[test]
fn a_rule_for_all_tags_removes_the_others() {
    let registry = start("0", &format!("{BUILDS}, {OTHERS}"));
    push(&registry.client(), &TAGS);

    retention(&registry.config(), &["run"]);
    assert_eq!(registry.repository("team/app").tags(), ["build-2"]);
}

#[test]
fn an_unmatched_signature_of_an_image_at_another_registry_stays() {
    let registry = start("0", BUILDS);
    let app = registry.repository("team/app");
    let signature = format!("sha256-{}.sig", image(8).root().digest.hex());
    app.push(&signature, &image(9));
    push(&registry.client(), &["build-1", "build-2"]);

    retention(&registry.config(), &["run"]);
    assert_eq!(app.tags(), ["build-2", signature.as_str()]);
}
