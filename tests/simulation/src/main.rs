//! Runs real members and nodes in one process, from a seed, under faults, and checks their promises. See `README.md`.

mod bucket;
mod client;
mod cluster;
mod costs;
mod counts;
mod faults;
mod history;
mod image;
mod inspection;
mod model;
mod operator;
mod search;
mod settings;
mod site;
mod status;
mod workload;
mod world;

use std::process::ExitCode;

use anyhow::Result;
use clap::Parser;
use roadstead_seeded::chance;
use serde::{Deserialize, Serialize};

use counts::Counts;
use faults::Fault;
use history::Plan;
use workload::Action;
use world::trace::{self, Detail};

/// Unoptimized futures have large frames.
const STACK: usize = 64 << 20;

/// Simulates histories of a cluster under faults, and checks its promises.
#[derive(Debug, Parser)]
#[command(bin_name = "tests/simulation/run")]
#[expect(clippy::struct_excessive_bools, reason = "flags of the command line")]
struct Options {
    /// Repeat this history, instead of searching through many
    #[arg(long, conflicts_with = "Search")]
    seed: Option<u64>,

    /// Print the history; each level adds to the one before
    #[arg(long, requires = "seed")]
    show: Option<Detail>,

    #[command(flatten)]
    search: search::Search,

    #[command(flatten)]
    overrides: Overrides,

    /// Print the numbers of requests to the bucket and the members, and of the actions and faults
    #[arg(long)]
    counts: bool,

    /// Count what the background work of a healthy cluster costs, instead of trying faults
    #[arg(long, requires = "nodes", conflicts_with = "Search")]
    costs: bool,

    /// With --costs: a tenth of the repositories, garbage and history
    #[arg(long, requires = "costs")]
    small: bool,

    /// With --costs: count the round trips and Raft entries of pushes and pulls instead
    #[arg(long, requires = "costs", conflicts_with = "small")]
    round_trips: bool,

    /// Print the result as JSON
    #[arg(long, requires = "seed")]
    json: bool,
}

/// Replaces what the seed has drawn.
#[derive(Debug, clap::Args)]
struct Overrides {
    /// Use this number of nodes
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=1000))]
    nodes: Option<u16>,

    /// Draw only from these faults, or have none
    #[arg(long, value_delimiter = ',', num_args = 0..)]
    faults: Option<Vec<Fault>>,

    /// Draw only from these actions
    #[arg(long, value_delimiter = ',')]
    actions: Option<Vec<Action>>,

    /// Let the bucket ignore the condition of a removal
    #[arg(long)]
    ignore_delete_conditions: bool,
}

/// The result of one history.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Report {
    /// With the settings and the events that led to it.
    violation: Option<String>,
    /// Of all messages and their times.
    fingerprint: u64,
    simulated_hours: u64,
    counts: Counts,
}

fn main() -> Result<ExitCode> {
    let options = Options::parse();
    let Some(seed) = options.seed.or_else(|| options.costs.then_some(0)) else {
        return options.search.run(&options.overrides, options.counts);
    };

    // A node would use the directory `data` in its working directory.
    std::env::set_current_dir("/proc")?;
    // Hash maps take their keys once for each thread.
    let thread = std::thread::Builder::new().stack_size(STACK);
    let ended = thread.spawn(move || simulate(seed, &options))?.join();
    Ok(ended.unwrap_or(ExitCode::FAILURE))
}

fn simulate(seed: u64, options: &Options) -> ExitCode {
    chance::begin(seed);
    trace::begin(options.show);

    if let Some(nodes) = options.overrides.nodes.filter(|_| options.costs) {
        if options.round_trips {
            world::run(Box::pin(costs::round_trips::run(nodes)));
        } else {
            world::run(Box::pin(costs::run(nodes, options.small)));
        }
        let violation = trace::violation().inspect(|violation| println!("\n{violation}"));
        return ExitCode::from(u8::from(violation.is_some()));
    }

    let mut plan = Plan::draw();
    let overrides = &options.overrides;
    plan.settings.nodes = overrides.nodes.unwrap_or(plan.settings.nodes);
    plan.faults = overrides.faults.clone().unwrap_or(plan.faults);
    plan.actions = overrides.actions.clone().unwrap_or(plan.actions);
    plan.ignores_delete_conditions = overrides.ignore_delete_conditions;
    let description = plan.to_string();
    if options.show.is_some() {
        println!("{description}");
    }

    world::run(Box::pin(history::run(plan)));
    let report = Report {
        violation: trace::violation().map(|violation| format!("{description}\n{violation}")),
        fingerprint: trace::fingerprint(),
        simulated_hours: world::clock::now().as_secs() / 3_600,
        counts: Counts::take(),
    };

    if options.counts {
        print!("{}", report.counts);
    }
    match &report.violation {
        _ if options.json => println!("{}", serde_json::json!(report)),
        Some(violation) => println!("\n{violation}"),
        None => println!(
            "seed {seed} passed; fingerprint {:016x}",
            report.fingerprint
        ),
    }

    if report.violation.is_some() {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    }
}
