//! Random histories of a registry's life, in which all features that remove something meet. After each step, a model says
//! what an operator may expect to pull, and the registry has to serve it.
//!
//! `ROADSTEAD_HISTORIES=n` runs more of them, and `ROADSTEAD_SEED=n` a single one.

mod agreement;
mod backup;
mod files;
mod model;
mod rules;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};

use world::World;

const QUICK_HISTORIES: u64 = 2;
const STEPS: usize = 50;

#[expect(clippy::disallowed_methods, reason = "the flags of a test")]
fn flag(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().expect("a number"))
}

/// An error has the steps, and then the failure.
fn live(seed: u64) -> Result<(), String> {
    let mut world = World::new(seed);
    let lived = catch_unwind(AssertUnwindSafe(|| {
        for _ in 0..STEPS {
            world.step();
        }
        world.finish();
    }));
    lived.map_err(|failure| {
        let why = failure.downcast_ref::<String>().map_or("", String::as_str);
        format!(
            "{}\nROADSTEAD_SEED={seed}: {why}",
            world.history().join("\n")
        )
    })
}

#[test]
fn no_history_loses_an_image_that_an_operator_may_expect() {
    let seeds = match flag("ROADSTEAD_SEED") {
        Some(seed) => seed..=seed,
        None => 1..=flag("ROADSTEAD_HISTORIES").unwrap_or(QUICK_HISTORIES),
    };
    for seed in seeds {
        if let Err(history) = live(seed) {
            panic!("{history}");
        }
    }
}
