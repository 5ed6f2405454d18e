//! Quotas, immutable tags and retention change while the registry runs.

use std::fs;

use roadstead_tests::registry::command;
use roadstead_tests::{Image, Options, Registry, wait_until};
use rustix::process::Signal;

use super::quotas::try_push_as;
use super::runs::{DEADLINE, has_any, retention};
use super::untagged::{collect, digest, image};
use crate::operations::observed;

/// Replaces the sections that follow the usual settings, and waits for this line of the log.
fn reload(registry: &mut Registry, usual: &str, sections: &str, awaited: &str) {
    let before = registry.log().matches(awaited).count();
    fs::write(registry.config(), format!("{usual}\n{sections}\n")).unwrap();
    registry.process().signal(Signal::HUP);
    wait_until(awaited, DEADLINE, || {
        registry.log().matches(awaited).count() > before
    });
}

fn start() -> (Registry, String) {
    let registry = Registry::roadstead(Options::default());
    let usual = fs::read_to_string(registry.config()).unwrap();
    (registry, usual)
}

#[test]
fn the_policy_applies_whole_or_not_at_all() {
    const LIMITS: &str =
        "immutable: [{repositories: ['**'], tags: ['v*']}]\nquotas: [{prefix: '*', limit: 200kB}]";
    let (mut registry, usual) = start();
    let client = registry.client();
    let push = |name: &str, tag: &str, seed| {
        try_push_as(&client, name, tag, &Image::new(seed).build()).status
    };
    assert_eq!(push("a/app", "v1", 1), 201);

    let misspelt =
        "retention: {rules: [{repositories: ['**'], tags: ['*'], exept: [v1], keep: {newest: 1}}]}";
    reload(
        &mut registry,
        &usual,
        &format!("{LIMITS}\n{misspelt}"),
        "could not reload",
    );
    let line = usual.lines().count() + 4;
    for words in [&format!("exept (line {line})"), "except"] {
        assert!(registry.log().contains(words), "{}", registry.log());
    }
    assert_eq!(push("a/app", "v1", 2), 201);

    reload(&mut registry, &usual, LIMITS, "audit=policy");
    let app = client.repository("a/app");
    app.push_manifest("v1", Image::new(1).build().root())
        .expect_status(400);
    client.post("/v2/a/app/blobs/uploads/").expect_status(403);
    assert_eq!(
        [push("b/app", "one", 4), push("b/web", "two", 5)],
        [201, 403]
    );

    let raised = LIMITS.replace("200kB}", "200kB}, {prefix: a, limit: 1GB}");
    reload(&mut registry, &usual, &raised, "audit=policy");
    assert_eq!(
        [push("a/app", "next", 3), push("b/web", "two", 5)],
        [201, 403]
    );
}

#[test]
fn a_new_rule_pauses_only_its_own_repositories() {
    let rule =
        |name: &str| format!("{{repositories: [{name}/**], tags: ['*'], keep: {{newest: 1}}}}");
    let (mut registry, usual) = start();
    let [old, new] = ["old/app", "new/app"].map(|name| registry.repository(name));

    let by_hand = format!("retention: {{interval: 0, rules: [{}]}}", rule("old"));
    reload(&mut registry, &usual, &by_hand, "audit=policy");
    retention(&registry.config(), &["run"]);
    for repository in [&old, &new] {
        repository.push("first", &image(1));
        repository.push("second", &image(2));
    }

    let scheduled = format!(
        "retention: {{interval: 1s, rules: [{}, {}]}}",
        rule("old"),
        rule("new")
    );
    reload(&mut registry, &usual, &scheduled, "audit=policy");
    wait_until("both repositories are cleaned", DEADLINE, || {
        registry.log().matches("audit=retention").count() == 2
    });
    assert_eq!([old.tags(), new.tags()], [["second"]; 2]);

    // The first run has left out one tag, and the removal of the other comes first.
    let log = registry.log();
    let pause = log.lines().find(|line| line.contains("the rules are new"));
    assert!(pause.is_some_and(|line| line.contains("going=1 ")), "{log}");
    let first = log.lines().find(|line| line.contains("audit=retention"));
    assert!(first.is_some_and(|line| line.contains("old/app")), "{log}");
}

#[test]
fn a_moving_tag_fills_neither_its_quota_nor_the_storage() {
    let sections = "quotas: [{prefix: team, limit: 1GB}]
retention:
  interval: 0
  undo: 0s
  rules:
    - {repositories: ['**'], tags: [buildcache], keep: {always: true}, inuse: 1ms, removeuntagged: true}";
    let mut registry = Registry::roadstead(Options::default().yaml(sections));
    let app = registry.repository("team/app");
    let [old_cache, cache, deployed, main] = [1, 2, 3, 4].map(image);
    for (tag, former, present) in [
        ("buildcache", &old_cache, &cache),
        ("main", &deployed, &main),
    ] {
        app.push(tag, former);
        app.manifest(&digest(former)).expect_status(200);
        app.push(tag, present);
    }

    retention(&registry.config(), &["run"]);
    let usage = command().args(["usage", "--json"]).arg(registry.config());
    let tagged = cache.documents().chain(main.documents());
    let bytes: usize = tagged.map(|document| document.bytes.len()).sum();
    assert_eq!(usage.ok().json()["quotas"][0]["used"], bytes);

    registry.stop();
    let mut config = fs::read_to_string(registry.config()).unwrap();
    config.push_str("\ngc: {window: 0s}\n");
    fs::write(registry.config(), config).unwrap();
    collect(&registry, &[]);
    assert!(!has_any(registry.root(), old_cache.blobs()));
    registry.restart();
    let app = registry.repository("team/app");
    app.assert_serves(&digest(&deployed), &deployed);
}

#[test]
fn the_space_of_namespaces_is_a_metric() {
    let (registry, debug) = observed("");
    let [shared, own] = [1, 2].map(image);
    for (name, content) in [("a/app", &shared), ("b/app", &shared), ("b/web", &own)] {
        registry.repository(name).push("v1", content);
    }

    let [shared, own] = [shared, own].map(|content| {
        let sizes = content.documents().map(|document| document.bytes.len());
        sizes.sum::<usize>()
    });
    wait_until("the namespaces are counted", DEADLINE * 2, || {
        debug.get("/metrics").text().contains("own_bytes{")
    });
    let metrics = debug.get("/metrics").text();
    for line in [
        "own_bytes{prefix=\"a/\"} 0".to_owned(),
        format!("own_bytes{{prefix=\"b/\"}} {own}"),
        format!("shared_bytes{{prefix=\"a/\"}} {shared}"),
    ] {
        assert!(
            metrics.contains(&format!("roadstead_namespace_{line}\n")),
            "{line}: {metrics}"
        );
    }
}
