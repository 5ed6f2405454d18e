//! Runs the cases of a sweep, and prints their violations.

use std::collections::BTreeMap;

use anyhow::{Result, bail};
use clap::ValueEnum as _;
use futures::{StreamExt as _, stream};

use super::{Runner, name_of};
use crate::Report;
use crate::settings::SetUp;
use crate::storage::traffic::StepFailure;
use crate::sweep::{SweepCase, SweptChange};

/// With one seed, each case repeats the requests of the case without a failure, up to its step.
const SEED: u64 = 0;

/// Returns whether all promises hold.
pub(super) async fn sweep(
    runner: &Runner,
    set_up: Option<SetUp>,
    changes: &[SweptChange],
) -> Result<bool> {
    let set_ups = SetUp::value_variants().iter();
    let changes = if changes.is_empty() {
        SweptChange::value_variants()
    } else {
        changes
    };

    let mut all_hold = true;
    for &set_up in set_ups.filter(|one| set_up.is_none_or(|chosen| chosen == **one)) {
        for &change in changes {
            all_hold &= sweep_one(runner, set_up, change).await?;
        }
    }
    Ok(all_hold)
}

async fn sweep_one(runner: &Runner, set_up: SetUp, change: SweptChange) -> Result<bool> {
    let subject = format!("{} {}", name_of(&set_up), name_of(&change));
    let case = |failure, step| SweepCase {
        set_up,
        change,
        failure,
        step,
    };

    let Report {
        violation, steps, ..
    } = runner
        .run(SEED, &arguments(case(StepFailure::Killed, 0)))
        .await?;
    if let Some(violation) = violation {
        bail!("{subject} fails without a fault:\n{violation}");
    }

    let failures = StepFailure::value_variants().iter();
    let cases =
        failures.flat_map(|&failure| (1..=steps.len()).map(move |step| case(failure, step)));
    // A read changes nothing: without its answer it is refused, and a kill before it is one before the next write.
    let cases =
        cases.filter(|case| case.failure == StepFailure::Refused || !steps[case.step - 1].is_read);
    let runs = cases.map(async |case| (case, runner.run(SEED, &arguments(case)).await));
    let mut reports = stream::iter(runs).buffered(runner.jobs);

    let mut found = BTreeMap::new();
    while let Some((case, report)) = reports.next().await {
        let report = report?;
        let step = &steps[case.step - 1].name;
        let promise = match &report.violation {
            Some(violation) => violation.rsplit("VIOLATION: ").next().unwrap_or_default(),
            None if report.steps == steps[..case.step] => continue,
            None => "the case does not reach its step",
        };
        let fault = format!("{subject}, {} at {step}: {promise}", name_of(&case.failure));
        found.entry(fault).or_insert(case);
    }

    for (fault, case) in &found {
        let arguments = arguments(*case).join(" ");
        println!(
            "{fault}\n  to repeat it: tests/simulation/run --seed {SEED} --show requests {arguments}"
        );
    }

    println!("{subject}: {} steps, {} faults", steps.len(), found.len());
    Ok(found.is_empty())
}

fn arguments(case: SweepCase) -> [String; 4] {
    [
        format!("--set-up={}", name_of(&case.set_up)),
        format!("--sweep={}", name_of(&case.change)),
        format!("--failure={}", name_of(&case.failure)),
        format!("--step={}", case.step),
    ]
}
