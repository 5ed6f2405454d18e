//! Tells the members which nodes this gateway finds, for Status. A node at a wrong address never hears of the gateway.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use roadstead_metadata_client::{AnnounceRequest, RemoteMetadata, Timestamp};
use roadstead_util::Problems;
use serde_json::json;

use super::NodePool;
use crate::upstream_node::NodeState;

/// A node counts as down if it is so twice in a row: a new one is down until its first checks.
const INTERVAL: Duration = Duration::from_secs(2);

impl NodePool {
    /// The format is `Announcement` of `roadstead-api`.
    pub(super) async fn announce(self: Arc<Self>, members: Arc<RemoteMetadata>) {
        let (name, mut down) = (&self.options.name, BTreeSet::new());
        loop {
            let nodes = self.all();
            let with = |state| nodes.iter().filter(move |node| node.state() == state);
            let now = with(NodeState::Down).map(|node| node.name().to_owned());
            let before = std::mem::replace(&mut down, now.collect());
            let slow = with(NodeState::Up).filter(|node| node.delays.is_lastingly_slow());

            // The node of a machine reports the problems of the whole process.
            let problems = if self.options.node.is_none() {
                Problems::current().all()
            } else {
                Vec::new()
            };
            let problems: Vec<_> = problems
                .into_iter()
                .map(|problem| problem.sentence)
                .collect();

            let gateway = json!({
                "name": name,
                "version": roadstead_telemetry::program_version(),
                "is_draining": self.options.readiness.is_stopping(),
                "healthy_nodes": with(NodeState::Up).count(),
                "nodes": nodes.len(),
                "down": &down & &before,
                "slow": Vec::from_iter(slow.map(|node| node.name())),
                "problems": problems,
            });
            let at = Timestamp::from(roadstead_util::system_clock()());
            let request = AnnounceRequest {
                address: format!("gateway {name}"),
                report: json!({"at": at.0, "gateways": [gateway]})
                    .to_string()
                    .into(),
                // Without the id of the cluster, no other gateway takes it for a node.
                ..AnnounceRequest::default()
            };
            members.announce(request).await;
            tokio::time::sleep(INTERVAL).await;
        }
    }
}
