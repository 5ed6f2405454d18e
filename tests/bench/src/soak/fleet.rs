//! The processes of the soak, and the waits for their recovery.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use fastrand::Rng;
use roadstead_mock_http::free_ports;
use rustix::process::Signal;
use serde_json::Value;

use super::Soaked;
use super::entry::{EarlierWork, Entry};
use super::faults::{FIRST, Fault};
use super::secrets::Secrets;
use crate::cluster::{self, MEMBERS, NODES};
use crate::content::Blob;
use crate::http::Target;
use crate::link::{self, Partition};
use crate::measure::Bench;
use crate::process::{Process, wait_until};
use crate::registry::Client;
use crate::server::{Server, ServerOptions, answers, local};

/// Entries that a member may lack while clients push.
const CAUGHT_UP: u64 = 10;

#[derive(Debug)]
pub(super) struct Gateway {
    process: Process,
    target: Target,
    debug: Target,
}

/// A gateway that gets no new clients.
#[derive(Debug)]
pub(super) struct ReplacedGateway(Gateway, EarlierWork);

impl ReplacedGateway {
    pub(super) fn stop(self) -> Result<()> {
        let Self(gateway, work) = self;
        let ended = work.wait();
        drop(gateway);
        ended
    }
}

#[derive(Debug)]
pub(super) struct Fleet<'a> {
    pub(super) bench: &'a Bench,
    /// First, so that it stops before the nodes.
    gateway: Gateway,
    /// The nodes, then the members.
    pub(super) cluster: Server,
    /// All calls to a member pass its link.
    pub(super) links: Vec<Arc<Partition>>,
    pub(super) secrets: Secrets,
    pub(super) entry: Arc<Entry>,
    /// The first configuration of each process of `cluster`.
    configurations: Vec<(PathBuf, String)>,
    /// Counts gateways and probes, to name them.
    serial: usize,
}

impl<'a> Fleet<'a> {
    pub(super) fn start(bench: &'a Bench, setting: ServerOptions<'_>, more: &str) -> Result<Self> {
        let mut links = Vec::new();
        let cluster = cluster::start_behind(setting, more, |member| {
            let partition = Arc::new(Partition::default());
            links.push(Arc::clone(&partition));
            Ok(link::with_partition(local(member), partition)?.port())
        })?;
        let nodes = (0..NODES).map(|number| format!("registry-{number}.yml"));
        let members = (1..=MEMBERS).map(|id| format!("metadata-{id}.yml"));
        let mut configurations = Vec::new();
        for name in nodes.chain(members) {
            let path = cluster.home.path().join(name);
            let text = fs::read_to_string(&path)?;
            configurations.push((path, text));
        }
        let mut gateway = launch_gateway(bench, &cluster, &configurations[0].1, 0)?;
        gateway.uses_all_nodes()?;
        Ok(Self {
            bench,
            entry: Arc::new(Entry::new(gateway.target.clone())),
            gateway,
            cluster,
            links,
            secrets: Secrets::default(),
            configurations,
            serial: 0,
        })
    }

    /// The leader's place among the processes.
    pub(super) fn leader(&self) -> Result<usize> {
        let mut id = 0;
        // On a busy machine, members may answer too late for one call of the command.
        wait_until("a member leads", || {
            id = cluster::leader(&self.cluster, &self.bench.roadstead).unwrap_or(0);
            Ok(id > 0)
        })?;
        Ok(NODES + id - 1)
    }

    /// The member after this one.
    pub(super) fn next_member(member: usize) -> usize {
        NODES + (member - NODES + 1) % MEMBERS
    }

    pub(super) fn signal(&self, process: usize, signal: Signal) -> Result<()> {
        self.cluster.processes[process].signal(signal)
    }

    /// Starts a process that was signalled to end, with the current secrets.
    pub(super) fn start_again(&mut self, process: usize) -> Result<()> {
        let (path, text) = &self.configurations[process];
        fs::write(path, self.secrets.applied_to(text))?;
        self.cluster.processes[process].restart()
    }

    /// Waits until each node is ready, and the gateway knows it.
    pub(super) fn nodes_serve(&mut self) -> Result<()> {
        for node in 0..NODES {
            let target = self.cluster.target_of(node).clone();
            answers(&mut self.cluster.processes[node], &target, "/readyz")?;
        }
        self.gateway.uses_all_nodes()
    }

    /// Waits until the cluster can take the next fault.
    pub(super) fn recovers(&mut self) -> Result<()> {
        wait_until("all members have caught up", || {
            let status = cluster::status(&self.cluster, &self.bench.roadstead)?;
            let list = |pointer| status.pointer(pointer).and_then(Value::as_array);
            let follows =
                |member: &&Value| member["behind"].as_u64().is_some_and(|it| it <= CAUGHT_UP);
            let answers = |member: &&Value| member["id"].is_u64();
            Ok(list("/group/members")
                .is_some_and(|all| all.iter().filter(follows).count() == MEMBERS)
                && list("/asked").is_some_and(|all| all.iter().filter(answers).count() == MEMBERS))
        })?;
        for node in 0..NODES {
            self.serial += 1;
            let mut blob = Blob::new(self.serial as u64, 64);
            let (digest, bytes) = (blob.digest(), blob.bytes());
            let target = self.cluster.target_of(node);
            wait_until(&format!("node {node} takes pushes"), || {
                let client = Client::new(target);
                Ok(client
                    .and_then(|mut it| it.push_blob("soak/probe", &digest, &bytes))
                    .is_ok())
            })?;
        }
        self.nodes_serve()
    }

    /// Starts a gateway on an empty directory, with the current secrets, and moves the clients there.
    pub(super) fn replace_gateway(&mut self) -> Result<ReplacedGateway> {
        self.serial += 1;
        let node = self.secrets.applied_to(&self.configurations[0].1);
        let mut gateway = launch_gateway(self.bench, &self.cluster, &node, self.serial)?;
        gateway.uses_all_nodes()?;
        let work = self.entry.move_to(gateway.target.clone());
        Ok(ReplacedGateway(
            std::mem::replace(&mut self.gateway, gateway),
            work,
        ))
    }

    /// Waits for the end of the pulls and pushes that run now.
    pub(super) fn running_work_ends(&self) -> Result<()> {
        self.entry.move_to(self.gateway.target.clone()).wait()
    }
}

impl Soaked for Fleet<'_> {
    fn kinds(&self) -> usize {
        FIRST.len()
    }

    fn entry(&self) -> Arc<Entry> {
        Arc::clone(&self.entry)
    }

    fn cluster(&mut self) -> &mut Server {
        &mut self.cluster
    }

    fn suffer(&mut self, count: usize, dice: &mut Rng) -> Result<String> {
        let fault = Fault::nth(count, dice);
        fault.cause(self, dice).context(fault)?;
        Ok(fault.to_string())
    }
}

/// With the default settings, so it finds the nodes by itself.
fn launch_gateway(bench: &Bench, cluster: &Server, node: &str, number: usize) -> Result<Gateway> {
    let [addr, debug] = free_ports().map(local);
    let text = format!(
        "{node}gateway: {{addr: '{addr}', debug: {{addr: '{debug}'}}, timeouts: {{lameduck: 0s}}}}\n"
    );
    let setting = bench.setting(&bench.directory, "/v2/");
    Ok(Gateway {
        process: cluster::launch(setting, cluster.home.path(), "gateway", number, &text)?,
        target: Target::plain(addr),
        debug: Target::plain(debug),
    })
}

impl Gateway {
    fn uses_all_nodes(&mut self) -> Result<()> {
        cluster::uses_all_nodes(&mut self.process, &self.target, &self.debug)
    }
}
