//! The two forms on which histories run.

use std::cell::Cell;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use roadstead_tests::{Client, FaultProxy, Options, ProxyFault, Registry, Seaweed, seaweed};

use crate::cluster::nodes::Cluster;
use crate::collecting::full::SmallDisk;

pub(super) const NODES: usize = 2;
/// Enough for two copies of the storage.
const INODES: usize = 12_000;

pub(super) trait Deployment {
    /// The file of commands, and of the next start.
    fn config(&self) -> PathBuf;
    /// The working directory of each server.
    fn homes(&self) -> Vec<PathBuf>;
    /// Replaces the further top-level keys in that file.
    fn write_settings(&mut self, keys: &str);
    /// Each call may lead to another node.
    fn client(&self) -> Client;
    /// That of a running server. It may change with a restart.
    fn addr(&self) -> SocketAddr;
    fn stop(&mut self);
    fn kill(&mut self);
    /// Stops first, if it runs.
    fn restart(&mut self);
    fn set_full(&self, is_full: bool);
    fn has_file(&self, path: &str) -> bool;
    /// `None` for a bucket.
    fn directory(&self) -> Option<&Path>;
}

pub(super) struct SingleRegistry {
    registry: Registry,
    /// The configuration without further keys.
    base: String,
    /// Dropped after the registry.
    disk: SmallDisk,
}

impl SingleRegistry {
    pub(super) fn new() -> Self {
        let disk = SmallDisk::with_inodes(INODES);
        let registry = Registry::roadstead(Options::default().root(disk.root()));
        let base = fs::read_to_string(registry.config()).expect("the configuration");
        Self {
            registry,
            base,
            disk,
        }
    }
}

impl Deployment for SingleRegistry {
    fn config(&self) -> PathBuf {
        self.registry.config()
    }

    fn homes(&self) -> Vec<PathBuf> {
        vec![self.config().with_file_name("")]
    }

    fn write_settings(&mut self, keys: &str) {
        fs::write(self.config(), format!("{}{keys}", self.base)).expect("the configuration");
    }

    fn client(&self) -> Client {
        self.registry.client()
    }

    fn addr(&self) -> SocketAddr {
        self.registry.addr()
    }

    fn stop(&mut self) {
        self.registry.stop();
    }

    fn kill(&mut self) {
        self.registry.kill();
    }

    fn restart(&mut self) {
        self.registry.restart();
    }

    fn set_full(&self, is_full: bool) {
        if is_full {
            self.disk.fill();
        } else {
            self.disk.make_room();
        }
    }

    fn has_file(&self, path: &str) -> bool {
        self.registry.root().join(path).is_file()
    }

    fn directory(&self) -> Option<&Path> {
        Some(self.registry.root())
    }
}

pub(super) struct BucketCluster {
    cluster: Cluster,
    proxy: FaultProxy,
    store: Seaweed,
    root: String,
    keys: String,
    config: PathBuf,
    /// `None` before the first start.
    is_running: Option<bool>,
    clients: Cell<usize>,
}

impl BucketCluster {
    pub(super) fn new(name: &str, seed: u64) -> Self {
        let (store, mut cluster) = (Seaweed::start(), Cluster::start(0));
        let (proxy, root) = (FaultProxy::to(store.addr()), format!("{name}-{seed}"));
        cluster.store_in(seaweed::storage(&proxy.addr().to_string(), &root));
        Self {
            cluster,
            proxy,
            store,
            root,
            keys: String::new(),
            config: PathBuf::new(),
            is_running: None,
            clients: Cell::new(0),
        }
    }

    fn end_nodes(&mut self, end: fn(&mut Cluster, usize)) {
        if self.is_running == Some(true) {
            // The first node leads, and would hand over to a node that ends next.
            for node in (0..NODES).rev() {
                end(&mut self.cluster, node);
            }
            self.is_running = Some(false);
        }
    }
}

impl Deployment for BucketCluster {
    fn config(&self) -> PathBuf {
        self.config.clone()
    }

    fn homes(&self) -> Vec<PathBuf> {
        (0..NODES)
            .map(|it| self.config.with_file_name(format!("node-{it}")))
            .collect()
    }

    fn write_settings(&mut self, keys: &str) {
        self.keys = format!("http:\n  addr: 127.0.0.1:0\nmetadata: {{dir: data}}\n{keys}");
        self.config = self.cluster.node_with(&self.keys, None);
    }

    fn client(&self) -> Client {
        let number = self.clients.replace(self.clients.get() + 1);
        self.cluster.node(number % NODES).client()
    }

    fn addr(&self) -> SocketAddr {
        self.cluster.node(NODES - 1).addr()
    }

    fn stop(&mut self) {
        self.end_nodes(Cluster::stop);
    }

    fn kill(&mut self) {
        self.end_nodes(Cluster::kill);
    }

    fn restart(&mut self) {
        self.stop();
        for node in 0..NODES {
            match self.is_running {
                None => self.cluster.add_with(&self.keys, None),
                Some(_) => self.cluster.restart_with(node, &self.keys),
            }
        }
        self.is_running = Some(true);
    }

    fn set_full(&self, is_full: bool) {
        self.proxy.set(if is_full {
            ProxyFault::Full
        } else {
            ProxyFault::None
        });
    }

    fn has_file(&self, path: &str) -> bool {
        self.store.has(&format!("{}/{path}", self.root))
    }

    fn directory(&self) -> Option<&Path> {
        None
    }
}
