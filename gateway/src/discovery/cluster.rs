//! Nodes from the metadata service: those that hold a lease.

use std::sync::Arc;
use std::time::Duration;

use roadstead_config::ExpectedStatus;
use roadstead_metadata_client::{Metadata, Node};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{NodeDiscovery, NodeInfo};

/// The polling interval. Health checks detect lost nodes; polling finds new, draining and removed ones.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The name that nodes report for a registry without authentication.
const NO_AUTHENTICATION: &str = "none";

/// The nodes of a cluster. While the metadata service is unreachable, the last list stays valid.
#[derive(Debug)]
pub struct ClusterNodes(Arc<dyn Metadata>);

impl ClusterNodes {
    pub fn of(metadata: Arc<dyn Metadata>) -> Self {
        Self(metadata)
    }

    async fn poll(self, sender: watch::Sender<Vec<NodeInfo>>) {
        let mut is_unreachable = false;
        loop {
            match self.0.cluster_view().await {
                Ok(fleet) => {
                    if std::mem::take(&mut is_unreachable) {
                        tracing::info!("metadata service reachable again");
                    }
                    let expect = fleet.authentication.as_deref().map(expected);
                    let nodes = fleet.nodes.values().filter_map(info);
                    let nodes: Vec<NodeInfo> =
                        nodes.map(|info| NodeInfo { expect, ..info }).collect();
                    sender.send_if_modified(|before| {
                        let is_new = *before != nodes;
                        *before = nodes;
                        is_new
                    });
                }
                Err(error) => {
                    if !std::mem::replace(&mut is_unreachable, true) {
                        tracing::warn!(%error, "metadata service unreachable; keeping the last node list");
                    }
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

impl NodeDiscovery for ClusterNodes {
    fn watch(self: Box<Self>, drain: CancellationToken) -> watch::Receiver<Vec<NodeInfo>> {
        let (sender, receiver) = watch::channel(Vec::new());
        tokio::spawn(async move { drain.run_until_cancelled(self.poll(sender)).await });
        receiver
    }
}

/// The response to requests without credentials, by the kind of `auth`.
fn expected(authentication: &str) -> ExpectedStatus {
    if authentication == NO_AUTHENTICATION {
        ExpectedStatus::Ok
    } else {
        ExpectedStatus::Unauthorized
    }
}

/// `None` for an invalid address: nodes report their own.
fn info(node: &Node) -> Option<NodeInfo> {
    let (host, port) = node.address.rsplit_once(':')?;
    let host = host.trim_start_matches('[').trim_end_matches(']');
    Some(NodeInfo {
        draining: node.draining,
        ..NodeInfo::at(host, port.parse().ok()?)
    })
}

#[cfg(test)]
mod tests {
    use roadstead_config::ExpectedStatus;
    use roadstead_metadata_client::Timestamp;

    use super::*;

    #[test]
    fn the_address_of_a_node_is_parsed() {
        let node = |address: &str, draining| Node {
            address: address.to_owned(),
            version: "1".to_owned(),
            epoch: 1,
            joined: Timestamp(1),
            draining,
        };
        let found = info(&node("[::1]:5000", true)).unwrap();
        assert_eq!(
            (found.host.as_str(), found.port, found.draining),
            ("::1", 5000, true)
        );
        assert_eq!(found.name, "[::1]:5000");
        assert!(!info(&node("a:1", false)).unwrap().draining);
        assert_eq!(info(&node("a", false)), None);
    }

    #[test]
    fn only_registries_without_auth_accept_requests_without_credentials() {
        assert_eq!(expected("none"), ExpectedStatus::Ok);
        for kind in ["htpasswd", "token", "silly", "of a later version"] {
            assert_eq!(expected(kind), ExpectedStatus::Unauthorized, "{kind}");
        }
    }
}
