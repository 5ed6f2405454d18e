//! Asks a healthy node's `/readyz`.

use std::sync::atomic::Ordering;
use std::time::Duration;

use http::{Request, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use roadstead_http_server::responses::STORAGE_MILLIS;
use tokio::time::Instant;

use crate::connector::UpstreamConnector;
use crate::headers::{DEGRADED, NO_PUSHES, SWITCHED_OFF};
use crate::health;
use crate::upstream_node::NodeReadiness::{Degraded, Ready, Unready};
use crate::upstream_node::{NodeReadiness, NodeState, UpstreamNode};

/// A registry without `/readyz` logs each request for it. It is asked again after this time, or after a restart.
const ASK_AGAIN_AFTER: Duration = Duration::from_mins(10);

/// Enough for the names of all failing checks.
const LONGEST_BODY: usize = 1024;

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
        self.unsupported_at = None;
        let (readiness, why) = match tokio::time::timeout(timeout, self.ask(connector, node)).await
        {
            Ok(Some(answer)) => answer,
            Ok(None) => return,
            Err(_elapsed) => (Unready, format!("no response within {timeout:?}")),
        };
        if !node.penalties.set_readiness(readiness) {
            return;
        }
        match readiness {
            Unready => tracing::warn!(
                node = node.name(),
                why,
                "node is not ready; it gets requests only while no node is ready"
            ),
            Degraded => tracing::warn!(
                node = node.name(),
                "node is degraded: its storage fails; nodes with a working storage are preferred"
            ),
            Ready => tracing::info!(node = node.name(), "node is ready again"),
        }
    }

    /// The readiness, and the reason if the node is unready.
    async fn ask(
        &mut self,
        connector: &UpstreamConnector,
        node: &UpstreamNode,
    ) -> Option<(NodeReadiness, String)> {
        let request = Request::get("/readyz");
        let response = health::ask(connector, node, request).await.ok()?;

        let refusal = response.headers().get(NO_PUSHES);
        let is_on_purpose = refusal.is_some_and(|value| value == SWITCHED_OFF);
        node.refuses_pushes
            .store(refusal.is_some(), Ordering::Relaxed);
        node.has_pushes_off.store(is_on_purpose, Ordering::Relaxed);

        Some(match response.status() {
            StatusCode::SERVICE_UNAVAILABLE => {
                let body = Limited::new(response.into_body(), LONGEST_BODY);
                let body = body.collect().await.unwrap_or_default().to_bytes();
                let document: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
                let failing = document.get("failing").map(|it| format!(", failing: {it}"));
                (
                    Unready,
                    format!("/readyz answers 503{}", failing.unwrap_or_default()),
                )
            }
            StatusCode::NOT_FOUND | StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
                self.unsupported_at = Some(Instant::now());
                (Ready, String::new())
            }
            _ if response.headers().contains_key(DEGRADED) => (Degraded, String::new()),
            _ => (Ready, String::new()),
        })
    }
}

/// How long the node's storage takes to answer it. `None` if the node does not tell.
pub(crate) async fn storage_delay(
    connector: &UpstreamConnector,
    node: &UpstreamNode,
    timeout: Duration,
) -> Option<Duration> {
    let asking = health::ask(connector, node, Request::get("/readyz?storage=true"));
    let Ok(response) = tokio::time::timeout(timeout, asking).await else {
        return Some(timeout);
    };

    let response = response.ok()?;
    let millis = response.headers().get(STORAGE_MILLIS)?.to_str().ok()?;
    millis
        .parse()
        .ok()
        .map(|millis| Duration::from_millis(millis).min(timeout))
}
