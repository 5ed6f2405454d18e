//! Each command stays, with its options and their defaults.

use std::collections::BTreeSet;

use roadstead_tests::registry::command;

use super::facts::Facts;
use super::recording::{Recording, assert_compatible, expected};

const REFERENCE: &str = include_str!("../../../docs/commands.md");

/// The options in a help text, as `option --limit`, `option -n for --limit` and `default of --limit: 50`.
fn options(help: &str) -> Facts {
    let mut facts = Facts::new();
    let mut option = "";

    for line in help.lines() {
        // Descriptions are indented further, and may begin with an option, too.
        if line.starts_with("  -") || line.starts_with("      --") {
            let mut words = line.split_whitespace();
            option = words.next().expect("an option");
            if let Some(short) = option.strip_suffix(',') {
                option = words.next().expect("a long option");
                facts.insert(format!("option {short} for {option}"));
            }
            facts.insert(format!("option {option}"));
        }

        if let Some((_, rest)) = line.split_once("[default: ") {
            let (default, _) = rest.split_once(']').expect("the end of the default");
            facts.insert(format!("default of {option}: {default}"));
        }
    }
    facts
}

#[test]
fn commands_keep_their_options() {
    let headings = REFERENCE
        .lines()
        .filter_map(|line| line.split_once("## roadstead"));
    let mut lines: BTreeSet<String> = headings
        .map(|(_, words)| format!("roadstead{words} --help"))
        .collect();

    // A command that the manual no longer lists has to work all the same.
    lines.extend(expected("help").into_keys());

    let mut recording = Recording::new();
    for line in lines {
        let help = command().args(line.split(' ').skip(1)).ok();
        recording.insert(line, options(&help.text()));
    }
    assert_compatible("help", &recording);
}
