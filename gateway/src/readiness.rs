//! Asks a healthy node's `/readyz`.

use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::body::Body;
use http::{Request, StatusCode, header};
use http_body_util::{BodyExt as _, Limited};
use roadstead_http_server::GATEWAY_AGENT;
use tokio::time::Instant;

use crate::connector::UpstreamConnector;
use crate::headers::{DEGRADED, NO_PUSHES};
use crate::upstream_node::{NodeReadiness, NodeState, UpstreamNode};

/// A registry without `/readyz` logs each request for it. It is asked again after this time, or after a restart.
const ASK_AGAIN_AFTER: Duration = Duration::from_mins(10);

/// Enough for the names of all failing checks.
const LONGEST_BODY: usize = 1024;

/// A node's response to `/readyz`.
#[derive(Debug, PartialEq, Eq)]
enum ReadyzAnswer {
    Ready,
    Degraded,
    /// With the reason.
    Unready(String),
    /// The node has no such path.
    Unsupported,
}

/// The readiness checks of one node.
#[derive(Debug, Default)]
pub(crate) struct ReadinessCheck {
    unsupported_at: Option<Instant>,
}

impl ReadinessCheck {
    /// Updates the node. A broken connection changes nothing: the next health check judges that.
    pub(crate) async fn run(
        &mut self,
        connector: &UpstreamConnector,
        node: &UpstreamNode,
        timeout: Duration,
    ) {
        let is_known = |at: Instant| at.elapsed() < ASK_AGAIN_AFTER;
        if node.state() == NodeState::Up && self.unsupported_at.is_some_and(is_known) {
            return;
        }
        let answer = match tokio::time::timeout(timeout, ask(connector, node)).await {
            Ok(Some(answer)) => answer,
            Ok(None) => return,
            Err(_elapsed) => ReadyzAnswer::Unready(format!("no response within {timeout:?}")),
        };
        self.unsupported_at = (answer == ReadyzAnswer::Unsupported).then(Instant::now);
        let readiness = match answer {
            ReadyzAnswer::Ready | ReadyzAnswer::Unsupported => NodeReadiness::Ready,
            ReadyzAnswer::Degraded => NodeReadiness::Degraded,
            ReadyzAnswer::Unready(_) => NodeReadiness::Unready,
        };
        if !node.penalties.set_readiness(readiness) {
            return;
        }
        match answer {
            ReadyzAnswer::Unready(why) => tracing::warn!(
                node = node.name(),
                why,
                "node is not ready; it gets requests only while no node is ready"
            ),
            ReadyzAnswer::Degraded => tracing::warn!(
                node = node.name(),
                "node is degraded: its storage fails; nodes with a working storage are preferred"
            ),
            _ready => tracing::info!(node = node.name(), "node is ready again"),
        }
    }
}

async fn ask(connector: &UpstreamConnector, node: &UpstreamNode) -> Option<ReadyzAnswer> {
    let request = Request::get("/readyz")
        .header(header::HOST, node.name())
        .header(header::USER_AGENT, GATEWAY_AGENT)
        .header(header::CONNECTION, "close");
    let mut sender = connector.connect(node, None).await.ok()?;
    let response = sender.send(request.body(Body::empty()).ok()?).await.ok()?;
    let refuses = response.headers().contains_key(NO_PUSHES);
    node.refuses_pushes.store(refuses, Ordering::Relaxed);
    Some(match response.status() {
        StatusCode::SERVICE_UNAVAILABLE => {
            let body = Limited::new(response.into_body(), LONGEST_BODY);
            let body = body.collect().await.unwrap_or_default().to_bytes();
            let document: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
            ReadyzAnswer::Unready(match document.get("failing") {
                Some(checks) => format!("/readyz answers 503, failing: {checks}"),
                None => "/readyz answers 503".to_owned(),
            })
        }
        StatusCode::NOT_FOUND | StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
            ReadyzAnswer::Unsupported
        }
        _ if response.headers().contains_key(DEGRADED) => ReadyzAnswer::Degraded,
        _ => ReadyzAnswer::Ready,
    })
}
