//! Node discovery: the current list of nodes. While a source fails, its last list stays valid.

mod cluster;
mod configured;
mod known_nodes;

use roadstead_config::ExpectedStatus;

pub use cluster::{ClusterKnowledge, ClusterNodes, StoredNodes};
pub use configured::ConfiguredNodes;

/// The discovered properties of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeInfo {
    /// The unique name in logs and metrics.
    pub name: String,
    /// A name or an IP address, without brackets.
    pub host: String,
    pub port: u16,
    /// The name in the node's certificate: `host`, or the name for which DNS gave that address.
    pub server_name: String,
    /// Whether the node accepts writes: in a cluster, whether it holds a lease.
    pub takes_writes: bool,
    /// Whether the node finishes its requests and takes no new ones.
    pub draining: bool,
    /// The expected response without credentials, if it is known.
    pub expect: Option<ExpectedStatus>,
    /// `None` for a node that is only given by `gateway.upstreams`.
    pub proof: Option<ExpectedProof>,
}

/// The proof of membership that a node of a cluster gives on each connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExpectedProof {
    /// The cluster's id, if it is known.
    pub(crate) cluster: Option<String>,
    /// The node itself has named this address. The proof then covers it, so that no other node can give it.
    pub(crate) is_advertised: bool,
}

impl NodeInfo {
    /// A node at `host:port`, with default properties.
    pub fn parse(address: &str) -> Option<Self> {
        let (host, port) = address.rsplit_once(':')?;
        let host = host.trim_start_matches('[').trim_end_matches(']');
        Some(Self::at(host, port.parse().ok()?))
    }

    /// A node at this address, with default properties.
    pub fn at(host: &str, port: u16) -> Self {
        let name = if host.contains(':') {
            format!("[{host}]:{port}")
        } else {
            format!("{host}:{port}")
        };
        Self {
            name,
            host: host.to_owned(),
            port,
            server_name: host.to_owned(),
            takes_writes: true,
            draining: false,
            expect: None,
            proof: None,
        }
    }
}
