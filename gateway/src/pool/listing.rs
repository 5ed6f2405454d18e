//! The list of nodes, from all discoveries.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt as _;
use roadstead_config::ExpectedStatus;
use roadstead_util::Supervisor;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::NodePool;
use crate::discovery::{ClusterNodes, ConfiguredNodes, NodeInfo};
use crate::health;
use crate::upstream_node::UpstreamNode;

/// The interval at which a starting gateway looks whether all nodes are checked.
const FIRST_CHECKS_EVERY: Duration = Duration::from_millis(10);

impl NodePool {
    /// Follows all discoveries until the drain.
    pub(crate) fn follow(
        self: &Arc<Self>,
        cluster: Option<ClusterNodes>,
        drain: &CancellationToken,
    ) {
        let settings = &self.options.settings;
        let configured = ConfiguredNodes::new(settings.upstreams.clone(), settings.resolve);
        let mut watched = vec![configured.watch(drain)];
        if let Some(cluster) = cluster.as_ref().filter(|_| !self.options.name.is_empty()) {
            let announcing = Arc::clone(self).announce(Arc::clone(&cluster.metadata));
            Supervisor::until(drain).spawn("gateway announcement", announcing);
        }
        watched.extend(cluster.map(|nodes| nodes.watch(drain)));
        self.take_over(&watched);
        let pool = Arc::clone(self);
        Supervisor::until(drain).spawn("node list", async move {
            // When no discovery is left, the last list stays valid.
            while any_changed(&mut watched).await {
                pool.take_over(&watched);
            }
        });
    }

    /// A new metadata service starts with an empty list, until the nodes have joined. So an empty list is ignored while
    /// a node is healthy.
    pub(super) fn set(self: &Arc<Self>, listed: &[NodeInfo]) {
        let before = self.all();
        if listed.is_empty() && before.iter().any(|node| node.is_available(false)) {
            tracing::warn!(
                "ignored an empty node list while nodes are healthy; a new metadata service lists none until they have joined"
            );
            return;
        }
        let mut added = Vec::new();
        let mut after = Vec::with_capacity(listed.len());
        for info in listed {
            if let Some(known) = before.iter().find(|node| node.name() == info.name) {
                known.update(info);
                after.push(Arc::clone(known));
            } else {
                tracing::info!(node = info.name, "node added");
                let node = UpstreamNode::new(info.clone());
                added.push(Arc::clone(&node));
                after.push(node);
            }
        }
        for node in before.iter() {
            if !after.iter().any(|kept| Arc::ptr_eq(kept, node)) {
                tracing::info!(
                    node = node.name(),
                    "node removed; its requests in flight continue"
                );
                node.removed.cancel();
            }
        }
        *self.nodes.write() = after.into();

        // Last, since the checks depend on the number of nodes.
        for node in added {
            health::spawn_checks(Arc::clone(self), node, &self.options);
        }
    }

    /// Waits until a starting gateway has found and checked all nodes of its cluster: any of them may have `auth`.
    pub(crate) async fn first_checks(&self) {
        while !self.has_checked_all.load(Ordering::Acquire) {
            let is_listed = self.has_listed_all.load(Ordering::Acquire);
            if is_listed && self.all().iter().all(|node| node.is_checked()) {
                self.has_checked_all.store(true, Ordering::Release);
            } else {
                tokio::time::sleep(FIRST_CHECKS_EVERY).await;
            }
        }
    }

    fn take_over(self: &Arc<Self>, watched: &[watch::Receiver<Vec<NodeInfo>>]) {
        // Read first: the lists are then at least as new. They are not marked as seen, so a change in between is taken
        // over again: it may be the only sign that they are complete.
        let is_complete = self.cluster.as_ref().is_none_or(|it| it.is_complete());
        self.set(&union(watched));
        self.has_listed_all.store(is_complete, Ordering::Release);
    }
}

/// The union of all lists. The first entry wins for nodes with the same name, but not over the demand for a login, or
/// for a proof at an advertised address.
fn union(watched: &[watch::Receiver<Vec<NodeInfo>>]) -> Vec<NodeInfo> {
    let mut all: Vec<NodeInfo> = Vec::new();
    for list in watched {
        for info in list.borrow().iter() {
            let Some(first) = all.iter_mut().find(|known| known.name == info.name) else {
                all.push(info.clone());
                continue;
            };
            if info.expect == Some(ExpectedStatus::Unauthorized) {
                first.expect = info.expect;
            }
            if info.proof.as_ref().is_some_and(|proof| proof.is_advertised) {
                first.proof.clone_from(&info.proof);
            }
        }
    }
    all
}

/// Waits for the first change. False if there will be none.
async fn any_changed(watched: &mut [watch::Receiver<Vec<NodeInfo>>]) -> bool {
    let changes: Vec<_> = watched.iter_mut().map(|it| it.changed().boxed()).collect();
    !changes.is_empty() && futures::future::select_ok(changes).await.is_ok()
}
