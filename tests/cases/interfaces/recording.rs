//! The files in `tests/golden/commands`: each command of a case, and below it, indented, its facts.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;

use super::facts::{Facts, still_holds};

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/golden/commands");

/// A result of an earlier release that was wrong. The changelog names each under "Changed behaviour".
struct Correction {
    /// The beginning of the situation and the command.
    command: &'static str,
    was: &'static str,
    now: &'static str,
}

/// `history.undo` covers an image that was pushed by digest, too.
const fn undo_after_push(command: &'static str) -> Correction {
    Correction {
        command,
        was: r#"value .images[].state "unused""#,
        now: r#"value .images[].state "restorable""#,
    }
}

const CORRECTIONS: [Correction; 4] = [
    undo_after_push("running: roadstead usage --untagged"),
    undo_after_push("stopped: roadstead usage --untagged"),
    undo_after_push("administrator: roadstead --server $URL usage --untagged"),
    Correction {
        // A rolling restart that waited for 0 went on, and lost the quorum.
        command: "a member is down: roadstead cluster status",
        was: "exit 0",
        now: "exit 1",
    },
];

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

fn corrected(mut recording: Recording) -> Recording {
    for (command, facts) in &mut recording {
        for correction in CORRECTIONS {
            if command.starts_with(correction.command) && facts.remove(correction.was) {
                facts.insert(correction.now.to_owned());
            }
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

/// The recordings of this case, by release. A case may be younger than a release.
pub(super) fn of_releases(case: &str) -> BTreeMap<String, Recording> {
    let mut recordings = BTreeMap::new();
    for release in fs::read_dir(GOLDEN).expect(GOLDEN) {
        let release = release.expect("a release's directory");
        let file = release.path().join(format!("{case}.txt"));
        if file.is_file() {
            let text = fs::read_to_string(file).expect("a recording");
            recordings.insert(
                release.file_name().display().to_string(),
                corrected(parse(&text)),
            );
        }
    }
    recordings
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

/// Compares with each recorded release. With `ROADSTEAD_GOLDEN`, first saves the recording in that directory.
#[track_caller]
pub(super) fn assert_compatible(case: &str, current: &Recording) {
    if let Some(directory) = std::env::var_os("ROADSTEAD_GOLDEN") {
        save(current, Path::new(&directory), case);
    }

    let releases = of_releases(case);
    assert!(
        !releases.is_empty(),
        "no release in {GOLDEN} has {case}.txt"
    );
    for (release, recorded) in releases {
        let breaks = breaks(&recorded, current);
        assert!(
            breaks.is_empty(),
            "scripts for release {release} would break:\n{}",
            breaks.join("\n")
        );
    }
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
