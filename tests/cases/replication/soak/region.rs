//! A site that is a cluster: a member, nodes and a gateway.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::path::PathBuf;

use roadstead_oci::Digest;
use roadstead_tests::gateway::unused_address;
use roadstead_tests::registry::command;
use roadstead_tests::site::{FOLLOWING, peer, stored_tags};
use roadstead_tests::{Gateway, Run, TcpProxy};
use serde_json::Value;

use crate::cluster::nodes::Cluster;

pub(super) const NODES: usize = 2;

pub(super) struct Region {
    pub(super) gateway: Gateway,
    /// The way of the other site to the gateway.
    pub(super) link: TcpProxy,
    pub(super) cluster: Cluster,
    name: &'static str,
    addrs: [SocketAddr; NODES],
    /// The running nodes, the oldest first.
    running: VecDeque<usize>,
    /// The section `replication`.
    section: String,
    config: PathBuf,
    /// The logs of killed nodes.
    past: String,
}

impl Region {
    /// Two sites that follow each other's pushes and deletions.
    pub(super) fn pair() -> [Self; 2] {
        let [mut eu, mut us] = ["eu", "us"].map(Self::without_nodes);
        eu.start(&us);
        us.start(&eu);
        [eu, us]
    }

    fn without_nodes(name: &'static str) -> Self {
        let cluster = Cluster::start(0);
        let health = "  health: {interval: 500ms, slowstart: 0}\n";
        let quiet = "log: {accesslog: {disabled: true}}\n";
        let gateway = Gateway::start(&[], health, &format!("{quiet}{}", cluster.found_by()));
        Self {
            link: TcpProxy::new(gateway.addr().ip(), gateway.addr()),
            gateway,
            cluster,
            name,
            addrs: [(); NODES].map(|()| unused_address()),
            running: (0..NODES).collect(),
            section: String::new(),
            config: PathBuf::new(),
            past: String::new(),
        }
    }

    fn start(&mut self, other: &Self) {
        let peer = peer(
            other.name,
            &format!("http://{}", other.link.addr()),
            FOLLOWING,
        );
        self.section = format!("replication:\n  site: {}\n  peers:\n{peer}", self.name);
        self.config = self.cluster.node_with(&self.keys(0), None);
        for node in 0..NODES {
            self.cluster.add_with(&self.keys(node), None);
            self.gateway.wait_until(self.addrs[node], "up");
        }
    }

    fn keys(&self, node: usize) -> String {
        let (addr, section) = (self.addrs[node], &self.section);
        format!("  advertise: '{addr}'\nhttp:\n  addr: '{addr}'\n{section}")
    }

    pub(super) fn kill_oldest(&mut self) -> usize {
        let node = self.running.pop_front().expect("a running node");
        self.cluster.kill(node);
        self.past.push_str(&self.cluster.node(node).log());
        self.past.push_str("killed\n");
        node
    }

    pub(super) fn restart(&mut self, node: usize) {
        self.cluster.restart_with(node, &self.keys(node));
        self.running.push_back(node);
    }

    /// `roadstead replication ARGS`.
    pub(super) fn command(&self, args: &[&str]) -> Run {
        let run = command().arg("replication").args(args);
        run.arg("--config").arg(&self.config)
    }

    pub(super) fn tags(&self) -> BTreeMap<String, Digest> {
        stored_tags(&self.cluster.root())
    }

    /// The images that lost a conflict here, and that a note keeps from the garbage collection.
    pub(super) fn losers(&self) -> Vec<Digest> {
        let log = self.cluster.root().join("roadstead/replication/log");
        let files = std::fs::read_dir(log).expect("the records").flatten();
        let text: String = files
            .filter_map(|it| std::fs::read_to_string(it.path()).ok())
            .collect();
        // The status has only the last conflict of a tag. A line is: serial, repository, tag, record.
        let records = text.lines().filter_map(|line| line.splitn(4, ' ').nth(3));
        let records = records.filter_map(|record| serde_json::from_str::<Value>(record).ok());
        let losers =
            records.flat_map(|record| record["losers"].as_array().cloned().unwrap_or_default());
        losers
            .filter_map(|loser| loser["digest"].as_str()?.parse().ok())
            .collect()
    }

    /// Its status and logs, to explain a failure.
    pub(super) fn describe(&self) -> String {
        let logs = (0..NODES).map(|node| self.cluster.node(node).log());
        let status = self.command(&["status"]).output().printed();
        format!(
            "== {}\n{status}\n{}{}",
            self.name,
            self.past,
            logs.collect::<String>()
        )
    }
}
