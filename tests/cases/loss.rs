//! Random histories of a registry's life, in which all features that remove something meet. After each step, a model says
//! what an operator may expect to pull and to restore, and the registry has to serve it.
//!
//! `ROADSTEAD_HISTORIES=n` runs so many long ones, and `ROADSTEAD_SEED=n` or `ROADSTEAD_FIRST_SEED=n` names the first.

mod agreement;
mod backup;
mod client;
mod deployment;
mod files;
mod missing_tags;
mod model;
mod rules;
mod sites;
mod steps;
mod storage_id;
mod world;

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use deployment::{BucketCluster, Deployment, SingleRegistry};
use world::World;

const DEADLINE: Duration = Duration::from_mins(4);

/// The seeds that run by default. Their histories are short; all others are long.
const SHORT_SEEDS: Range<u64> = 0..3;

fn is_short(seed: u64) -> bool {
    SHORT_SEEDS.contains(&seed)
}

#[expect(clippy::disallowed_methods, reason = "the flags of a test")]
fn flag(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().expect("a number"))
}

/// An error has the steps, and then the failure.
fn live(deployment: Box<dyn Deployment>, seed: u64) -> Result<(), String> {
    let steps = steps::shuffled(seed, deployment.directory().is_some());
    let mut world = World::new(deployment, seed);
    let lived = catch_unwind(AssertUnwindSafe(|| {
        world.begin();
        for step in steps {
            world.step(step);
        }
        world.finish();
    }));
    println!("history {seed}: {:?}", world.reached());
    lived.map_err(|failure| {
        let why = failure.downcast_ref::<String>().map_or("", String::as_str);
        format!(
            "{}\nROADSTEAD_SEED={seed}: {why}",
            world.history().join("\n")
        )
    })
}

fn seeds() -> Range<u64> {
    let count = flag("ROADSTEAD_HISTORIES");
    let first = flag("ROADSTEAD_SEED").or_else(|| flag("ROADSTEAD_FIRST_SEED"));
    if count.is_none() && first.is_none() {
        return SHORT_SEEDS;
    }

    let first = first.unwrap_or(SHORT_SEEDS.end);
    first..first + count.unwrap_or(1)
}

fn live_all(start: impl Fn(u64) -> Box<dyn Deployment>) {
    for seed in seeds() {
        let failure = live(start(seed), seed).err();
        assert!(failure.is_none(), "{}", failure.unwrap_or_default());
    }
}

#[test]
fn no_history_of_a_registry_in_a_directory_loses_an_image() {
    live_all(|_| Box::new(SingleRegistry::new()));
}

#[test]
fn no_history_of_a_cluster_in_a_bucket_loses_an_image() {
    roadstead_tests::shorten_protocol_times();
    live_all(|seed| Box::new(BucketCluster::new("history", seed)));
}
