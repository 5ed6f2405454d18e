//! The mix through a gateway, while the cluster collects garbage and suffers one fault after the other.
//!
//! Clients never retry. Any failed request, and any lost or wrong content, fails the run. Only while there is no quorum may
//! pushes be refused.

mod client;
mod entry;
mod faults;
mod fleet;
mod machines;
mod secrets;

use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use fastrand::Rng;
use tokio::time::Instant;

use crate::cluster::NODES;
use crate::measure::Bench;
use crate::mix::{CLIENTS, Mix};
use crate::process::pause;
use crate::registry::Client;
use crate::server::Server;
use crate::work::together;
use client::{PULLERS, SoakClient, SoakTally, verify};
use entry::Entry;
use fleet::Fleet;
use machines::Machines;

/// `gc.window`. A run waits for it and two seconds: one begins every 20 s.
const WINDOW: Duration = Duration::from_secs(15);

const RUN_FINISHED: &str = "garbage collection: run finished";
const REMOVING: &str = "garbage collection: removing";

/// How much longer a short soak may take until a collection has removed something.
const REMOVES_WITHIN: Duration = Duration::from_mins(5);

/// From the recovery to the next fault, while the run's time lasts: collections need calm to finish.
const CALM: Duration = Duration::from_secs(5);

/// A cluster in one of its two forms.
trait Soaked {
    /// The number of kinds of faults, with which each run begins.
    fn kinds(&self) -> usize;
    fn entry(&self) -> Arc<Entry>;
    /// Its first processes are the nodes.
    fn cluster(&mut self) -> &mut Server;
    /// Causes the fault with this number, which has healed at the return, and names it.
    fn suffer(&mut self, count: usize, dice: &mut Rng) -> Result<String>;

    fn logged_by_nodes(&mut self, text: &str) -> Result<usize> {
        let nodes = self.cluster().processes.iter().take(NODES);
        nodes.map(|node| node.count_in_log(text)).sum()
    }
}

/// Runs for this long, and at least until each kind of fault has happened and garbage was removed.
pub(crate) fn run(
    bench: &Bench,
    length: Duration,
    on_machines: bool,
    out: &mut impl Write,
) -> Result<()> {
    let root = bench.empty_root()?;
    let window = WINDOW.as_secs();
    let gc = format!("gc: {{interval: 3s, grace: 5s, window: {window}s, untagged: true}}\n");
    let setting = bench.setting(root.path(), "/v2/");
    let mut fleet: Box<dyn Soaked> = if on_machines {
        Box::new(Machines::start(bench, setting, &gc)?)
    } else {
        Box::new(Fleet::start(bench, setting, &gc)?)
    };
    let outcome = soak(bench, &mut *fleet, length, out);
    let home = &mut fleet.cluster().home;
    home.disable_cleanup(outcome.is_err());
    outcome.with_context(|| format!("the soak failed; the logs are in {}", home.path().display()))
}

fn soak(
    bench: &Bench,
    fleet: &mut dyn Soaked,
    length: Duration,
    out: &mut impl Write,
) -> Result<()> {
    let entry = fleet.entry();
    let mix = Mix::push(&entry.gateway(), bench.is_quick)?;
    let rate = if bench.is_quick { 40.0 } else { 100.0 };
    let (stop, began) = (AtomicBool::new(false), Instant::now());
    let client = |number| SoakClient::new(&entry, number)?.run(&mix, (rate, began), &stop);
    let (faults, tallies) = std::thread::scope(|scope| {
        let clients = scope.spawn(|| together(CLIENTS + PULLERS, client));
        let faults = cause_faults(fleet, (began, length), out);
        stop.store(true, Ordering::Relaxed);
        (faults, clients.join())
    });
    let (faults, seconds) = (faults?, began.elapsed().as_secs());
    let tallies = tallies.map_err(|_panic| anyhow!("a client panicked"))??;
    let mut tally = tallies
        .into_iter()
        .fold(SoakTally::default(), SoakTally::plus);
    tally.kept.extend(mix.content().cloned());
    let cluster = &*fleet.cluster();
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
         {} refused pushes, {} failed or wrong reads; {} of {} kept objects lost\n\
         without a quorum: {} reads, {} refused pushes",
        fleet.logged_by_nodes(RUN_FINISHED)?,
        tally.reads,
        tally.pushes,
        tally.slowest,
        tally.refused.len(),
        tally.failed.len(),
        lost.len(),
        tally.kept.len(),
        tally.reads_without_quorum,
        tally.refused_without_quorum,
    )?;
    let mut problems = [lost, tally.refused, tally.failed].concat();
    problems.truncate(20);
    if !problems.is_empty() {
        bail!("{}", problems.join("\n"));
    }
    Ok(())
}

/// Returns their number.
fn cause_faults(
    fleet: &mut dyn Soaked,
    (began, length): (Instant, Duration),
    out: &mut impl Write,
) -> Result<usize> {
    let (mut dice, mut count) = (Rng::with_seed(1), 0);
    while count < fleet.kinds() || began.elapsed() < length {
        if began.elapsed() < length {
            pause(CALM);
        }
        let at = began.elapsed().as_secs();
        writeln!(out, "{at:5} s: {}", fleet.suffer(count, &mut dice)?)?;
        count += 1;
    }
    let ended = Instant::now();
    while fleet.logged_by_nodes(REMOVING)? == 0 {
        if ended.elapsed() > REMOVES_WITHIN {
            bail!("no garbage collection has removed anything");
        }
        pause(CALM);
    }
    Ok(count)
}
