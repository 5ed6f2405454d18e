//! The production set-up: three instances behind a proxy with TLS, logins, and a bucket that is 20 ms away.
//!
//! Filling a bucket takes longer than measuring it. So, unlike in other rows, each registry is started once, and the
//! others are idle while one is measured.

mod loads;
mod stack;

use std::time::Duration;

use anyhow::{Context as _, Result};
use tokio::time::Instant;

use crate::cluster::NODES;
use crate::figures::{real, real_of};
use crate::machine;
use crate::measure::{Bench, Sample, Snapshot};
use crate::process::pause;
use crate::rows::{Row, Work};
use crate::server::ServerKind;
use crate::store::Store;
use crate::work::WorkDone;
pub(crate) use stack::{
    DESCRIPTORS, DIRECTORY, EARLIER, FILES, PRODUCTION, WITHOUT_CACHES, instances,
};
use stack::{SetUp, Stack};

/// An idle cluster is counted from this time after its start: a new node polls for half a minute, and its first jobs follow.
const IDLE_AFTER: Duration = Duration::from_secs(75);
/// The shortest count of its requests. It goes on while the other rows run.
const IDLE_FOR: Duration = Duration::from_mins(2);

/// The work of a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scenario {
    Mix,
    RollOut,
    /// Asked at one node.
    Manifest,
    /// Asked at one node.
    Layer,
    TagMove {
        hangs: bool,
    },
    Outage,
    Idle,
}

impl Scenario {
    fn compares(self, set_up: &SetUp) -> bool {
        match set_up {
            SetUp::Production | SetUp::Earlier(_) => self != Self::Idle,
            SetUp::WithoutCaches => matches!(self, Self::Mix | Self::RollOut | Self::Manifest),
            SetUp::Directory => matches!(self, Self::Manifest | Self::Layer),
            SetUp::Files { .. } => matches!(self, Self::Mix | Self::RollOut),
            SetUp::AllFeatures => self == Self::Idle,
            SetUp::Peer(_) => matches!(self, Self::Mix | Self::RollOut | Self::Outage),
        }
    }
}

/// The registries, and the store that they share.
#[derive(Debug)]
pub(crate) struct Production<'a> {
    bench: &'a Bench,
    /// Before the store, so that they stop first.
    stacks: Vec<Stack>,
    _store: Store,
    /// The time at which the idle cluster's count began, and its requests until then.
    idle_since: Option<(Instant, u64)>,
}

impl<'a> Production<'a> {
    /// Starts and fills the registries of these rows. `None` if there are none. A peer that fails gets a note.
    pub(crate) fn start(
        bench: &'a Bench,
        rows: &[Row],
        (programs, earlier): (&[ServerKind], Option<String>),
        notes: &mut Vec<String>,
    ) -> Result<Option<Self>> {
        let scenarios: Vec<Scenario> = rows.iter().filter_map(scenario).collect();
        let Some(weed) = bench.weed.as_ref().filter(|_| !scenarios.is_empty()) else {
            return Ok(None);
        };
        let store = Store::start(weed)?;
        let mut stacks = Vec::new();
        for (number, set_up) in set_ups(programs, earlier).into_iter().enumerate() {
            let mut own = scenarios.clone();
            own.retain(|scenario| scenario.compares(&set_up));
            // A quick run saves the start of a cluster that differs only in a setting.
            if own.is_empty() || (bench.is_quick && set_up == SetUp::WithoutCaches) {
                continue;
            }
            let (name, is_peer) = (set_up.name().to_owned(), matches!(set_up, SetUp::Peer(_)));
            let started = Stack::start(bench, set_up, store.addr, &format!("stack{number}"));
            let filled = started.and_then(|mut stack| {
                attempt(bench, || loads::fill(&mut stack, bench, &own))?;
                Ok(stack)
            });
            match filled.with_context(|| format!("the production set-up of {name}")) {
                Ok(stack) => stacks.push(stack),
                Err(error) if is_peer => notes.push(format!("{error:#}")),
                Err(error) => return Err(error),
            }
        }
        let idle = stacks.iter().find(|it| it.set_up == SetUp::AllFeatures);
        let idle_since = idle.map(|idle| {
            if !bench.is_quick {
                pause(IDLE_AFTER.saturating_sub(idle.started.elapsed()));
            }
            (Instant::now(), idle.door.traffic().requests)
        });
        Ok(Some(Self {
            bench,
            stacks,
            _store: store,
            idle_since,
        }))
    }

    /// One round of a row: the registries in turn, each measured when its result is asked for.
    pub(crate) fn round(&self, row: &Row, round: usize) -> impl Iterator<Item = Result<Sample>> {
        let scenario = scenario(row).filter(|it| round == 0 || *it != Scenario::Idle);
        self.stacks.iter().filter_map(move |stack| {
            let scenario = scenario.filter(|it| it.compares(&stack.set_up))?;
            let sample = attempt(self.bench, || self.sample(row, scenario, stack, round));
            Some(sample.with_context(|| format!("{} against {}", row.name, stack.set_up.name())))
        })
    }

    fn sample(&self, row: &Row, scenario: Scenario, stack: &Stack, round: usize) -> Result<Sample> {
        let work = loads::prepare(stack, self.bench, scenario, round)?;
        stack.server.forget_peak();
        let traffic = stack.door.traffic();
        let (before, begun) = (Snapshot::look(&stack.server)?, Instant::now());
        let done = match work {
            Some(work) => work()?,
            None => self.idle(stack)?,
        };
        let sample = Snapshot::look(&stack.server)?.since(before, row, &done, begun.elapsed());
        let requests = real(stack.door.traffic().requests - traffic.requests);
        let bytes = real(stack.door.traffic().bytes - traffic.bytes);
        let image = real(loads::roll_out_bytes(self.bench));
        let (asked_store, copies) = match scenario {
            _ if matches!(stack.set_up, SetUp::Directory | SetUp::Files { .. }) => (None, None),
            Scenario::RollOut => {
                let nodes = real_of(NODES);
                (Some(requests / nodes), Some(bytes / image / nodes))
            }
            Scenario::Idle | Scenario::TagMove { .. } | Scenario::Outage => (None, None),
            _ => (Some(requests / done.units), None),
        };
        Ok(Sample {
            server: stack.set_up.name().to_owned(),
            round,
            asked_store,
            copies,
            ..sample
        })
    }

    /// The store requests of an hour. The unit of processor time is a second at the end.
    fn idle(&self, stack: &Stack) -> Result<WorkDone> {
        let (since, before) = self.idle_since.context("no cluster is idle")?;
        let (begun, bench) = (Instant::now(), self.bench);
        let shortest = if bench.is_quick { bench.time } else { IDLE_FOR };
        pause(shortest.saturating_sub(since.elapsed()).max(bench.time));
        let requests = real(stack.door.traffic().requests - before);
        Ok(WorkDone {
            units: begun.elapsed().as_secs_f64(),
            wall: since.elapsed(),
            rate: Some(requests * 3600.0 / since.elapsed().as_secs_f64()),
            ..WorkDone::default()
        })
    }
}

/// A quick run only shows that the rows work, often on a machine that is too busy for nodes to keep their leases. So it
/// repeats failed work; a measurement never does.
fn attempt<T>(bench: &Bench, mut work: impl FnMut() -> Result<T>) -> Result<T> {
    let repetitions = if bench.is_quick { 4 } else { 0 };
    let mut result = work();
    for _ in 0..repetitions {
        result = result.or_else(|_failure| work());
    }
    result
}

pub(crate) fn scenario(row: &Row) -> Option<Scenario> {
    match row.work {
        Work::Production(scenario) => Some(scenario),
        _ => None,
    }
}

/// The idle cluster is first, so that it settles while the others are filled.
fn set_ups(programs: &[ServerKind], earlier: Option<String>) -> Vec<SetUp> {
    let mut all = vec![
        SetUp::AllFeatures,
        SetUp::Production,
        SetUp::WithoutCaches,
        SetUp::Directory,
    ];
    all.extend(earlier.map(SetUp::Earlier));
    let has_nginx = programs.contains(&ServerKind::Files);
    let files = |is_proxied| has_nginx.then_some(SetUp::Files { is_proxied });
    all.extend(files(false));
    if machine::is_installed("haproxy") {
        all.extend(files(true));
        let peers = programs.iter().filter_map(ServerKind::bucket_peer);
        all.extend(peers.map(SetUp::Peer));
    }
    all
}
