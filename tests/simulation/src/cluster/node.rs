//! The process of a real node or single registry, on a simulated machine.

use std::sync::Arc;

use anyhow::Result;
use async_trait::async_trait;
use roadstead_admin::{AdminReply, Envelope, Handler};
use roadstead_config::{Config, DriverKind};
use roadstead_gateway::Relay;
use roadstead_http_server::Readiness;
use roadstead_metadata_client::transport::Connect;
use roadstead_metadata_client::{BootClock, NodeId};
use roadstead_objects::{Failure, ObjectDriver, fence, list};
use roadstead_seeded::chance;
use roadstead_server::serve::relay;
use roadstead_server::wiring::bucket::Writers;
use roadstead_server::{Environment, Node, NodeStart, Platform, ServerRole};
use roadstead_storage_driver::{Driver, FilesystemDriver};
use roadstead_util::{Clock, Supervisor, system_clock};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::member::Connector;
use super::port::Port;
use crate::settings::SetUp;
use crate::storage::{Storage, directory};
use crate::world::{Address, clock};

#[derive(derive_more::Debug)]
#[debug("NodeMachine({address})")]
pub(super) struct NodeMachine {
    pub(super) address: Address,
    pub(super) set_up: SetUp,
    /// Changes with a power cut, after which a process cannot tell that its predecessor has ended.
    pub(super) boot_id: [u8; 6],
    pub(super) boot_clock: BootClock,
    pub(super) storage: Storage,
}

pub(super) struct SocketCommand {
    pub(super) envelope: Envelope,
    pub(super) output: mpsc::UnboundedSender<AdminReply>,
}

pub(super) async fn run(
    machine: NodeMachine,
    config: Config,
    commands: mpsc::UnboundedReceiver<SocketCommand>,
    drain: CancellationToken,
) -> Result<()> {
    let address = machine.address;
    let role = if machine.set_up.is_single() {
        ServerRole::Alone
    } else {
        ServerRole::Node
    };
    let environment = Environment {
        platform: Arc::new(machine),
        role,
        offline: None,
        instance: format!("{:016x}", chance::next()),
        listening: Box::pin(async { Ok(Vec::new()) }),
        drain: drain.clone(),
        workers: Supervisor::until(&drain),
        readiness: Readiness::new(drain.clone(), None),
    };
    let NodeStart::Ready(node) = Box::pin(Node::start(&config, environment)).await? else {
        return Ok(());
    };
    let relay = relay::start(&node).await?;
    let identity = node.identity();
    let node = node.begin_serving(Vec::new(), None).await?;

    let answering = answer_commands(node.commands(), commands);
    tokio::spawn(drain.clone().run_until_cancelled_owned(answering));

    let service = node.service();
    let port = Port {
        address,
        service: Relay::around(relay, move |request, handle| {
            service.respond(request, handle)
        }),
        identity,
    };
    port.serve(&drain, config.http.drain_timeout).await;
    Box::pin(node.stop()).await.map(drop)
}

async fn answer_commands(
    handler: impl Handler,
    mut commands: mpsc::UnboundedReceiver<SocketCommand>,
) {
    while let Some(SocketCommand { envelope, output }) = commands.recv().await {
        let mut replies = handler.start(envelope, None);
        tokio::spawn(async move {
            while let Some(reply) = replies.recv().await {
                let _operator_gone = output.send(reply);
            }
        });
    }
}

#[async_trait]
impl Platform for NodeMachine {
    async fn bucket(&self, kind: &DriverKind, writers: Writers) -> Result<Option<ObjectDriver>> {
        let driver = self.unchecked_bucket(kind, writers, "").await?;
        list::first_key(driver.service(), "")
            .await
            .map_err(Failure::into_error)?;
        Ok(Some(driver))
    }

    async fn unchecked_bucket(
        &self,
        _kind: &DriverKind,
        _writers: Writers,
        _key_prefix: &str,
    ) -> Result<ObjectDriver> {
        let driver = self.storage.connect_to_bucket(self.address);
        fence::require(driver.service());
        Ok(driver)
    }

    /// A single registry has its own disk, with its own clock. A cluster has a file server.
    fn directory(&self, driver: FilesystemDriver) -> Arc<dyn Driver> {
        let clock: Clock = if self.set_up.is_single() {
            system_clock()
        } else {
            Arc::new(clock::date)
        };
        directory::connect(self.address, driver, clock, &self.storage.traffic)
    }

    fn may_cache_names(&self) -> bool {
        false
    }

    fn has_threads(&self) -> bool {
        false
    }

    fn member_connector(&self, _config: &Config) -> Result<Arc<dyn Connect>> {
        Ok(Arc::new(Connector(self.address)))
    }

    fn boot_clock(&self) -> BootClock {
        Arc::clone(&self.boot_clock)
    }

    fn new_node_id(&self) -> Result<NodeId> {
        let mut id: [u8; 16] = chance::bytes();
        id[..self.boot_id.len()].copy_from_slice(&self.boot_id);
        Ok(NodeId(id))
    }

    fn has_ended(&self, node: NodeId) -> bool {
        node.0.starts_with(&self.boot_id)
    }

    fn lists_all_garbage(&self) -> bool {
        self.boot_id[0].is_multiple_of(2)
    }
}
