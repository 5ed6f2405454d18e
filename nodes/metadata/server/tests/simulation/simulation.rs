//! Simulates the group and its nodes from a seed, on one thread with a paused clock, while disks, networks, clocks and
//! processes fail. Invariants are checked all the time. In the end all faults are repaired, and the group must recover.
//!
//! `ROADSTEAD_SIMULATIONS=n` runs n seeds, from `ROADSTEAD_FIRST_SEED` on; `ROADSTEAD_SEED=n` runs one seed and prints its events.

mod costs;
mod member;
mod moves;
mod net;
mod node;
mod operator;
mod partitions;
mod runtime;
mod snapshots;
mod stability;
mod truth;
mod work;
mod world;

use std::cell::{Cell, RefCell};
use std::fmt;
use std::hash::Hasher as _;
use std::time::Duration;

use roadstead_seeded::{chance, disk};
use tokio::time::{Instant, sleep};

pub(crate) use runtime::Runtime;
pub(crate) use truth::applied;
use world::World;

/// Seeds of each of the [`PARTS`] in a test run.
const SEEDS: u64 = 75;
const PARTS: u64 = 4;

/// Duration of the faults, and the time for the recovery.
const FAULTS_FOR: Duration = Duration::from_secs(16);
const SETTLES_WITHIN: Duration = Duration::from_mins(1);

/// Interval of the checks.
const STEP: Duration = Duration::from_millis(20);

/// Log entries per answered proposal at most, and a constant for repeated proposals whose answer was lost.
const ENTRIES_PER_ANSWER: u64 = 3;
const ENTRIES_MORE: u64 = 600;

/// A bug that the simulation must detect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mutant {
    /// Disks report syncs that they have not carried out.
    LyingDisks,
    /// The leader ends leases before the nodes do.
    ExpiresEarly,
    /// Proposals take effect after their deadline.
    IgnoresDeadlines,
    /// A member that lost its disk answers under its old incarnation.
    IgnoresIncarnation,
    /// A deposed leader answers reads and renews leases.
    ReadsUnconfirmed,
    /// Members can be removed even if no quorum remains.
    RemovesWithoutQuorum,
    /// Proposals do not wait for an import.
    ProposesBeforeImport,
    /// Snapshots and heartbeats share a connection.
    SharedConnection,
    /// A member starts an election without asking the others.
    SkipsPreVote,
}

thread_local! {
    static MUTANT: Cell<Option<Mutant>> = const { Cell::new(None) };
    static BEGUN: RefCell<Option<Instant>> = const { RefCell::new(None) };
}

/// Whether the code under test has this bug.
pub(crate) fn is(mutant: Mutant) -> bool {
    MUTANT.get() == Some(mutant)
}

pub(crate) fn is_running() -> bool {
    chance::is_seeded()
}

fn begun() -> Instant {
    BEGUN.with_borrow(|begun| begun.expect("a simulation"))
}

/// The result of a simulation.
#[derive(Debug, PartialEq, Eq)]
struct End {
    violation: Option<String>,
    /// Hash of all events.
    events: u64,
    served: u64,
    entries: u64,
}

/// Runs one simulation.
fn simulate(seed: u64, mutant: Option<Mutant>, is_loud: bool) -> End {
    on_a_thread(seed, mutant, move || history(is_loud))
}

/// Runs on a new thread with seeded randomness and a paused clock, which advances whenever all tasks wait.
fn on_a_thread<T: Send + 'static, F: Future<Output = T>>(
    seed: u64,
    mutant: Option<Mutant>,
    history: impl FnOnce() -> F + Send + 'static,
) -> T {
    let run = move || {
        chance::begin(seed);
        MUTANT.set(mutant);
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .expect("a runtime");
        runtime.block_on(async {
            BEGUN.set(Some(Instant::now()));
            history().await
        })
    };
    let thread = std::thread::Builder::new().stack_size(8 << 20).spawn(run);
    thread.expect("a thread").join().expect("a whole run")
}

async fn history(is_loud: bool) -> End {
    truth::begin(is_loud);
    let mut world = World::begin().await;
    goes_wrong(&mut world).await;
    if !is_over() {
        world.heal().await;
        settles(&mut world).await;
    }
    let served = world.sessions.served();
    truth::look(|truth| End {
        violation: truth.violation.clone(),
        events: truth.events.finish(),
        served,
        entries: truth.entries(),
    })
}

fn is_over() -> bool {
    truth::look(|truth| truth.violation.is_some())
}

async fn goes_wrong(world: &mut World) {
    let mut next = Instant::now() + chance::millis(0..3_000);
    while begun().elapsed() < FAULTS_FOR && !is_over() {
        sleep(STEP).await;
        world.check();
        world.catch_up().await;
        if Instant::now() >= next {
            world.fault();
            next = Instant::now() + chance::millis(100..3_000);
        }
    }
}

/// The recovery: all nodes hold leases and serve again. Then they leave, and all members must have the same state.
async fn settles(world: &mut World) {
    until(world, World::trouble).await;
    let served = world.sessions.served();
    until(world, |world| {
        let more = world.sessions.served() - served;
        (more < 30).then(|| format!("only {more} proposals were answered"))
    })
    .await;
    world.end();
    until(world, |world| {
        (!world.all_ended()).then(|| "some nodes still run".to_owned())
    })
    .await;
    until(world, World::compare).await;
    let served = world.sessions.served();
    truth::look(|truth| {
        let entries = truth.entries();
        if entries > served * ENTRIES_PER_ANSWER + ENTRIES_MORE {
            truth.violated(format_args!("{entries} entries for {served} answers"));
        }
    });
}

async fn until(world: &mut World, trouble: impl Fn(&World) -> Option<String>) {
    let deadline = Instant::now() + SETTLES_WITHIN;
    while let Some(trouble) = trouble(world) {
        if is_over() {
            return;
        }
        if Instant::now() > deadline {
            truth::violated(format_args!("the cluster does not settle: {trouble}"));
            return;
        }
        sleep(STEP).await;
        world.check();
        world.tend().await;
    }
}

fn number(name: &str) -> Option<u64> {
    std::env::var_os(name)?.to_str()?.parse().ok()
}

/// The message of a failed seed.
struct Failure(u64, End);

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(seed, end) = self;
        let violation = end.violation.as_deref().unwrap_or_default();
        write!(
            f,
            "seed {seed}: {violation} (ROADSTEAD_SEED={seed} shows how)"
        )
    }
}

/// Runs one part of the seeds.
fn part(which: u64) {
    if let Some(seed) = number("ROADSTEAD_SEED") {
        if seed % PARTS == which {
            let end = simulate(seed, None, true);
            assert!(end.violation.is_none(), "{}", Failure(seed, end));
        }
        return;
    }
    let seeds = number("ROADSTEAD_SIMULATIONS").map_or(SEEDS, |all| all.div_ceil(PARTS));
    let first = number("ROADSTEAD_FIRST_SEED").unwrap_or(0);
    let (mut served, mut entries) = (0, 0);
    for seed in (0..seeds).map(|n| first + n * PARTS + which) {
        let end = simulate(seed, None, false);
        assert!(end.violation.is_none(), "{}", Failure(seed, end));
        served += end.served;
        entries += end.entries;
    }
    println!("{seeds} seeds: {served} answers, {entries} entries");
    assert!(
        served > seeds * 30,
        "too few proposals were answered: {served}"
    );
}

#[test]
fn invariants_hold_for_seeds_of_part_1() {
    part(0);
}

#[test]
fn invariants_hold_for_seeds_of_part_2() {
    part(1);
}

#[test]
fn invariants_hold_for_seeds_of_part_3() {
    part(2);
}

#[test]
fn invariants_hold_for_seeds_of_part_4() {
    part(3);
}

/// On overloaded machines every call is slow. The group must keep its leader, and replace it after a crash.
#[test]
fn a_group_serves_while_every_call_is_slow() {
    for seed in 0..8 {
        let violation = on_a_thread(seed, None, || async {
            truth::begin(false);
            let mut world = World::begin().await;
            until(&mut world, World::trouble).await;
            world.slow_down();
            world.lose_leader().await;
            settles(&mut world).await;
            truth::look(|truth| truth.violation.clone())
        });
        assert_eq!(violation, None, "seed {seed}");
    }
}

/// A history may end with a fault, which is then repaired in the same instant. The election that follows is no violation.
#[test]
fn a_loss_of_power_just_before_the_repair_may_change_the_leader() {
    for seed in 0..4 {
        let violation = on_a_thread(seed, None, || async {
            truth::begin(false);
            let mut world = World::begin().await;
            world.heal().await;
            until(&mut world, |_| {
                (begun().elapsed() < FAULTS_FOR)
                    .then(|| "the group has not run for long".to_owned())
            })
            .await;

            world.lose_power();
            world.heal().await;
            settles(&mut world).await;
            truth::look(|truth| truth.violation.clone())
        });
        assert_eq!(violation, None, "seed {seed}");
    }
}

/// The bug must be detected within the number of seeds that a test run has.
fn finds(mutant: Mutant) {
    let found = (0..SEEDS * PARTS).find_map(|seed| {
        let violation = simulate(seed, Some(mutant), false).violation?;
        Some((seed, violation))
    });
    let (seed, violation) = found.unwrap_or_else(|| panic!("{mutant:?} is not found"));
    println!("{mutant:?} is found by seed {seed}: {violation}");
}

#[test]
fn disks_that_lose_synced_data_are_detected() {
    finds(Mutant::LyingDisks);
}

#[test]
fn leases_that_end_too_early_are_detected() {
    finds(Mutant::ExpiresEarly);
}

#[test]
fn proposals_without_a_deadline_are_detected() {
    finds(Mutant::IgnoresDeadlines);
}

#[test]
fn a_member_with_a_replaced_disk_is_detected() {
    finds(Mutant::IgnoresIncarnation);
}

#[test]
fn removals_that_lose_the_quorum_are_detected() {
    finds(Mutant::RemovesWithoutQuorum);
}

#[test]
fn proposals_before_an_import_are_detected() {
    finds(Mutant::ProposesBeforeImport);
}

#[test]
fn elections_without_a_pre_vote_are_detected() {
    finds(Mutant::SkipsPreVote);
}

/// Each run has a process of its own: tokio mixes a counter of the process into its random numbers.
#[test]
fn a_seed_reproduces_its_run() {
    if let Some(seed) = number("ROADSTEAD_SEED") {
        simulate(seed, None, true);
        return;
    }
    let events = |seed: u64| {
        let mut again = std::process::Command::new(std::env::current_exe().unwrap());
        again.args(["a_seed_reproduces_its_run", "--nocapture"]);
        let output = again.env("ROADSTEAD_SEED", seed.to_string()).output();
        let output = String::from_utf8(output.unwrap().stdout).unwrap();
        let (events, _) = output.split_once("test result: ok").expect(&output);
        assert!(events.lines().count() > 20, "{output}");
        events.to_owned()
    };
    for seed in [7, 100, 1_000_001] {
        assert_eq!(events(seed), events(seed), "seed {seed}");
    }
}
