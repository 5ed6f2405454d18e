//! Runs many histories. Each has a process of its own, so that no static variable carries anything over from another.

mod steps;

use std::ops::Range;
use std::process::{ExitCode, Stdio};
use std::time::Duration;

use anyhow::Result;
use clap::ValueEnum;
use futures::{StreamExt as _, stream};
use tempfile::TempDir;
use tokio::process::Command;
use tokio::time::{Instant, timeout};

use crate::counts::Counts;
use crate::{Options, Overrides, Report};

/// Ends a history in which a task never waits, so that no simulated time passes.
const LONGEST_HISTORY: Duration = Duration::from_mins(20);

#[derive(Debug, clap::Args)]
pub(crate) struct Search {
    /// The first seed [default: a random one]
    #[arg(long)]
    first: Option<u64>,

    /// The number of seeds
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,

    /// Begin histories for so long, instead of a number of seeds
    #[arg(long, conflicts_with = "seeds", value_parser = clap::value_parser!(u32).range(1..))]
    minutes: Option<u32>,

    /// Histories at a time [default: the number of processors]
    #[arg(long)]
    jobs: Option<std::num::NonZeroUsize>,

    /// Go on after a violation
    #[arg(long)]
    keep_going: bool,
}

#[derive(Default)]
struct Totals {
    histories: u64,
    failures: u64,
    simulated_hours: u64,
    counts: Counts,
}

/// Starts the processes of histories.
struct Runner {
    jobs: usize,
    /// A history that is cut off cannot remove its directories.
    scratch: TempDir,
}

pub(crate) fn run(options: &Options) -> Result<ExitCode> {
    let jobs = options
        .search
        .jobs
        .map_or_else(std::thread::available_parallelism, Ok)?;
    let runner = Runner {
        jobs: jobs.get(),
        scratch: TempDir::with_prefix_in("roadstead-simulation-", &options.scratch)?,
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;

    let has_passed = runtime.block_on(async {
        match &options.sweep {
            Some(changes) => steps::sweep(&runner, options.overrides.set_up, changes).await,
            None => {
                options
                    .search
                    .run(&runner, &options.overrides, options.counts)
                    .await
            }
        }
    })?;
    Ok(ExitCode::from(u8::from(!has_passed)))
}

impl Search {
    async fn run(
        &self,
        runner: &Runner,
        overrides: &Overrides,
        prints_counts: bool,
    ) -> Result<bool> {
        let random = u32::from_le_bytes(roadstead_seeded::chance::bytes());
        let first = self.first.unwrap_or_else(|| random.into());
        let seeds = match self.minutes {
            Some(_) => first..u64::MAX,
            None => first..first.saturating_add(self.seeds),
        };

        let began = Instant::now();
        let totals = self
            .run_seeds(runner, seeds, &overrides.arguments())
            .await?;
        let seconds = began.elapsed().as_secs().max(1);

        if prints_counts {
            print!("{}", totals.counts);
        }
        println!(
            "{} of {} histories failed, from seed {first} on. They simulated {} days in {seconds} s: {} histories an hour",
            totals.failures,
            totals.histories,
            totals.simulated_hours / 24,
            totals.histories * 3_600 / seconds,
        );
        Ok(totals.failures == 0)
    }

    async fn run_seeds(
        &self,
        runner: &Runner,
        seeds: Range<u64>,
        arguments: &[String],
    ) -> Result<Totals> {
        let deadline = self
            .minutes
            .map(|minutes| Instant::now() + Duration::from_mins(minutes.into()));

        let seeds = seeds.take_while(|_| deadline.is_none_or(|deadline| Instant::now() < deadline));
        let histories = seeds.map(async |seed| (seed, runner.run(seed, arguments).await));
        let mut reports = stream::iter(histories).buffer_unordered(runner.jobs);

        let mut totals = Totals::default();
        while let Some((seed, report)) = reports.next().await {
            let report = report?;
            totals.histories += 1;
            totals.simulated_hours += report.simulated_hours;
            totals.counts.merge(report.counts);

            if let Some(violation) = report.violation {
                let command = format!(
                    "tests/simulation/run --seed {seed} --show logs {}",
                    arguments.join(" ")
                );
                println!("{violation}\nto repeat it: {}\n", command.trim_end());
                totals.failures += 1;
                if !self.keep_going {
                    break;
                }
            }
        }
        Ok(totals)
    }
}

impl Runner {
    async fn run(&self, seed: u64, arguments: &[String]) -> Result<Report> {
        // Unlike the program's path, this outlasts a new build.
        let mut command = Command::new(format!("/proc/{}/exe", std::process::id()));
        command
            .args(["--json", "--seed", &seed.to_string(), "--scratch"])
            .arg(self.scratch.path())
            .args(arguments);
        command.stdin(Stdio::null()).kill_on_drop(true);

        let problem = match timeout(LONGEST_HISTORY, command.output()).await {
            Ok(output) => {
                let output = output?;
                if let Ok(report) = serde_json::from_slice(&output.stdout) {
                    return Ok(report);
                }
                format!(
                    "the history ended with {}: {}",
                    output.status,
                    String::from_utf8_lossy(&output.stderr)
                )
            }
            Err(_elapsed) => format!("the history did not end within {LONGEST_HISTORY:?}"),
        };
        Ok(Report {
            violation: Some(format!("VIOLATION: {problem}")),
            ..Report::default()
        })
    }
}

impl Overrides {
    pub(crate) fn arguments(&self) -> Vec<String> {
        let script = self
            .script
            .map(|script| list_argument("--script", &[script]));
        let set_up = self
            .set_up
            .map(|set_up| list_argument("--set-up", &[set_up]));
        let defaults = self
            .defaults
            .map(|defaults| format!("--defaults={defaults}"));
        let features = self
            .features
            .as_ref()
            .map(|features| list_argument("--features", features));
        let nodes = self.nodes.map(|nodes| format!("--nodes={nodes}"));
        let faults = self
            .faults
            .as_ref()
            .map(|faults| list_argument("--faults", faults));
        let actions = self
            .actions
            .as_ref()
            .map(|actions| list_argument("--actions", actions));
        let conditions = self
            .ignore_delete_conditions
            .then(|| "--ignore-delete-conditions".to_owned());
        [
            script, set_up, defaults, features, nodes, faults, actions, conditions,
        ]
        .into_iter()
        .flatten()
        .collect()
    }
}

fn list_argument(option: &str, values: &[impl ValueEnum]) -> String {
    let names: Vec<String> = values.iter().map(name_of).collect();
    if names.is_empty() {
        option.to_owned()
    } else {
        format!("{option}={}", names.join(","))
    }
}

fn name_of(value: &impl ValueEnum) -> String {
    let value = value.to_possible_value().expect("no value is hidden");
    value.get_name().to_owned()
}
