//! Whether nodes must ask for credentials. While nodes differ, the stricter setting wins: no request reaches an open
//! node if the cluster enforces `auth`, or if a listed node has it, even while that node is down.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use http::StatusCode;
use roadstead_config::ExpectedStatus;

use crate::discovery::ClusterKnowledge;
use crate::upstream_node::{NodeState, UpstreamNode};

/// Whether only protected nodes may get requests.
pub(crate) fn requires_login(all: &[Arc<UpstreamNode>]) -> bool {
    let mut all = all.iter();
    all.any(|node| node.is_protected() || node.demands_login.load(Ordering::SeqCst))
}

/// Whether a node without `auth` has passed its last health check.
pub(crate) fn has_open_node(all: &[Arc<UpstreamNode>]) -> bool {
    let mut all = all.iter();
    all.any(|node| node.state() == NodeState::Up && !node.is_protected())
}

/// Records the response of a node to a health check: its status, and whether it is a registry's request for
/// credentials. Returns the status that the node should have sent.
///
/// The default is 401, so that a registry that lost its `auth` is not exposed.
pub(crate) fn update(
    node: &UpstreamNode,
    all: &[Arc<UpstreamNode>],
    (status, is_protected): (StatusCode, bool),
    configured: Option<ExpectedStatus>,
    cluster: Option<&ClusterKnowledge>,
) -> ExpectedStatus {
    let expected = configured.or_else(|| node.expected());
    let expected = expected.unwrap_or(ExpectedStatus::Unauthorized);
    if status == StatusCode::OK {
        node.set_protected(false);
    }
    // Outside a cluster, `expect: 200` leaves no other sign of a wrong address.
    if is_protected && (cluster.is_some() || expected == ExpectedStatus::Unauthorized) {
        node.set_protected(true);
    }
    if let Some(cluster) = cluster.filter(|_| is_protected || status == StatusCode::OK) {
        cluster.record_auth(node.name(), is_protected);
    }
    if node.is_protected() || requires_login(all) {
        ExpectedStatus::Unauthorized
    } else {
        expected
    }
}

#[cfg(test)]
mod tests {
    use ExpectedStatus::{Ok as Open, Unauthorized};

    use super::*;
    use crate::discovery::NodeInfo;

    const OPEN: (StatusCode, bool) = (StatusCode::OK, false);
    const PROTECTED: (StatusCode, bool) = (StatusCode::UNAUTHORIZED, true);
    const FAILING: (StatusCode, bool) = (StatusCode::SERVICE_UNAVAILABLE, false);

    /// At the gateway of a cluster.
    fn update(
        node: &UpstreamNode,
        all: &[Arc<UpstreamNode>],
        found: (StatusCode, bool),
        configured: Option<ExpectedStatus>,
    ) -> ExpectedStatus {
        let cluster = ClusterKnowledge::default();
        super::update(node, all, found, configured, Some(&cluster))
    }

    fn nodes(expect: Option<ExpectedStatus>) -> [Arc<UpstreamNode>; 2] {
        let at = |host| NodeInfo::at(host, 1);
        ["a", "b"].map(|host| UpstreamNode::new(NodeInfo { expect, ..at(host) }))
    }

    #[test]
    fn a_protected_node_closes_an_open_cluster_even_when_it_fails() {
        for (configured, of_cluster) in [
            (None, Some(Open)),
            (Some(Open), Some(Open)),
            (Some(Open), None),
        ] {
            let all = nodes(of_cluster);
            assert_eq!(update(&all[0], &all, OPEN, configured), Open);
            assert_eq!(update(&all[1], &all, PROTECTED, configured), Unauthorized);
            update(&all[1], &all, FAILING, configured);
            assert!(requires_login(&all));
            assert_eq!(update(&all[0], &all, OPEN, configured), Unauthorized);
        }
    }

    #[test]
    fn a_node_that_lost_its_auth_is_used_only_if_the_cluster_has_none() {
        for of_cluster in [Open, Unauthorized] {
            let all = nodes(Some(of_cluster));
            update(&all[0], &all, PROTECTED, Some(Open));
            assert_eq!(update(&all[0], &all, OPEN, Some(Open)), of_cluster);
        }
        let all = nodes(None);
        assert_eq!(update(&all[0], &all, OPEN, None), Unauthorized);
    }
}
