//! `roadstead status` names each problem while it lasts, and none afterwards.

mod hanging;
mod machines;
mod ordinary;
mod parts;
mod requests;
mod settings;
mod writes;

use std::path::Path;

use roadstead_tests::registry::command;
use roadstead_tests::{Client, poll, wait_until};
use serde_json::Value;

use crate::cluster::nodes::DEADLINE;

/// Waits until the status has these words and this exit code. Spaces count as one.
#[track_caller]
fn wait_for_status(config: &Path, code: i32, words: &[&str]) -> String {
    let mut last = String::new();
    let found = poll(DEADLINE, || {
        let output = command().arg("status").arg(config).output();
        last = output
            .printed()
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ");

        let has_words = words.iter().all(|words| last.contains(words));
        (has_words && output.status.code() == Some(code)).then_some(())
    });
    assert!(
        found.is_some(),
        "the status lacks {words:?}, or exit code {code}: {last}"
    );
    last
}

#[track_caller]
fn wait_for_problem(config: &Path, words: &[&str]) -> String {
    wait_for_status(config, 1, words)
}

/// Waits until pulls work and pushes do not, and then for a problem with these words.
#[track_caller]
fn wait_until_only_pulls_work(config: &Path, words: &[&str]) {
    wait_until("the status says that only pulls work", DEADLINE, || {
        let output = command().args(["status", "--json"]).arg(config).output();
        let status: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        status["serves_pulls"] == true && status["accepts_pushes"] == false
    });
    wait_for_problem(config, words);
}

#[track_caller]
fn wait_until_well(config: &Path) {
    wait_for_status(config, 0, &["All is well.", "Pulls and pushes work."]);
}

#[track_caller]
fn wait_for_metric(debug: &Client, kind: &str, count: u8) {
    let sample = format!("roadstead_problems{{kind=\"{kind}\"}} {count}");
    wait_until(&sample, DEADLINE, || {
        debug.get("/metrics").text().contains(&sample)
    });
}
