//! The process of a real node, on a simulated machine.

use std::io;
use std::sync::Arc;

use anyhow::Result;
use async_trait::async_trait;
use http::Response;
use http_body_util::BodyExt as _;
use roadstead_config::{Config, DriverKind};
use roadstead_http_server::{Readiness, RequestHandle};
use roadstead_metadata_client::transport::Connect;
use roadstead_metadata_client::{BootClock, NodeId};
use roadstead_objects::{Failure, ObjectDriver, fence, list};
use roadstead_seeded::chance;
use roadstead_server::wiring::bucket::Writers;
use roadstead_server::{Environment, Node, NodeStart, Platform, ServerRole};
use roadstead_util::Supervisor;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::member::Connector;
use crate::bucket::{self, SharedBucket};
use crate::world::Address;
use crate::world::network::{self, Incoming};

#[derive(derive_more::Debug)]
#[debug("NodeMachine({address})")]
pub(super) struct NodeMachine {
    pub(super) address: Address,
    /// Changes with a power cut, after which a process cannot tell that its predecessor has ended.
    pub(super) boot_id: [u8; 6],
    pub(super) boot_clock: BootClock,
    pub(super) bucket: SharedBucket,
}

pub(super) async fn run(
    machine: NodeMachine,
    config: Config,
    drain: CancellationToken,
) -> Result<()> {
    let address = machine.address;
    let environment = Environment {
        platform: Arc::new(machine),
        role: ServerRole::Node,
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
    let node = node.begin_serving(Vec::new(), None).await?;

    let requests = TaskTracker::new();
    let mut port = network::listen(address);
    while let Some(Some(Incoming { request, reply })) = drain.run_until_cancelled(port.recv()).await
    {
        let request = request.map(axum::body::Body::from);
        let responding = node.service().respond(request, RequestHandle::default());
        requests.spawn(async move {
            let Ok(response) = responding.await;
            let (head, body) = response.into_parts();
            let body = body.collect().await.map_err(io::Error::other);
            reply.send(body.map(|body| Response::from_parts(head, body)));
        });
    }

    drop(port);
    requests.close();
    let _or_cut_off = timeout(config.http.drain_timeout, requests.wait()).await;
    Box::pin(node.stop()).await.map(drop)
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
        let driver = bucket::connect(self.address, &self.bucket);
        fence::require(driver.service());
        Ok(driver)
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
