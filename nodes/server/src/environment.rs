//! All that a [`Node`](crate::Node) takes from its surroundings: storage, clock, connections, and the signal to stop.
//!
//! A server passes [`ThisMachine`]. The simulation in `tests/simulation` passes its own [`Platform`].

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

use anyhow::Result;
use async_trait::async_trait;
use roadstead_config::{Config, DriverKind};
use roadstead_http_server::Readiness;
use roadstead_listen::Listener;
use roadstead_metadata_client::transport::Connect;
use roadstead_metadata_client::{BootClock, NodeId, boot_clock};
use roadstead_objects::ObjectDriver;
use roadstead_storage_driver::{Driver, FilesystemDriver};
use roadstead_util::Supervisor;
use tokio_util::sync::CancellationToken;

use crate::ServerRole;
use crate::cluster::node_id;
use crate::storage::OpenStorage;
use crate::wiring::bucket::{self, Writers};
use crate::wiring::metadata;

/// The surroundings of one run of a node.
#[derive(derive_more::Debug)]
pub struct Environment {
    pub platform: Arc<dyn Platform>,
    pub role: ServerRole,
    /// The storage of a stopped registry, which a command has taken. The node then serves no client, and runs no job.
    pub offline: Option<OpenStorage>,
    /// A unique name, which changes with each start.
    pub instance: String,
    /// Opens the ports for clients. The node awaits it only once it has its storage, so that balancers pass it over until then.
    #[debug(skip)]
    pub listening: Pin<Box<dyn Future<Output = Result<Vec<Listener>>> + Send>>,
    /// Cancelled to stop the node. The node cancels it, too, if it is refused or loses its storage.
    pub drain: CancellationToken,
    /// Takes the workers that end with the drain.
    pub workers: Supervisor,
    pub readiness: Readiness,
}

/// The machine that a node runs on.
#[async_trait]
pub trait Platform: fmt::Debug + Send + Sync {
    /// Connects to the bucket, and checks that it answers. `None` for other storage.
    async fn bucket(&self, kind: &DriverKind, writers: Writers) -> Result<Option<ObjectDriver>>;

    /// Connects without a request to the bucket, for a start during its outage.
    async fn unchecked_bucket(
        &self,
        kind: &DriverKind,
        writers: Writers,
        key_prefix: &str,
    ) -> Result<ObjectDriver>;

    /// The driver through which a server uses its directory.
    fn directory(&self, driver: FilesystemDriver) -> Arc<dyn Driver> {
        Arc::new(driver)
    }

    /// Whether a shared directory needs the test for a cache of names, which blocks a thread until another node answers.
    fn may_cache_names(&self) -> bool {
        true
    }

    /// Whether the log of a single registry and the queues of notifications each get a thread. Otherwise tasks write them.
    fn has_threads(&self) -> bool {
        true
    }

    /// Opens connections to the members of the metadata service.
    fn member_connector(&self, config: &Config) -> Result<Arc<dyn Connect>>;

    /// The clock by which leases expire.
    fn boot_clock(&self) -> BootClock;

    fn new_node_id(&self) -> Result<NodeId>;

    /// Whether that node ran on this machine, and its process has ended.
    fn has_ended(&self, node: NodeId) -> bool;

    /// Whether even a small collection puts its objects into a list, so that a simulation meets lists among its faults.
    fn lists_all_garbage(&self) -> bool {
        false
    }
}

/// The real network, clock and processes.
#[derive(Debug, Clone, Copy)]
pub struct ThisMachine;

#[async_trait]
impl Platform for ThisMachine {
    async fn bucket(&self, kind: &DriverKind, writers: Writers) -> Result<Option<ObjectDriver>> {
        bucket::checked(kind, writers).await
    }

    async fn unchecked_bucket(
        &self,
        kind: &DriverKind,
        writers: Writers,
        key_prefix: &str,
    ) -> Result<ObjectDriver> {
        bucket::unchecked(kind, writers, key_prefix).await
    }

    fn member_connector(&self, config: &Config) -> Result<Arc<dyn Connect>> {
        let mut identity = metadata::identity(config.cluster.as_ref())?;
        identity.own_member = config.machines().and_then(crate::machine::own_member);
        Ok(Arc::new(identity))
    }

    fn boot_clock(&self) -> BootClock {
        boot_clock()
    }

    fn new_node_id(&self) -> Result<NodeId> {
        node_id::new()
    }

    fn has_ended(&self, node: NodeId) -> bool {
        node_id::has_ended(node)
    }
}
