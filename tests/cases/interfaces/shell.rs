//! Runs command lines as a script would, and notes the facts of each result.

use std::collections::BTreeMap;
use std::path::Path;
use std::thread;
use std::time::Duration;

use roadstead_tests::registry::command;
use roadstead_tests::wait::poll_work;
use roadstead_tests::{Output, scratch, wait_for_work};
use serde_json::Value;
use tempfile::TempDir;

use super::facts::{self, Facts};
use super::recording::{Recording, assert_compatible, expected};

/// Long enough for several elections and leases.
const DEADLINE: Duration = Duration::from_secs(90);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Format {
    Text,
    Json,
}

struct Outcome {
    /// With its situation, as recordings name it.
    command: String,
    output: Output,
    facts: Facts,
}

pub(super) struct Shell {
    format: Format,
    situation: &'static str,
    variables: BTreeMap<&'static str, String>,
    directory: TempDir,
    recording: Recording,
    expected: Recording,
}

/// Runs a script with and without `--json`, and compares the results with the recordings of this name.
/// Commands change what they work on, so each run starts its own servers.
#[track_caller]
pub(super) fn compare_with_releases(case: &str, script: fn(&mut Shell)) {
    let record = |format| {
        let mut shell = Shell {
            format,
            situation: "",
            variables: BTreeMap::new(),
            directory: scratch(),
            recording: Recording::new(),
            expected: expected(case),
        };
        script(&mut shell);
        shell.recording
    };
    let recording = thread::scope(|scope| {
        let json = scope.spawn(|| record(Format::Json));
        let mut recording = record(Format::Text);
        recording.extend(json.join().expect("the run with --json"));
        recording
    });
    assert_compatible(case, &recording);
}

impl Shell {
    /// Names the state in which the following commands run.
    pub(super) fn situation(&mut self, situation: &'static str) {
        self.situation = situation;
    }

    /// Sets an environment variable. Command lines use `$NAME` for values that differ between runs.
    pub(super) fn set(&mut self, name: &'static str, value: impl Into<String>) {
        self.variables.insert(name, value.into());
    }

    pub(super) fn use_config(&mut self, config: &Path) {
        self.set("CONFIG", config.display().to_string());
    }

    /// The working directory of the commands.
    pub(super) fn directory(&self) -> &Path {
        self.directory.path()
    }

    pub(super) fn write(&self, file: &str, content: &str) {
        std::fs::write(self.directory().join(file), content).expect(file);
    }

    /// Records a command with the file of [`use_config`](Self::use_config).
    pub(super) fn run(&mut self, line: &str) {
        self.run_without_config(&format!("{line} --config $CONFIG"));
    }

    pub(super) fn run_without_config(&mut self, line: &str) {
        let outcome = self.attempt(line, self.format);
        self.record(outcome);
    }

    /// Like [`run`](Self::run), for a report on background work. On a busy machine, a report may rightly show a slow member
    /// or a lag, so it is repeated until it agrees with the recordings. If it never does, the comparison names the difference.
    pub(super) fn observe(&mut self, line: &str) {
        let line = format!("{line} --config $CONFIG");
        let agreeing = poll_work(DEADLINE, || {
            let outcome = self.attempt(&line, self.format);
            let recorded = self.expected.get(&outcome.command);
            let agrees = recorded.is_none_or(|facts| facts::all_hold(facts, &outcome.facts));
            agrees.then_some(outcome)
        });
        let outcome = agreeing.unwrap_or_else(|| self.attempt(&line, self.format));
        self.record(outcome);
    }

    /// Records a command that has no `--json`.
    pub(super) fn run_as_written(&mut self, line: &str) {
        let outcome = self.attempt(line, Format::Text);
        self.record(outcome);
    }

    /// The JSON of a command that prepares a situation, and is not recorded.
    pub(super) fn query(&self, line: &str) -> Value {
        self.execute(&format!("{line} --json --config $CONFIG"))
            .json()
    }

    /// Repeats a query until background work has reached a situation.
    #[track_caller]
    pub(super) fn wait_for(&self, line: &str, condition: impl Fn(&Value) -> bool) {
        let sentence = format!("`{line}` shows the situation {:?}", self.situation);
        wait_for_work(&sentence, DEADLINE, || condition(&self.query(line)));
    }

    fn record(&mut self, outcome: Outcome) {
        let Outcome {
            command,
            output,
            facts,
        } = outcome;
        println!("$ {command}\n{}{}\n", output.printed(), output.status);

        assert!(
            !self.recording.contains_key(&command),
            "`{command}` runs twice"
        );
        self.recording.insert(command, facts);
    }

    fn attempt(&self, line: &str, format: Format) -> Outcome {
        let line = match format {
            Format::Text => line.to_owned(),
            Format::Json => format!("{line} --json"),
        };
        let output = self.execute(&line);

        let mut facts = match format {
            Format::Text => facts::of_tables(&output.text()),
            Format::Json => facts::of_json(&output.text()),
        };
        let code = output.status.code().expect("an exit code");
        facts.insert(format!("exit {code}"));

        Outcome {
            command: format!("{}: roadstead {line}", self.situation),
            output,
            facts,
        }
    }

    fn execute(&self, line: &str) -> Output {
        let mut run = command().dir(self.directory()).deadline(DEADLINE);
        for (name, value) in &self.variables {
            run = run.env(name, value);
        }
        for word in line.split(' ') {
            run = match word.split_once('$') {
                Some((before, name)) => run.arg(format!("{before}{}", self.variables[name])),
                None => run.arg(word),
            };
        }
        run.output()
    }
}
