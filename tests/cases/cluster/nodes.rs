//! Nodes as processes, with one directory and a metadata service of a single member.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use roadstead_tests::process::Process;
use roadstead_tests::registry::{announced, built};
use roadstead_tests::{Client, ObjectStore, Repository, Run, scratch, wait_for};
use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

use crate::metadata::group::{Group, SECRET};

/// The longest wait of any case. A lease alone takes ten seconds.
pub(crate) const DEADLINE: Duration = Duration::from_secs(90);

/// A node that starts without a quorum serves within this time.
const COLD_WITHIN: Duration = Duration::from_secs(5);

const ORDINARY: &str = "http:\n  addr: 127.0.0.1:0\n";

pub(crate) struct Cluster {
    group: Group,
    nodes: Vec<Node>,
    /// The `storage` lines that replace the directory.
    storage: Option<String>,
    /// Variables of the nodes.
    pub(super) variables: Vec<(String, String)>,
    /// The program of new nodes.
    pub(crate) program: PathBuf,
    home: TempDir,
}

pub(crate) struct Node {
    process: Process,
    addr: SocketAddr,
}

impl Node {
    pub(crate) fn addr(&self) -> SocketAddr {
        self.addr
    }

    pub(super) fn pid(&self) -> u32 {
        self.process.pid()
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.addr)
    }

    pub(crate) fn client(&self) -> Client {
        Client::new(&self.url())
    }

    pub(crate) fn repository(&self, name: &str) -> Repository {
        self.client().repository(name)
    }

    pub(crate) fn has_logged(&self, words: &str) -> bool {
        self.process.log().contains(words)
    }

    pub(crate) fn log(&self) -> String {
        self.process.log()
    }
}

impl Cluster {
    pub(crate) fn start(nodes: usize) -> Self {
        let mut group = Group::new([1]);
        group.start_all();
        Self::around(group, nodes)
    }

    /// A cluster on a running metadata service.
    pub(crate) fn around(group: Group, nodes: usize) -> Self {
        group.leader(1, None);
        let mut cluster = Self {
            group,
            nodes: Vec::new(),
            storage: None,
            variables: Vec::new(),
            program: built("roadstead"),
            home: scratch(),
        };
        for _ in 0..nodes {
            cluster.add();
        }
        cluster
    }

    /// Adds a node with an in-memory descriptor cache.
    pub(super) fn add_cached(&mut self, keys: &str) {
        let config = self.node_with(keys, None);
        let text = std::fs::read_to_string(&config).expect("a configuration");
        let cached = "storage:\n  cache:\n    blobdescriptor: inmemory\n";
        std::fs::write(&config, text.replacen("storage:\n", cached, 1)).expect("a configuration");
        let node = self.launch(&config, self.nodes.len());
        self.nodes.push(node);
    }

    /// Adds a node with these keys, on the cluster's directory or another. The first lines may continue its `cluster`
    /// section.
    pub(crate) fn add_with(&mut self, keys: &str, root: Option<&Path>) {
        let config = self.node_with(keys, root);
        let node = self.launch(&config, self.nodes.len());
        self.nodes.push(node);
    }

    /// New nodes use these lines below `storage`.
    pub(crate) fn store_in(&mut self, storage: String) {
        self.storage = Some(storage);
    }

    /// New nodes share this root directory in an object store.
    pub(crate) fn share(&mut self, store: &dyn ObjectStore, root: &str) {
        self.storage = Some(store.storage(root));
        self.variables = store.variables();
    }

    /// The storage that the nodes share.
    pub(crate) fn root(&self) -> PathBuf {
        self.home.path().join("root")
    }

    pub(crate) fn group(&mut self) -> &mut Group {
        &mut self.group
    }

    /// Adds a node.
    pub(crate) fn add(&mut self) {
        let node = self.launch(&self.node_with(ORDINARY, None), self.nodes.len());
        self.nodes.push(node);
    }

    pub(crate) fn restart_with(&mut self, n: usize, keys: &str) {
        self.nodes[n] = self.launch(&self.node_with(keys, None), n);
    }

    /// The settings by which a gateway finds the nodes.
    pub(crate) fn found_by(&self) -> String {
        let members = self.group.peers.values().map(|addr| format!("'{addr}'"));
        let members: Vec<String> = members.collect();
        format!(
            "cluster:\n  {}\n  metadata: [{}]\n",
            self.group.identity(SECRET),
            members.join(", ")
        )
    }

    pub(crate) fn node(&self, n: usize) -> &Node {
        &self.nodes[n]
    }

    /// Adds a node with this Redis.
    pub(crate) fn add_with_redis(&mut self, addr: &str) {
        let keys = format!("{ORDINARY}redis:\n  addr: '{addr}'\n");
        let config = self.node_with(&keys, None);
        let text = std::fs::read_to_string(&config).expect("a configuration");
        let text = text.replace(
            "storage:\n",
            "storage:\n  cache:\n    blobdescriptor: redis\n",
        );
        std::fs::write(&config, text).expect("a configuration");
        let node = self.launch(&config, self.nodes.len());
        self.nodes.push(node);
    }

    /// Adds a node with this `storage`.
    pub(super) fn add_on(&mut self, storage: &str) {
        let node = self.launch(&self.node_on(storage, ORDINARY), self.nodes.len());
        self.nodes.push(node);
    }

    /// A configuration with these keys, on the cluster's directory or another.
    pub(crate) fn node_with(&self, keys: &str, root: Option<&Path>) -> PathBuf {
        let shared = self.root();
        let storage = self.storage.clone().unwrap_or_else(|| {
            format!(
                "  filesystem:\n    rootdirectory: {}\n  delete:\n    enabled: true\n",
                root.unwrap_or(&shared).display()
            )
        });
        self.node_on(&storage, keys)
    }

    fn node_on(&self, storage: &str, keys: &str) -> PathBuf {
        let members: Vec<String> = self
            .group
            .peers
            .values()
            .map(|addr| format!("'{addr}'"))
            .collect();
        let text = format!(
            "version: 0.1\nlog:\n  accesslog:\n    disabled: true\nstorage:\n{storage}\
             cluster:\n  {}\n  metadata: [{}]\n{keys}",
            self.group.identity(SECRET),
            members.join(", "),
        );
        let count = std::fs::read_dir(self.home.path())
            .expect("a directory")
            .count();
        let path = self.home.path().join(format!("{count}.yml"));
        std::fs::write(&path, text).expect("a configuration");
        path
    }

    fn prepared(&self, config: &Path, n: usize) -> Command {
        let own = self.home.path().join(format!("node-{n}"));
        std::fs::create_dir_all(&own).expect("a directory");
        let mut command = Command::new(&self.program);
        command
            .env_clear()
            .env("REGISTRY_UI_ENABLED", "true")
            .envs(self.variables.iter().map(|(name, value)| (name, value)))
            .arg("registry")
            .arg(config)
            .current_dir(own);
        command
    }

    /// Starts a node in the directory of node `n`, and does not wait for it.
    pub(crate) fn spawn(&self, config: &Path, n: usize) -> Process {
        let lives = std::fs::read_dir(self.home.path())
            .expect("a directory")
            .count();
        let log = self.home.path().join(format!("node-{n}-{lives}.log"));
        Process::start(self.prepared(config, n), &log)
    }

    /// Adds a node while there is no quorum.
    pub(crate) fn add_cold(&mut self, keys: &str) -> &Node {
        let n = self.nodes.len();
        let mut process = self.spawn(&self.node_with(keys, None), n);
        let addr = process.wait_for_log("the node listens", COLD_WITHIN, announced);
        self.nodes.push(Node { process, addr });
        &self.nodes[n]
    }

    /// Waits until a node has ended with an error, and returns its output.
    pub(crate) fn failure(&mut self, n: usize) -> String {
        let process = &mut self.nodes[n].process;
        let ended = wait_for("the node ends", DEADLINE, || process.ended());
        assert_eq!(ended.code(), Some(1), "{}", process.log());
        process.log()
    }

    fn launch(&self, config: &Path, n: usize) -> Node {
        let mut process = self.spawn(config, n);
        let addr = process.wait_for_log("the node listens", DEADLINE, |log| {
            let (_, rest) = log.split_once("listening on ")?;
            let end = rest.find(|c: char| !c.is_ascii_digit() && c != '.' && c != ':')?;
            rest.get(..end)?.parse().ok()
        });
        process.wait_for_log("the node has joined", DEADLINE, |log| {
            log.contains("joined the cluster").then_some(())
        });
        Node { process, addr }
    }

    /// Starts a node that is refused, and returns its output.
    pub(crate) fn refused(&self, config: &Path) -> String {
        let own = self.home.path().join("refused");
        std::fs::create_dir_all(&own).expect("a directory");
        Run::new(built("roadstead"))
            .arg("registry")
            .arg(config)
            .dir(&own)
            .deadline(DEADLINE)
            .fails()
            .printed()
    }

    /// Stops the node like an operator does.
    pub(crate) fn stop(&mut self, n: usize) {
        let ended = self.nodes[n].process.stop(DEADLINE);
        assert_eq!(ended.code(), Some(0), "{}", self.nodes[n].process.log());
    }

    pub(crate) fn signal(&mut self, n: usize, signal: Signal) {
        self.nodes[n].process.signal(signal);
    }

    pub(crate) fn kill(&mut self, n: usize) {
        self.nodes[n].process.kill();
    }

    pub(crate) fn restart(&mut self, n: usize) {
        self.nodes[n] = self.launch(&self.node_with(ORDINARY, None), n);
    }

    pub(crate) fn stop_metadata(&mut self) {
        self.group.running.clear();
    }

    pub(crate) fn start_metadata(&mut self) {
        self.group.start_all();
    }

    pub(crate) fn command(&self, arguments: &[&str]) -> Run {
        self.group.cluster(1, arguments)
    }

    /// The nodes in the output of `cluster status`.
    pub(crate) fn nodes(&self) -> Vec<Value> {
        wait_for("the service answers", DEADLINE, || {
            let status = self.command(&["status", "--json"]).output();
            status.json()["nodes"].as_array().cloned()
        })
    }
}

/// The URL to continue an upload at any node.
pub(crate) fn path_of(location: &str) -> String {
    let (_, rest) = location.split_once("//").expect("a URL");
    let (_, path) = rest.split_once('/').expect("a path");
    format!("/{path}")
}
