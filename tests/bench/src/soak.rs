//! The mix through a gateway, while the cluster collects garbage and its processes are killed and paused.
//!
//! Clients never retry. Any failed request, and any lost or wrong content, fails the run.

mod client;

use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use fastrand::Rng;
use rustix::process::Signal;
use tokio::time::Instant;

use crate::cluster::{self, NODES};
use crate::measure::Bench;
use crate::mix::{CLIENTS, Mix};
use crate::process::pause;
use crate::registry::Client;
use crate::server::{Server, answers};
use crate::work::together;
use client::{SoakClient, SoakTally, verify};

/// A run waits for the window and two seconds: one begins every 20 s.
const GC: &str = "gc: {interval: 3s, grace: 5s, window: 15s, untagged: true}\n";

const RUN_FINISHED: &str = "garbage collection: run finished";
const REMOVING: &str = "garbage collection: removing";

/// How much longer a short soak may take until a collection has removed something.
const REMOVES_WITHIN: Duration = Duration::from_mins(5);

/// From the end of a fault to the next one: a member catches up, and the gateway checks a node.
const RECOVERY: Duration = Duration::from_secs(6);

#[derive(Debug, Clone, Copy)]
enum FaultTarget {
    Node,
    Leader,
    Follower,
}

/// With their seconds. A node is paused beyond its lease, a leader beyond an election.
const FAULTS: [(FaultTarget, Signal, u64); 6] = [
    (FaultTarget::Node, Signal::KILL, 3),
    (FaultTarget::Leader, Signal::KILL, 3),
    (FaultTarget::Node, Signal::STOP, 12),
    (FaultTarget::Leader, Signal::STOP, 4),
    (FaultTarget::Follower, Signal::KILL, 2),
    (FaultTarget::Follower, Signal::STOP, 2),
];

/// Runs for this long, and at least until each fault has happened and garbage was removed.
pub(crate) fn run(bench: &Bench, length: Duration, out: &mut impl Write) -> Result<()> {
    let root = bench.empty_root()?;
    let setting = bench.setting(root.path(), "/v2/");
    let mut cluster = cluster::start(setting, GC)?;
    let outcome = soak(bench, &mut cluster, length, out);
    cluster.home.disable_cleanup(outcome.is_err());
    outcome.with_context(|| {
        format!(
            "the soak failed; the logs are in {}",
            cluster.home.path().display()
        )
    })
}

fn soak(bench: &Bench, cluster: &mut Server, length: Duration, out: &mut impl Write) -> Result<()> {
    let (_gateway, target) = cluster::gateway(cluster, bench.setting(&bench.directory, "/v2/"))?;
    let mix = Mix::push(&target, bench.is_quick)?;
    let rate = if bench.is_quick { 40.0 } else { 100.0 };
    let (stop, began) = (AtomicBool::new(false), Instant::now());
    let client = |number| SoakClient::new(&target, number)?.run(&mix, (rate, began), &stop);
    let (faults, tallies) = std::thread::scope(|scope| {
        let clients = scope.spawn(|| together(CLIENTS, client));
        let faults = cause_faults(bench, cluster, (began, length), out);
        stop.store(true, Ordering::Relaxed);
        (faults, clients.join())
    });
    let (faults, seconds) = (faults?, began.elapsed().as_secs());
    let tallies = tallies.map_err(|_panic| anyhow!("a client panicked"))??;
    let mut tally = tallies
        .into_iter()
        .fold(SoakTally::default(), SoakTally::plus);
    tally.kept.extend(mix.content().cloned());
    let lost = together(NODES, |node| {
        let mut client = Client::new(cluster.target_of(node))?;
        let lost = tally
            .kept
            .iter()
            .filter_map(|content| verify(&mut client, content).err());
        Ok(lost
            .map(|error| format!("node {node}: {error:#}"))
            .collect::<Vec<_>>())
    })?
    .concat();
    writeln!(
        out,
        "{seconds} s, {faults} faults, {} collections; {} reads and {} images pushed, the slowest in {:.1?}\n\
         {} refused pushes, {} failed or wrong reads; {} of {} kept objects lost",
        logged(cluster, RUN_FINISHED)?,
        tally.reads,
        tally.pushes,
        tally.slowest,
        tally.refused.len(),
        tally.failed.len(),
        lost.len(),
        tally.kept.len(),
    )?;
    let mut problems = [lost, tally.refused, tally.failed].concat();
    problems.truncate(20);
    if !problems.is_empty() {
        bail!("{}", problems.join("\n"));
    }
    Ok(())
}

fn logged(cluster: &Server, text: &str) -> Result<usize> {
    let nodes = cluster.processes.iter().take(NODES);
    nodes.map(|node| node.count_in_log(text)).sum()
}

/// Returns their number.
fn cause_faults(
    bench: &Bench,
    cluster: &mut Server,
    (began, length): (Instant, Duration),
    out: &mut impl Write,
) -> Result<usize> {
    let (mut dice, mut count) = (Rng::with_seed(1), 0);
    loop {
        pause(RECOVERY);
        if count >= FAULTS.len() && began.elapsed() >= length {
            if logged(cluster, REMOVING)? > 0 {
                return Ok(count);
            }
            if began.elapsed().saturating_sub(length) > REMOVES_WITHIN {
                bail!("no garbage collection has removed anything");
            }
            continue;
        }
        let fault = FAULTS.get(count).copied();
        let (target, signal, seconds) = fault.unwrap_or_else(|| FAULTS[dice.usize(..FAULTS.len())]);
        let index = match target {
            FaultTarget::Node => dice.usize(..NODES),
            FaultTarget::Leader => NODES + cluster::leader(cluster, &bench.roadstead)? - 1,
            FaultTarget::Follower => NODES + cluster::leader(cluster, &bench.roadstead)? % 3,
        };
        let what = if signal == Signal::KILL {
            "killed"
        } else {
            "paused"
        };
        writeln!(
            out,
            "{:5} s: {target:?} {what} for {seconds} s",
            began.elapsed().as_secs()
        )?;
        let node = cluster.target_of(index).clone();
        let process = &mut cluster.processes[index];
        process.signal(signal)?;
        pause(Duration::from_secs(seconds));
        if signal == Signal::KILL {
            process.restart()?;
        } else {
            process.signal(Signal::CONT)?;
        }
        if index < NODES {
            answers(process, &node, "/readyz")?;
        }
        count += 1;
    }
}
