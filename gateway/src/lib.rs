//! The gateway: forwards requests to registry nodes, and retries on another node when one fails.
//!
//! [`roadstead_http_server`] accepts a request, [`route`] classifies it, and [`pool`] selects a node. [`replay`],
//! [`download`] and [`upload`] forward it, each with its own way to recover from the loss of a node. [`discovery`]
//! lists the nodes, and [`health`] checks them. [`relay`] puts a gateway inside a node.

mod access_record;
mod acme_state;
mod admission;
mod attempts;
mod call;
mod connector;
mod deadline;
mod discovery;
mod download;
mod exchange;
mod expectation;
mod forward;
mod headers;
mod health;
mod options;
mod pool;
mod readiness;
mod redirect;
mod relay;
mod replay;
mod responses;
mod retry_budget;
mod route;
mod state_file;
mod upload;
mod upstream_node;

use std::sync::Arc;

use roadstead_admission::{Admission, KnownCredentials};
use roadstead_http_server::HttpService;
use roadstead_util::{Clock, system_clock};
use tokio_util::sync::{CancellationToken, DropGuard};

pub use access_record::GatewayTelemetry;
pub use connector::{ClientTls, UpstreamConnector, UpstreamTlsError, proof_key};
pub use discovery::{
    ClusterKnowledge, ClusterNodes, ConfiguredNodes, ExpectedProof, NodeInfo, StoredNodes,
};
pub use health::try_node;
pub use options::GatewayOptions;
pub use redirect::redirect_router;
pub use relay::{LocalNode, PushAbility, Relay};
pub use responses::debug_router;
pub use state_file::StateFile;
pub use upstream_node::limit_idle_connections;

use pool::NodePool;
use retry_budget::RetryBudget;

/// A gateway. Shared in an `Arc`.
#[derive(Debug)]
pub struct Gateway {
    options: GatewayOptions,
    pool: Arc<NodePool>,
    retries: RetryBudget,
    admission: Admission,
    credentials: KnownCredentials,
    telemetry: GatewayTelemetry,
    clock: Clock,
    _discovery: DropGuard,
    _health_checks: DropGuard,
}

impl Gateway {
    /// Creates a gateway to the configured nodes and those of the cluster, and checks them until it is dropped. It finds
    /// new ones until the drain.
    pub fn build(
        options: GatewayOptions,
        connector: UpstreamConnector,
        nodes: Option<ClusterNodes>,
        telemetry: GatewayTelemetry,
        drain: &CancellationToken,
    ) -> Arc<Self> {
        let cluster = nodes.as_ref().map(|nodes| Arc::clone(&nodes.knowledge));
        let pool = NodePool::build(&options, connector, cluster, telemetry.metrics.clone());
        let discovery = drain.child_token();
        pool.follow(nodes, &discovery);

        Arc::new(Self {
            _discovery: discovery.drop_guard(),
            _health_checks: pool.closed.clone().drop_guard(),
            retries: RetryBudget::new(options.settings.retries),
            admission: Admission::new(
                &options.config.limits.clients,
                telemetry.metrics.admission.clone(),
            ),
            credentials: KnownCredentials::default(),
            pool,
            telemetry,
            clock: system_clock(),
            options,
        })
    }

    /// The gateway as an HTTP service. A router would box each future for its single route.
    pub fn service(self: &Arc<Self>) -> impl HttpService + use<> {
        let gateway = Arc::clone(self);
        move |request, handle| forward::answer(&gateway, request, handle)
    }
}
