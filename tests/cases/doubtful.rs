//! A doubtful setting fails the check. The registry starts, and removes nothing by its section.

use std::path::Path;
use std::time::Duration;

use roadstead_tests::registry::command;
use roadstead_tests::{Client, Image, Options, Registry, Run, scratch, wait_until};

use crate::cluster::nodes::Cluster;
use crate::operations::observed;

const DEADLINE: Duration = Duration::from_mins(2);

const RULES: &str = "rules: [{repositories: [team/**], tags: [v2], keep: {always: true}}, {repositories: [team/**], tags: ['*'], keep: {pushedwithin: 1ms}}]";

fn roadstead(arguments: &[&str], config: &Path) -> Run {
    command().args(arguments).arg(config).deadline(DEADLINE)
}

#[track_caller]
fn assert_refused(run: Run, words: &str) {
    let output = run.fails().printed();
    assert!(output.contains(words), "{words}: {output}");
}

/// A copy of a file with another text in one place.
fn edited(config: &Path, from: &str, to: &str) -> std::path::PathBuf {
    let text = std::fs::read_to_string(config).expect("the configuration");
    assert!(text.contains(from), "{text}");
    let copy = config.with_extension("edited");
    std::fs::write(&copy, text.replace(from, to)).expect("a file");
    copy
}

#[test]
fn the_check_names_the_line_and_the_remedy() {
    let home = scratch();
    let file = home.path().join("config.yml");
    let check = |yaml: &str| {
        std::fs::write(&file, format!("version: 0.1\nstorage: inmemory\n{yaml}\n"))
            .expect("a file");
        roadstead(&["check"], &file)
    };
    for (yaml, words) in [
        (
            format!("retention: {{dryrun: true, {RULES}}}"),
            "retention.dryrun (line 3): is not a setting; write interval: 0",
        ),
        (
            format!("retention: {{{RULES}, {RULES}}}"),
            "retention.rules (line 3): is repeated",
        ),
        (
            format!(
                "retention: {{{}}}",
                RULES.replace("always", "newest: , always")
            ),
            "keep.newest (line 3): is empty",
        ),
        (
            format!("retention: {{undo: 1209600, {RULES}}}"),
            "write 14d",
        ),
        (
            format!("retention: {{{}}}", RULES.replace("v2", "'.*'")),
            "write \"*\"",
        ),
        (
            "mirrors: {docker.io: {maxsize: 200}}".to_owned(),
            "200MB or 200GB",
        ),
    ] {
        assert_refused(check(&yaml), words);
    }
    assert_refused(
        check("").env("REGISTRY_GC_GRASE", "3d"),
        "did you mean REGISTRY_GC_GRACE?",
    );
    let rules = RULES.replace("v2", "v1.*");
    check(&format!(
        "retention: {{undo: 2w, inuse: 90 days, interval: 1d12h, {rules}}}"
    ))
    .ok();
}

/// The file of the command is corrected; the process that would remove the tags still has the doubtful one.
fn assert_keeps_tags(client: &Client, config: &Path) {
    let repository = client.repository("team/app");
    repository.push("v1", &Image::new(1).build());
    repository.push("v2", &Image::new(2).build());
    let words = "doubtful setting: retention.dryrun (line";
    for action in ["run", "preview"] {
        assert_refused(roadstead(&["retention", action, "--config"], config), words);
    }
    let corrected = edited(config, "dryrun: true, ", "");
    assert_refused(
        roadstead(&["retention", "run", "--config"], &corrected),
        "runs with other settings than this file",
    );
    roadstead(&["retention", "restore", "--config"], config).ok();
    assert_eq!(repository.tags(), ["v1", "v2"]);
}

#[test]
fn doubtful_retention_removes_no_tag_and_says_so() {
    let (registry, debug) = observed(&format!(
        "retention: {{dryrun: true, interval: 1s, {RULES}}}"
    ));
    assert_keeps_tags(&registry.client(), &registry.config());
    let log = registry.log();
    let says_so = |line: &str| line.contains("level=error") && line.contains("retention.dryrun");
    assert!(log.lines().any(says_so), "{log}");
    let metrics = debug.get("/metrics").text();
    for line in [
        "roadstead_doubtful_settings{section=\"retention\"} 1\n",
        "roadstead_doubtful_settings{section=\"gc\"} 0\n",
        "roadstead_retention_runs_total 0\n",
    ] {
        assert!(metrics.contains(line), "{line}");
    }
    let page = registry.client().get("/ui/-/retention").text();
    assert!(
        page.contains("retention.dryrun") && !page.contains("Run now"),
        "{page}"
    );
}

#[test]
fn a_node_with_doubtful_retention_removes_no_tag() {
    let mut cluster = Cluster::start(0);
    let keys = format!("http:\n  addr: 127.0.0.1:0\nretention: {{dryrun: true, {RULES}}}\n");
    cluster.add_with(&keys, None);
    assert_keeps_tags(&cluster.node(0).client(), &cluster.node_with(&keys, None));
}

#[test]
fn an_image_in_use_survives_collections_beside_doubtful_retention() {
    let rules = RULES.replace("team/**", "team/.*");
    let yaml = format!("retention: {{inuse: 2592000, {rules}}}");
    let mut registry = Registry::roadstead(Options::default().yaml(&yaml));
    let repository = registry.repository("team/app");
    let [used, unused, newest] = [1, 2, 3].map(|seed| Image::new(seed).build());
    for image in [&used, &unused, &newest] {
        repository.push("v2", image);
    }
    let [used, unused] = [used, unused].map(|it| it.root().digest.to_string());
    repository.manifest(&used).expect_status(200);
    registry.stop();
    roadstead(&["garbage-collect", "-m"], &registry.config()).ok();
    registry.restart();
    let repository = registry.repository("team/app");
    repository.manifest(&unused).expect_status(404);
    repository.manifest(&used).expect_status(200);
}

#[test]
fn a_doubtful_collection_is_refused_on_every_way() {
    let mut registry =
        Registry::roadstead(Options::default().yaml("gc: {grace: 2592000, window: 0s}"));
    let (repository, image) = (registry.repository("app"), Image::new(1).build());
    let digest = image.root().digest.to_string();
    repository.push(&digest, &image);
    let words = "doubtful setting: gc.grace (line";
    let config = registry.config();
    for file in [&config, &edited(&config, "2592000", "0s")] {
        assert_refused(roadstead(&["garbage-collect", "-m"], file), words);
    }
    roadstead(&["garbage-collect", "--dry-run"], &config).ok();
    repository.assert_serves(&digest, &image);
    registry.stop();
    assert_refused(roadstead(&["garbage-collect", "-m"], &config), words);
}

#[test]
fn a_node_with_doubtful_settings_cancels_the_open_collection() {
    let mut cluster = Cluster::start(0);
    let keys =
        "http:\n  addr: 127.0.0.1:0\ngc: {interval: 1s, grace: 0s, window: 1h, untagged: true}\n";
    cluster.add_with(keys, None);
    let image = Image::new(1).build();
    let digest = image.root().digest.to_string();
    cluster
        .node(0)
        .client()
        .repository("app")
        .push(&digest, &image);
    wait_until("a collection waits", DEADLINE, || {
        cluster.node(0).log().contains("condemned")
    });
    cluster.restart_with(0, &keys.replace("window", "windw"));
    wait_until("it is cancelled", DEADLINE, || {
        cluster.node(0).has_logged("garbage collection: cancelled")
    });
    cluster
        .node(0)
        .repository("app")
        .assert_serves(&digest, &image);
}

/// `nightly.*` is meant with its dot; `v.*`, `release.*` and `te.*` are meant as regular expressions.
const DOTTED: &str = "retention: {interval: 0, undo: , inuse: 604800000000000, rules: [
  {repositories: [team/**], tags: ['nightly.*', 'v.*'], keep: {always: true}},
  {repositories: ['te.*'], tags: [stable], keep: {always: true}}, {repositories: [team/**], tags: ['*'], keep: {pushedwithin: 1ms}}]}
immutable: [{repositories: [team/**], tags: ['release.*'], deletable: false}]
";

fn assert_keeps_both_readings(client: &Client, config: &Path) {
    let kept = ["nightly.1", "release-2", "release.1", "stable", "v1"];
    let (ruled, other) = (client.repository("team/app"), client.repository("test/app"));
    for (tag, seed) in kept.into_iter().chain(["old"]).zip(1..) {
        ruled.push(tag, &Image::new(seed).build());
    }
    other.push("old", &Image::new(1).build());
    roadstead(&["retention", "run", "--config"], config).ok();
    assert_eq!(ruled.tags(), kept);
    assert_eq!(other.tags(), ["old"]);
    let checked = roadstead(&["check"], config).ok().text();
    for words in ["nightly.**", "is empty", "counts nanoseconds"] {
        assert!(checked.contains(words), "{checked}");
    }
}

#[test]
fn retention_with_ambiguous_patterns_removes_what_neither_reading_keeps() {
    let registry = Registry::roadstead(Options::default().yaml(DOTTED));
    assert_keeps_both_readings(&registry.client(), &registry.config());
}

#[test]
fn a_node_with_ambiguous_patterns_removes_what_neither_reading_keeps() {
    let mut cluster = Cluster::start(0);
    let keys = format!("http:\n  addr: 127.0.0.1:0\n{DOTTED}");
    cluster.add_with(&keys, None);
    assert_keeps_both_readings(&cluster.node(0).client(), &cluster.node_with(&keys, None));
}

#[test]
fn a_placeholder_for_a_secret_fails_the_check_and_is_an_error_at_the_start() {
    let registry =
        Registry::roadstead(Options::default().env("REGISTRY_HTTP_SECRET", "${SIGNING_KEY}"));
    let log = registry.log();
    let line = log
        .lines()
        .find(|line| line.contains("placeholder"))
        .expect(&log);
    assert!(
        line.contains("level=error") && !log.contains("SIGNING_KEY"),
        "{log}"
    );

    for variable in ["REGISTRY_HTTP_SECRET", "REGISTRY_CLUSTER_SECRET"] {
        for text in [
            "${CLUSTER_SECRET}",
            "/run/secrets/cluster_secret",
            "change-me-to-what-openssl-says",
        ] {
            assert_refused(
                roadstead(&["check"], &registry.config()).env(variable, text),
                "placeholder",
            );
        }
    }
}

#[test]
fn the_storage_of_harbor_is_not_collected() {
    let mut registry = Registry::roadstead(Options::default());
    let image = Image::new(1).build();
    let digest = image.root().digest.as_str();
    registry.repository("app").push(digest, &image);
    registry.stop();

    let login = "auth: {htpasswd: {realm: harbor-registry-basic-realm, path: passwd}}\nstorage:";
    let of_harbor = edited(&registry.config(), "\nstorage:", &format!("\n{login}"));
    for words in [&["check"][..], &["garbage-collect", "--now", "-m"]] {
        assert_refused(roadstead(words, &of_harbor), "by replication");
        assert_refused(
            roadstead(words, &of_harbor).env("REGISTRY_AUTH", "none"),
            "by replication",
        );
    }

    registry.restart();
    registry.repository("app").assert_serves(digest, &image);
}
