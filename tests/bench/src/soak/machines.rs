//! The soak on three machines that each run all roles. The clients use a machine that the next fault spares.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use fastrand::Rng;
use rustix::process::Signal;

use super::Soaked;
use super::entry::Entry;
use crate::cluster::{self, NODES};
use crate::measure::Bench;
use crate::process::{pause, wait_until};
use crate::server::{Server, ServerOptions};

/// A name, its signal, its seconds, and the machines that it hits, counted from the leader. A pause outlasts the lease.
const FAULTS: [(&str, Signal, u64, &[usize]); 6] = [
    ("Leader killed", Signal::KILL, 3, &[0]),
    ("Leader paused", Signal::STOP, 12, &[0]),
    ("Follower killed", Signal::KILL, 3, &[1]),
    ("Follower paused", Signal::STOP, 12, &[1]),
    ("Leader restarted", Signal::TERM, 0, &[0]),
    ("Two machines killed", Signal::KILL, 12, &[0, 1]),
];

#[derive(Debug)]
pub(super) struct Machines<'a> {
    bench: &'a Bench,
    cluster: Server,
    entry: Arc<Entry>,
}

impl<'a> Machines<'a> {
    pub(super) fn start(bench: &'a Bench, setting: ServerOptions<'_>, more: &str) -> Result<Self> {
        let cluster = cluster::start_machines(setting, more)?;
        let entry = Arc::new(Entry::new(cluster.target.clone()));
        Ok(Self {
            bench,
            cluster,
            entry,
        })
    }

    /// Waits until all machines have a lease and follow the leader, and returns the leader's place.
    fn recovered(&self) -> Result<usize> {
        let files = (0..NODES).map(|n| self.cluster.home.path().join(format!("serve-{n}.yml")));
        let files: Vec<_> = files
            .map(std::fs::read_to_string)
            .collect::<Result<_, _>>()?;
        let mut place = None;
        wait_until("all machines serve", || {
            let status = cluster::status(&self.cluster, &self.bench.roadstead).unwrap_or_default();
            let members = status["group"]["members"].as_array().into_iter().flatten();
            let following: Vec<_> = members
                .filter(|it| it["behind"].as_u64().is_some_and(|it| it <= 10))
                .collect();
            let leader = following
                .iter()
                .find(|it| it["id"] == status["group"]["leader"]);
            let own = leader.and_then(|it| Some(format!("self: '{}'", it["addr"].as_str()?)));
            place = own.and_then(|own| files.iter().position(|it| it.contains(&own)));
            let takes_pushes = |n| {
                let client = crate::registry::Client::new(self.cluster.target_of(n));
                let answer =
                    client.and_then(|mut it| it.call("POST", "/v2/soak/probe/blobs/uploads/", b""));
                answer.is_ok_and(|it| it.status == 202)
            };
            Ok(place.is_some() && following.len() == NODES && (0..NODES).all(takes_pushes))
        })?;
        place.context("no machine leads")
    }
}

impl Soaked for Machines<'_> {
    fn kinds(&self) -> usize {
        FAULTS.len()
    }

    fn entry(&self) -> Arc<Entry> {
        Arc::clone(&self.entry)
    }

    fn cluster(&mut self) -> &mut Server {
        &mut self.cluster
    }

    fn suffer(&mut self, count: usize, dice: &mut Rng) -> Result<String> {
        let later = FAULTS[dice.usize(..FAULTS.len())];
        let (name, signal, seconds, hit) = FAULTS.get(count).copied().unwrap_or(later);
        let leader = self.recovered()?;
        let spared = self.cluster.target_of((leader + 2) % NODES).clone();
        self.entry.move_to(spared).wait()?;
        let hit: Vec<_> = hit.iter().map(|step| (leader + step) % NODES).collect();
        if hit.len() > 1 {
            self.entry.set_quorum(false);
        }
        for machine in &hit {
            self.cluster.processes[*machine].signal(signal)?;
        }
        pause(Duration::from_secs(seconds));
        for machine in &hit {
            let process = &mut self.cluster.processes[*machine];
            if signal == Signal::STOP {
                process.signal(Signal::CONT)?;
            } else {
                process.restart()?;
            }
        }
        self.recovered().context(name)?;
        if hit.len() > 1 {
            self.entry.set_quorum(true);
        }
        Ok(format!("{name} for {seconds} s"))
    }
}
