//! Asks nodes for their copy of the cluster's encrypted ACME state.

use std::time::Duration;

use axum::body::Body;
use futures::future::join_all;
use http::{Request, header};
use roadstead_http_server::{ACME_STATE_TYPE, GATEWAY_REPORT};
use roadstead_metadata_client::SealedRecords;
use tokio::time::timeout;

use crate::Gateway;
use crate::health::ask;
use crate::upstream_node::{NodeState, UpstreamNode};

/// All nodes read the same file, but one may have lost its storage.
const NODES_ASKED: usize = 2;

/// Time for one read of the storage.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);

impl Gateway {
    /// The copies of some healthy nodes.
    pub async fn acme_state(&self) -> Vec<SealedRecords> {
        let mut nodes = self.pool.all().to_vec();
        nodes.retain(|node| node.state() == NodeState::Up);
        fastrand::shuffle(&mut nodes);
        nodes.truncate(NODES_ASKED);
        let mut asked = Vec::new();
        for node in &nodes {
            asked.push(timeout(ANSWER_WITHIN, self.acme_state_of(node)));
        }
        let answers = join_all(asked).await;
        answers.into_iter().flatten().flatten().collect()
    }

    async fn acme_state_of(&self, node: &UpstreamNode) -> Option<SealedRecords> {
        let request = Request::get(format!("{}v2/", self.options.config.http.prefix))
            .header(header::ACCEPT, ACME_STATE_TYPE)
            .header(GATEWAY_REPORT, self.pool.report()?);
        let response = ask(&self.pool.connector, node, request).await.ok()?;
        if response.headers().get(header::CONTENT_TYPE)? != ACME_STATE_TYPE {
            return None;
        }
        let body = Body::new(response.into_body());
        let body = axum::body::to_bytes(body, SealedRecords::MAX_BYTES).await;
        SealedRecords::decode(&body.ok()?)
    }
}
