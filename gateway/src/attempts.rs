//! The attempts to send one request: a limited number, and each on another node if possible.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use http::{Request, Response, StatusCode};
use roadstead_http_server::ReceiptRequest;
use roadstead_util::Backoff;

use crate::Gateway;
use crate::call::GatewayCall;
use crate::exchange::{UpstreamBody, UpstreamError, exchange};
use crate::pool::NodeCriteria;
use crate::responses;
use crate::upstream_node::{SelectedNode, UpstreamNode};

/// Attempts without a pause, while other nodes are left. Then the first pause, which doubles up to the maximum: a lost
/// node may come back.
const AT_ONCE: u32 = 3;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));

/// No transfer lasts longer.
const NO_TIMEOUT: Duration = Duration::from_hours(24 * 365);

#[derive(Debug)]
pub(crate) struct Attempts<'c> {
    gateway: Arc<Gateway>,
    call: &'c GatewayCall,
    criteria: NodeCriteria,
    tried: Vec<Arc<UpstreamNode>>,
    /// Attempts since the last progress.
    failed: u32,
}

impl<'c> Attempts<'c> {
    pub(crate) fn of(gateway: &Arc<Gateway>, call: &'c GatewayCall) -> Self {
        Self {
            gateway: Arc::clone(gateway),
            call,
            criteria: NodeCriteria {
                writes: call.writes(),
                session: call.route.session.clone(),
            },
            tried: Vec::new(),
            failed: 0,
        }
    }

    /// Whether an earlier attempt failed with an unknown result.
    pub(crate) fn is_retry(&self) -> bool {
        self.failed > 1
    }

    /// Resets the counter of failed attempts.
    pub(crate) fn made_progress(&mut self) {
        self.failed = 0;
        self.tried.clear();
    }

    /// The next node, or the error response for the client.
    pub(crate) async fn next(&mut self) -> Result<SelectedNode, Response<Body>> {
        if self.failed > 0 {
            let is_last = self.failed >= self.gateway.options.settings.retries.tries;
            if is_last || !self.gateway.retries.may_retry() {
                return Err(responses::retries_exhausted());
            }
            self.gateway.telemetry.metrics.retried();
            tokio::time::sleep(pause_after(self.failed)).await;
        }
        self.failed += 1;
        let selected = self.gateway.pool.pick(&self.criteria, &self.tried).await;
        let selected = selected.map_err(|why| {
            self.gateway.telemetry.metrics.shed();
            responses::no_node(why)
        })?;
        self.tried.push(Arc::clone(selected.node()));
        self.call.stats.record_try(selected.node().name());
        Ok(selected)
    }

    /// Sends the request to the node, with a timeout.
    pub(crate) async fn exchange(
        &self,
        selected: SelectedNode,
        request: Request<Body>,
    ) -> Result<Response<UpstreamBody>, UpstreamError> {
        let timeouts = &self.gateway.options.settings.timeouts;
        let timeout = if self.criteria.writes {
            timeouts.commit
        } else {
            timeouts.answer
        };
        let (connector, request) = (&self.gateway.pool.connector, self.with_receipt(request));
        exchange(connector, selected, request, self.call, timeout).await
    }

    /// Sends a request whose body is streamed. Its duration depends on the client, so the body's feeder checks for
    /// timeouts.
    pub(crate) async fn exchange_fed(
        &self,
        selected: SelectedNode,
        request: Request<Body>,
    ) -> Result<Response<UpstreamBody>, UpstreamError> {
        let (connector, request) = (&self.gateway.pool.connector, self.with_receipt(request));
        exchange(connector, selected, request, self.call, NO_TIMEOUT).await
    }

    /// Adds a receipt of the request's arrival time to a repeated request: the credential may have expired since.
    fn with_receipt(&self, mut request: Request<Body>) -> Request<Body> {
        let receipts = self.gateway.options.receipts.as_ref();
        if let Some(receipts) = receipts.filter(|_| self.call.stats.is_tried_again()) {
            let target = request.uri().path_and_query();
            let received = ReceiptRequest {
                method: request.method(),
                target: target.map_or("/", http::uri::PathAndQuery::as_str),
                headers: request.headers(),
            };
            let now = roadstead_util::system_clock()();
            let receipt = receipts.write(received, self.call.received_at, now);
            request.headers_mut().extend(receipt);
        }
        request
    }
}

fn pause_after(failed: u32) -> Duration {
    match failed.checked_sub(AT_ONCE) {
        None => Duration::ZERO,
        Some(more) => BACKOFF.delay(more),
    }
}

/// Whether another node may have a better response.
pub(crate) fn is_retryable(status: StatusCode) -> bool {
    matches!(
        status,
        StatusCode::BAD_GATEWAY | StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_begin_after_three_attempts_and_grow_to_a_second() {
        let pauses: Vec<u128> = (1..=9).map(|n| pause_after(n).as_millis()).collect();
        assert_eq!(pauses, [0, 0, 50, 100, 200, 400, 800, 1000, 1000]);
        assert_eq!(pause_after(u32::MAX), Duration::from_secs(1));
    }
}
