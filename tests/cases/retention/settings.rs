//! Commands whose file has other settings than the registry that carries them out.

use std::path::Path;

use roadstead_tests::registry::command;
use roadstead_tests::run::Output;
use roadstead_tests::{Options, Registry, scratch, wait_until};

use super::runs::{DEADLINE, ONLY_V3, push, retention};
use crate::cluster::nodes::Cluster;

/// Runs a command with a copy of the file in which `from` is replaced.
fn with_edit(config: &Path, (from, to): (&str, &str), arguments: &[&str]) -> Output {
    let (home, text) = (scratch(), std::fs::read_to_string(config).expect("a file"));
    let edited = home.path().join("edited.yml");
    assert!(text.contains(from), "{from}");
    std::fs::write(&edited, text.replace(from, to)).expect("a file");
    let command = command().arg("retention").args(arguments).arg("--config");
    command.arg(edited).deadline(DEADLINE).output()
}

#[test]
fn a_run_refuses_a_file_with_any_other_setting() {
    let registry = Registry::roadstead(Options::default().yaml(ONLY_V3));
    push(&registry.client(), &["prod", "v3"]);
    let immutable = "immutable: [{repositories: [team/**], tags: [prod]}]\nretention:";
    for (edit, key) in [
        (("[v3]", "[v3, prod]"), "retention.rules"),
        (("interval: 0", "interval: 9h"), "retention.interval"),
        (("rules:", "undo: 900h, rules:"), "retention.undo"),
        (("rules:", "inuse: 900h, rules:"), "retention.inuse"),
        (
            ("rules:", "ignorepulls: [a], rules:"),
            "retention.ignorepulls",
        ),
        (("retention:", immutable), "(immutable)"),
        (("retention:", "gc: {window: 48h}\nretention:"), "gc.window"),
        ((ONLY_V3, ""), "retention.rules"),
    ] {
        let ran = with_edit(&registry.config(), edit, &["run"]);
        let output = ran.printed();
        assert!(
            !ran.status.success() && output.contains(key),
            "{key}: {output}"
        );
    }
    assert_eq!(registry.repository("team/app").tags(), ["prod", "v3"]);
    let same = with_edit(
        &registry.config(),
        ("rules:", "undo: 72h, rules:"),
        &["run"],
    );
    assert!(
        same.text().ends_with("restored for 3d"),
        "{}",
        same.printed()
    );
}

#[test]
fn restorations_and_marks_are_carried_out_and_name_the_difference() {
    let registry = Registry::roadstead(Options::default().yaml(ONLY_V3));
    push(&registry.client(), &["prod", "v3"]);
    retention(&registry.config(), &["run"]);
    let (rules, period) = (("[v3]", "[v3, prod]"), ("rules:", "inuse: 900h, rules:"));
    let restored = with_edit(&registry.config(), rules, &["restore", "team/app"]);
    let is_warned = restored
        .stderr
        .contains("(retention.rules); give the registry");
    assert!(
        restored.status.success() && is_warned,
        "{}",
        restored.printed()
    );
    assert_eq!(registry.repository("team/app").tags(), ["prod", "v3"]);
    let marked = with_edit(&registry.config(), period, &["mark", "team/app:prod"]);
    let is_named = marked.stderr.contains("(retention.inuse)");
    assert!(!marked.status.success() && is_named, "{}", marked.printed());
}

#[test]
fn nodes_with_different_rules_remove_nothing_and_are_named() {
    let mut cluster = Cluster::start(0);
    let old = format!("http:\n  addr: 127.0.0.1:0\n{ONLY_V3}");
    let old = old.replace("interval: 0", "interval: 1s");
    let new = old.replace("[v3]", "[v3, prod]");
    cluster.add_with(&old, None);
    cluster.add_with(&new, None);
    let config = cluster.node_with(&new, None);
    let differ = "(retention.rules)";
    wait_until("the leading node waits", DEADLINE, || {
        cluster.node(0).has_logged(differ)
    });
    push(&cluster.node(1).client(), &["v3", "prod"]);
    let status = command().args(["cluster", "status", "--config"]);
    let status = status.arg(&config).ok().text();
    assert!(status.contains(differ), "{status}");
    let run = command().args(["retention", "run", "--config"]);
    let output = run.arg(&config).deadline(DEADLINE).fails().printed();
    assert!(output.contains("nothing was removed"), "{output}");
    assert_eq!(
        cluster.node(1).repository("team/app").tags(),
        ["prod", "v3"]
    );
}
