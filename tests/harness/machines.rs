//! The machines of a cluster on this host: `roadstead serve` with one file that has `cluster.machines`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use crate::process::Process;
use crate::registry::{self, announced};
use crate::{Client, Run, free_port, scratch};

/// The longest wait: several elections and leases.
const DEADLINE: Duration = Duration::from_secs(90);

pub const SECRET: &str = "hunter2hunter2hunter2";

/// Machines, counted from 0. They are killed when this is dropped.
#[derive(Debug)]
pub struct Machines {
    processes: BTreeMap<usize, Process>,
    /// The address of each machine's member.
    pub entries: Vec<String>,
    /// The variables of each machine, from its next start on.
    pub variables: Vec<Vec<(String, String)>>,
    /// The lines below `storage`, from the next [`list`](Self::list) on. At first, a shared directory.
    pub storage: String,
    /// Further sections, likewise.
    pub yaml: String,
    addrs: Vec<SocketAddr>,
    lives: usize,
    home: TempDir,
}

impl Machines {
    /// Machines that are all listed, and do not run yet.
    pub fn new(count: usize, yaml: &str) -> Self {
        let home = scratch();
        let root = home.path().join("root");
        let addr = |_| SocketAddr::from(([127, 0, 0, 1], free_port()));
        let machines = Self {
            processes: BTreeMap::new(),
            entries: (0..count).map(|n| addr(n).to_string()).collect(),
            variables: vec![Vec::new(); count],
            storage: format!(
                "  filesystem: {{rootdirectory: {}}}\n  delete: {{enabled: true}}\n",
                root.display()
            ),
            yaml: yaml.to_owned(),
            addrs: (0..count).map(addr).collect(),
            lives: 0,
            home,
        };
        machines.list(0..count);
        machines
    }

    /// A cluster that serves.
    #[track_caller]
    pub fn start(count: usize, yaml: &str) -> Self {
        let mut machines = Self::new(count, yaml);
        machines.run(0..count);
        machines
    }

    /// Writes the file, with these machines in its list.
    pub fn list(&self, listed: impl IntoIterator<Item = usize>) {
        let listed: Vec<_> = listed.into_iter().map(|n| &self.entries[n]).collect();
        let Self { storage, yaml, .. } = self;
        let text = format!(
            "storage:\n{storage}cluster:\n  machines: {listed:?}\n  secret: {SECRET}\n{yaml}"
        );
        std::fs::write(self.config(), text).expect("a configuration");
    }

    /// Starts these machines together, and waits until they listen.
    #[track_caller]
    pub fn run(&mut self, which: impl IntoIterator<Item = usize> + Clone) {
        for n in which.clone() {
            self.spawn(n);
        }
        for n in which {
            self.process(n)
                .wait_for_log("the machine listens", DEADLINE, announced);
        }
    }

    /// Starts a machine, and does not wait for it.
    pub fn spawn(&mut self, n: usize) {
        std::fs::create_dir_all(self.dir(n)).expect("a directory");
        let mut command = Command::new(registry::program());
        command
            .arg("serve")
            .arg(self.config())
            .current_dir(self.dir(n));
        command
            .env_clear()
            .env("REGISTRY_UI_ENABLED", "true")
            .env("REGISTRY_CLUSTER_SELF", &self.entries[n])
            .env("REGISTRY_HTTP_ADDR", self.addrs[n].to_string())
            .env("REGISTRY_METADATA_DIR", self.dir(n))
            .envs(self.variables[n].clone());
        self.lives += 1;
        let log = self.home.path().join(format!("{n}-{}.log", self.lives));
        self.processes.remove(&n);
        self.processes.insert(n, Process::start(command, &log));
    }

    /// Sends SIGTERM, and expects an orderly end.
    #[track_caller]
    pub fn stop(&mut self, n: usize) {
        let status = self.process(n).stop(DEADLINE);
        assert!(status.success(), "{status}: {}", self.process(n).log());
    }

    #[track_caller]
    pub fn process(&mut self, n: usize) -> &mut Process {
        self.processes
            .get_mut(&n)
            .expect("a machine that was started")
    }

    /// The address for clients, which stays after a restart.
    pub fn addr(&self, n: usize) -> SocketAddr {
        self.addrs[n]
    }

    pub fn client(&self, n: usize) -> Client {
        Client::new(&format!("http://{}", self.addrs[n]))
    }

    /// `metadata.dir` of a machine.
    pub fn dir(&self, n: usize) -> PathBuf {
        self.home.path().join(format!("machine-{n}"))
    }

    /// The directory of the file, of the logs, and of the storage `root`.
    pub fn home(&self) -> &Path {
        self.home.path()
    }

    pub fn config(&self) -> PathBuf {
        self.home.path().join("config.yml")
    }

    /// A command with the machines' file.
    pub fn command(&self, args: &[&str]) -> Run {
        let command = registry::command().args(args).arg("--config");
        command.arg(self.config()).deadline(DEADLINE)
    }
}
