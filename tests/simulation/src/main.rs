//! Runs a real registry or cluster in one process, from a seed, under faults, and checks their promises. See `README.md`.

mod availability;
mod client;
mod cluster;
mod costs;
mod counts;
mod faults;
mod history;
mod image;
mod inspection;
mod journal;
mod model;
mod operator;
mod remote;
mod scripts;
mod search;
mod settings;
mod site;
mod status;
mod storage;
mod sweep;
mod webhooks;
mod workload;
mod world;

use std::cell::Cell;
use std::path::PathBuf;
use std::process::ExitCode;
use std::rc::Rc;

use anyhow::Result;
use clap::Parser;
use roadstead_seeded::chance;
use serde::{Deserialize, Serialize};

use counts::Counts;
use faults::Fault;
use history::Plan;
use scripts::Script;
use settings::{Feature, SetUp, Settings};
use storage::traffic::StepFailure;
use sweep::{Step, SweepCase, SweptChange};
use workload::Action;
use world::trace::{self, Detail};

/// Unoptimized futures have large frames.
const STACK: usize = 64 << 20;

/// Simulates histories of a registry under faults, and checks its promises.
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

    /// Fail each request to the storage in turn during these changes [default: all], instead of trying random faults
    #[arg(long, value_delimiter = ',', num_args = 0.., conflicts_with_all = ["costs", "first", "seeds", "minutes"])]
    sweep: Option<Vec<SweptChange>>,

    /// With --sweep and --seed: fail only this request of the first change; 0 fails none
    #[arg(long, requires_all = ["sweep", "seed", "set_up"], default_value_t = 0)]
    step: usize,

    /// How that request fails
    #[arg(long, requires = "step", default_value = "killed")]
    failure: StepFailure,

    /// Where the directories of a history lie. On a disk, their syncs take most of the time
    #[arg(long, default_value = "/dev/shm")]
    scratch: PathBuf,

    /// Print the result as JSON
    #[arg(long, requires = "seed")]
    json: bool,
}

/// Replaces what the seed has drawn.
#[derive(Debug, clap::Args)]
struct Overrides {
    /// Follow this script, instead of drawing faults and actions
    #[arg(long, conflicts_with_all = ["costs", "sweep"])]
    script: Option<Script>,

    /// Simulate this set-up
    #[arg(long)]
    set_up: Option<SetUp>,

    /// Whether to use default settings
    #[arg(long)]
    defaults: Option<bool>,

    /// Use these features, or none
    #[arg(long, value_delimiter = ',', num_args = 0..)]
    features: Option<Vec<Feature>>,

    /// Use this number of nodes; by default on a bucket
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

impl Overrides {
    /// A quarter of the seeds only overtake changes, unless more than their set-up is given.
    fn script(&self) -> Option<Script> {
        let is_free = self.arguments().len() == usize::from(self.set_up.is_some());
        let drawn = (is_free && chance::one_in(4)).then_some(Script::Overtaking);
        self.script.or(drawn)
    }

    fn plan(&self) -> Plan {
        let drawn = SetUp::draw();
        let needs_cluster = self.nodes.is_some() || self.ignore_delete_conditions;
        let implied = needs_cluster.then_some(SetUp::ClusterBucket);
        let set_up = self.set_up.or(implied).unwrap_or(drawn);

        let draws_defaults = chance::one_in(2);
        let mut settings = Settings::draw(set_up, self.defaults.unwrap_or(draws_defaults));
        if let Some(nodes) = self.nodes.filter(|_| !set_up.is_single()) {
            settings.nodes = nodes;
        }
        settings.features = self.features.clone().unwrap_or(settings.features);

        let mut plan = Plan::draw(settings);
        plan.faults = self.faults.clone().unwrap_or(plan.faults);
        plan.actions = self.actions.clone().unwrap_or(plan.actions);
        plan.ignores_delete_conditions = self.ignore_delete_conditions && !set_up.is_directory();
        plan
    }
}

/// The result of one history.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Report {
    /// With the settings and the events that led to it.
    violation: Option<String>,
    /// In a sweep: the requests of the change, up to the failed one.
    steps: Vec<Step>,
    /// Of all messages and their times.
    fingerprint: u64,
    simulated_hours: u64,
    counts: Counts,
}

fn main() -> Result<ExitCode> {
    let options = Options::parse();
    let Some(seed) = options.seed.or_else(|| options.costs.then_some(0)) else {
        return search::run(&options);
    };

    let _scratch = world::scratch::begin(&options.scratch)?;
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

    let steps = Rc::new(Cell::default());
    let description = if let Some(changes) = &options.sweep {
        let case = SweepCase {
            set_up: options.overrides.set_up.unwrap_or(SetUp::SingleDirectory),
            change: changes.first().copied().unwrap_or(SweptChange::Push),
            failure: options.failure,
            step: options.step,
        };
        let steps = Rc::clone(&steps);
        world::run(Box::pin(sweep::run(case, move |taken| steps.set(taken))));
        format!("{case:?}")
    } else if let Some(script) = options.overrides.script() {
        let settings = script.settings(options.overrides.set_up);
        let description = format!(
            "{script:?}: {:?}, {:?}, {}",
            settings.set_up,
            settings.features,
            settings.drawn_sections()
        );
        world::run(Box::pin(script.run(settings)));
        description
    } else {
        let plan = options.overrides.plan();
        let description = plan.to_string();
        if options.show.is_some() {
            println!("{description}");
        }
        world::run(Box::pin(history::run(plan)));
        description
    };

    let report = Report {
        violation: trace::violation().map(|violation| format!("{description}\n{violation}")),
        steps: steps.take(),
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
