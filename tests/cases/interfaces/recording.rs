//! The files in `tests/golden/commands`: each command of a case, and below it, indented, its facts.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;

use roadstead_util::OLDEST_PEER;

use super::facts::{Facts, still_holds};

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/golden/commands");
const DIFFERENCES: &str = include_str!("../../golden/differences.txt");
const CHANGELOG: &str = include_str!("../../../CHANGELOG.md");

/// An intended difference from the previous release.
struct Difference<'a> {
    /// The situation and the command, or `defaults`.
    command: &'a str,
    was: &'a str,
    now: Option<&'a str>,
    upgrade_step: &'a str,
}

fn differences(text: &str) -> Vec<Difference<'_>> {
    let mut differences = Vec::new();
    for line in text.lines() {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let columns: Vec<&str> = line.split(" | ").collect();
        let [command, was, now, upgrade_step] = columns.try_into().expect("four columns");
        differences.push(Difference {
            command,
            was,
            now: (now != "-").then_some(now),
            upgrade_step,
        });
    }
    differences
}

/// The facts of each command.
pub(super) type Recording = BTreeMap<String, Facts>;

fn parse(text: &str) -> Recording {
    let mut recording = Recording::new();
    for paragraph in text.split_terminator("\n\n") {
        let mut lines = paragraph.lines().map(|line| line.trim().to_owned());
        let command = lines.next().expect("a command");
        recording.insert(command, lines.collect());
    }
    recording
}

fn corrected(mut recording: Recording, differences: &[Difference<'_>]) -> Recording {
    for difference in differences {
        if let Some(facts) = recording.get_mut(difference.command) {
            facts.remove(difference.was);
            facts.extend(difference.now.map(str::to_owned));
        }
    }
    recording
}

fn save(recording: &Recording, directory: &Path, case: &str) {
    let mut paragraphs = Vec::new();
    for (command, facts) in recording {
        let facts: Vec<&str> = facts.iter().map(String::as_str).collect();
        paragraphs.push(format!("{command}\n    {}\n", facts.join("\n    ")));
    }

    fs::create_dir_all(directory).expect("a directory for the recordings");
    let file = File::create_new(directory.join(format!("{case}.txt")));
    let mut file = file.expect("a new file: golden files are never replaced");
    file.write_all(paragraphs.join("\n").as_bytes())
        .expect("a written recording");
}

/// The recording of the previous release, with the intended differences applied.
pub(super) fn expected(case: &str) -> Recording {
    let file = format!("{GOLDEN}/{OLDEST_PEER}/{case}.txt");
    let text = fs::read_to_string(&file).expect(&file);
    corrected(parse(&text), &differences(DIFFERENCES))
}

fn breaks(recorded: &Recording, current: &Recording) -> Vec<String> {
    let mut breaks = Vec::new();
    for (command, recorded_facts) in recorded {
        let Some(facts) = current.get(command) else {
            breaks.push(format!("the case no longer runs `{command}`"));
            continue;
        };
        for fact in recorded_facts {
            if !still_holds(fact, facts) {
                breaks.push(format!("`{command}` no longer gives: {fact}"));
            }
        }
    }
    breaks
}

/// The facts that are listed as changed, but still hold.
fn unchanged<'a>(differences: &[Difference<'a>], current: &Recording) -> Vec<&'a str> {
    let is_unchanged = |difference: &&Difference<'a>| {
        let facts = current.get(difference.command);
        facts.is_some_and(|facts| still_holds(difference.was, facts))
    };
    differences
        .iter()
        .filter(is_unchanged)
        .map(|difference| difference.was)
        .collect()
}

/// Compares with the previous release. With `ROADSTEAD_GOLDEN`, first saves the recording in that directory.
#[track_caller]
pub(super) fn assert_compatible(case: &str, current: &Recording) {
    if let Some(directory) = std::env::var_os("ROADSTEAD_GOLDEN") {
        save(current, Path::new(&directory), case);
    }

    let breaks = breaks(&expected(case), current);
    assert!(
        breaks.is_empty(),
        "scripts for release {OLDEST_PEER} would break:\n{}",
        breaks.join("\n")
    );

    let unchanged = unchanged(&differences(DIFFERENCES), current);
    assert!(
        unchanged.is_empty(),
        "these still hold, so remove them from differences.txt: {unchanged:?}"
    );
}

#[test]
fn each_intended_difference_is_recorded_and_has_its_upgrade_step_in_the_changelog() {
    let mut recorded = Recording::new();
    for file in fs::read_dir(format!("{GOLDEN}/{OLDEST_PEER}")).expect(GOLDEN) {
        let text = fs::read_to_string(file.expect("a file").path()).expect("a recording");
        for (command, facts) in parse(&text) {
            recorded.entry(command).or_default().extend(facts);
        }
    }
    let heading = format!("\n## {OLDEST_PEER}\n");
    let (news, _) = CHANGELOG
        .split_once(&heading)
        .expect("the previous release");

    for Difference {
        command,
        was,
        upgrade_step,
        ..
    } in differences(DIFFERENCES)
    {
        let is_recorded = recorded
            .get(command)
            .is_some_and(|facts| facts.contains(was));
        // `roadstead-config` checks the defaults.
        assert!(
            is_recorded || command == "defaults",
            "`{command}` never gave: {was}"
        );
        assert!(
            news.contains(&format!("| {upgrade_step} |")),
            "the changelog lacks the upgrade step for `{was}`: {upgrade_step}"
        );
    }
}

#[test]
fn a_listed_difference_is_no_break_and_has_to_differ() {
    let listed = differences("status | exit 0 | exit 1 | read the JSON");
    let (before, after) = (parse("status\n    exit 0\n"), parse("status\n    exit 1\n"));

    assert_eq!(corrected(before.clone(), &listed), after);
    assert!(unchanged(&listed, &after).is_empty());
    assert_eq!(unchanged(&listed, &before), ["exit 0"]);
}

#[test]
fn another_exit_code_and_a_dropped_command_are_breaks() {
    let recorded = parse("check\n    exit 1\n\nstatus\n    exit 0\n\nusage\n    exit 0\n");
    let current =
        parse("check\n    exit 10\n\nnew\n    exit 0\n\nusage\n    exit 0\n    columns A, B\n");
    assert_eq!(
        breaks(&recorded, &current),
        [
            "`check` no longer gives: exit 1",
            "the case no longer runs `status`"
        ]
    );
}
