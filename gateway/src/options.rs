//! The options of a gateway.

use std::sync::Arc;

use roadstead_config::{Config, GatewaySettings};
use roadstead_http_server::{NodeIdentity, Readiness, ReceiptKey};

/// The configuration, and the handles that the process shares with its server.
#[derive(Debug, Clone)]
pub struct GatewayOptions {
    /// Identifies the gateway on the status page. Empty inside a separate node, which is not listed as a gateway.
    pub name: String,
    /// `http.prefix`, `proxies` and `limits` hold for the gateway, too.
    pub config: Config,
    /// The section `gateway`; its defaults where the file has none.
    pub settings: GatewaySettings,
    /// Signs the time at which a request arrived, for the nodes. None where gateway and nodes share no secret.
    pub receipts: Option<ReceiptKey>,
    /// The answer of `/readyz`, which notes that a balancer asked.
    pub readiness: Readiness,
    /// The node in the same process, if the gateway relays its requests.
    pub node: Option<Arc<NodeIdentity>>,
}
