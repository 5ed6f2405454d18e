//! The attempts to send one request: a limited number within one deadline, and each on another node if possible.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::body::Body;
use http::{Method, Request, Response};
use parking_lot::Mutex;
use roadstead_http_server::{ReceiptRequest, STORAGE_FAILURE, StorageFailure};
use roadstead_util::Backoff;
use tokio::time::Instant;

use crate::call::GatewayCall;
use crate::deadline::CallDeadline;
use crate::exchange::{
    ErrorCause, UpstreamBody, UpstreamError, exchange, is_refusal, is_unavailable,
};
use crate::headers::DEGRADED;
use crate::pool::NodeCriteria;
use crate::upstream_node::{SelectedNode, UpstreamNode};
use crate::{Gateway, responses};

/// The number of attempts that follow each other without a pause.
const AT_ONCE: u32 = 3;
/// The pause before each later attempt, which gives a lost node time to come back.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));

/// Longer than any transfer, so this timeout never expires.
const NO_TIMEOUT: Duration = Duration::from_hours(24 * 365);

#[derive(Debug)]
pub(crate) struct Attempts<'c> {
    gateway: &'c Gateway,
    call: &'c GatewayCall,
    criteria: NodeCriteria,
    tried: Vec<Arc<UpstreamNode>>,
    /// The number of attempts since the last progress, including the current one.
    count: u32,
    /// Whether the request can be sent to a second node.
    is_repeatable: bool,
    /// Behind a lock, since an upload looks at a response while its exchange runs.
    record: Mutex<AttemptRecord>,
}

#[derive(Debug, Default)]
struct AttemptRecord {
    deadline: CallDeadline,
    /// The last attempt got a response that another node may improve on.
    is_refused: bool,
    /// A node could not read from its storage. A degraded node may still remember the content.
    has_read_failed: bool,
    /// The name of the timeout setting, if the last attempt timed out.
    timed_out: Option<&'static str>,
    /// Nodes that are avoided if another one serves the request.
    failing: Vec<Arc<UpstreamNode>>,
}

impl<'c> Attempts<'c> {
    pub(crate) fn of(call: &'c GatewayCall) -> Self {
        let mut record = AttemptRecord::default();
        // Only the first attempts of a call are charged for its time in the queue, and for a failure of the local node.
        if call.stats.tries.load(Ordering::Relaxed) == 0 {
            record.deadline = call.failed_here.clone().unwrap_or_default();
            record.deadline.queued_for(call.started_at.elapsed());
        }

        Self {
            gateway: &call.gateway,
            call,
            criteria: NodeCriteria {
                writes: call.writes(),
                session: call.route.session.clone(),
            },
            tried: Vec::from_iter(call.gateway.pool.own()),
            count: 0,
            is_repeatable: true,
            record: Mutex::new(record),
        }
    }

    /// For a request whose body is gone once a node has seen it.
    pub(crate) fn unrepeatable(self) -> Self {
        Self {
            is_repeatable: false,
            ..self
        }
    }

    /// Prefers other nodes to the node that has failed.
    pub(crate) fn after(mut self, failed: Option<Arc<UpstreamNode>>) -> Self {
        self.tried.extend(failed);
        self
    }

    /// Whether another node may have a better response, and may be asked.
    pub(crate) fn is_retryable<B>(&self, response: &Response<B>) -> bool {
        is_unavailable(response)
            && !is_refusal(response)
            && (self.may_retry() || self.pick_degraded().is_some())
    }

    /// Picks a degraded node for a read that has failed. Each one remembers different content, and asking it puts no load
    /// on the storage. So each may be asked once, outside the retry budget.
    fn pick_degraded(&self) -> Option<SelectedNode> {
        let record = self.record.lock();
        if record.has_read_failed && record.deadline.has_time() && !self.call.has_closed() {
            self.gateway.pool.pick_degraded(&self.tried)
        } else {
            None
        }
    }

    /// Whether the deadline and the client allow a retry. A client that has closed its side of the connection may still
    /// wait for the response. Its request is retried after the loss of a node, but not after an error response.
    fn may_retry(&self) -> bool {
        let record = self.record.lock();
        record.deadline.allows_retry() && !(record.is_refused && self.call.has_closed())
    }

    /// Whether a node has reported a failure of its storage, which may have done the work all the same.
    pub(crate) fn has_storage_failed(&self) -> bool {
        self.record.lock().deadline.has_storage_failed()
    }

    /// Whether an earlier attempt failed with an unknown result.
    pub(crate) fn is_retry(&self) -> bool {
        self.count > 1 || self.call.failed_here.is_some()
    }

    /// Resets the counter of failed attempts.
    pub(crate) fn made_progress(&mut self) {
        self.count = 0;
        self.tried.clear();
        *self.record.get_mut() = AttemptRecord::default();
    }

    /// The next node, or the error response for the client.
    pub(crate) async fn next(&mut self) -> Result<SelectedNode, Response<Body>> {
        let is_retry = self.count > 0;
        if is_retry && self.count >= self.gateway.options.settings.retries.tries {
            return Err(self.exhausted());
        }

        let selected = if !is_retry || Box::pin(self.pause_for_retry()).await {
            let selected = self.gateway.pool.pick(&self.criteria, &self.tried).await;
            selected.map_err(|why| {
                self.gateway.telemetry.metrics.shed();
                responses::no_node(why)
            })?
        } else {
            // No ordinary retry is allowed, but a degraded node may still be asked.
            let degraded = self.pick_degraded();
            degraded.ok_or_else(|| self.exhausted())?
        };

        if is_retry {
            tracing::debug!(target: "recovery", "the gateway retries a request");
            self.gateway.telemetry.metrics.retried();
        }
        self.count += 1;
        self.tried.push(Arc::clone(selected.node()));
        self.call.stats.record_try(selected.node());
        Ok(selected)
    }

    /// The response for the client when no further attempt is made.
    fn exhausted(&self) -> Response<Body> {
        let timed_out = self.record.lock().timed_out;
        match timed_out {
            Some(setting) => responses::timed_out(setting),
            None => responses::retries_exhausted(),
        }
    }

    /// Takes a retry from the budget, and waits until it is due. Returns `false` if deadline or budget allow none.
    async fn pause_for_retry(&mut self) -> bool {
        if !self.may_retry() || !self.gateway.retries.may_retry(&self.call.client) {
            return false;
        }

        let storage_pause = self.record.get_mut().deadline.take_pause();
        tokio::time::sleep(pause_after(self.count).max(storage_pause)).await;

        // The client may have closed its connection during the pause.
        self.may_retry()
    }

    /// Sends the request to the node, with a timeout.
    pub(crate) fn exchange(
        &self,
        selected: SelectedNode,
        request: Request<Body>,
    ) -> impl Future<Output = Result<Response<UpstreamBody>, UpstreamError>> {
        let timeouts = &self.gateway.options.settings.timeouts;
        let timeout = if self.criteria.writes {
            timeouts.commit
        } else {
            timeouts.answer
        };
        self.send(selected, request, timeout)
    }

    /// Sends a request whose body is streamed. Its duration depends on the client, so the body's feeder checks for
    /// timeouts.
    pub(crate) fn exchange_fed(
        &self,
        selected: SelectedNode,
        request: Request<Body>,
    ) -> impl Future<Output = Result<Response<UpstreamBody>, UpstreamError>> {
        self.send(selected, request, NO_TIMEOUT)
    }

    /// Sends the request with the node's share of the deadline, and records the outcome.
    /// This is not an `async fn`, because that future would hold the request twice.
    fn send(
        &self,
        selected: SelectedNode,
        mut request: Request<Body>,
        timeout: Duration,
    ) -> impl Future<Output = Result<Response<UpstreamBody>, UpstreamError>> {
        let pool = &self.gateway.pool;
        self.add_receipt(&mut request);

        let may_hand_over = self.is_repeatable
            && self.count < self.gateway.options.settings.retries.tries
            && pool.has_alternative(&self.criteria, &self.tried);
        let share = {
            let mut record = self.record.lock();
            record.is_refused = false;
            record.timed_out = None;
            record.deadline.share(may_hand_over)
        };
        share.write(request.headers_mut());

        let node = Arc::clone(selected.node());
        let mut request = Some(request);
        async move {
            let began = Instant::now();
            let mut sent = exchange(selected, &mut request, self.call, began, timeout).await;
            match &mut sent {
                Ok(response) => self.record_response(node, response, began),
                Err(ErrorCause::TimedOut) => self.record_timeout(&node, timeout),
                Err(ErrorCause::Busy(_)) => self.record.lock().failing.push(node),
                Err(_lost_node) => {}
            }
            if sent.is_err() && request.is_none() {
                self.record.lock().deadline.unanswered();
            }
            sent.map_err(|_logged| UpstreamError {
                unsent: request.map(Box::new),
            })
        }
    }

    fn record_timeout(&self, node: &UpstreamNode, timeout: Duration) {
        let setting = if self.criteria.writes {
            "gateway.timeouts.commit"
        } else {
            "gateway.timeouts.answer"
        };
        tracing::warn!(
            node = node.name(),
            seconds = timeout.as_secs(),
            "a node did not answer within {setting}; check the node and its storage, or raise the timeout"
        );

        let mut record = self.record.lock();
        record.deadline.spend(timeout);
        record.timed_out = Some(setting);
    }

    fn record_response(
        &self,
        node: Arc<UpstreamNode>,
        response: &mut Response<UpstreamBody>,
        began: Instant,
    ) {
        let mut record = self.record.lock();
        if !is_unavailable(response) {
            // This node has served the request, so the earlier failures were the fault of their nodes.
            let failing = record.failing.drain(..);
            for other in failing.filter(|other| !Arc::ptr_eq(other, &node)) {
                avoid(&other);
            }
            // The time of a write also depends on its client and its size.
            if matches!(self.call.method, Method::GET | Method::HEAD) {
                self.gateway.pool.record_response_time(began.elapsed());
            }
            return;
        }

        let failure = StorageFailure::read(response.headers());
        response.headers_mut().remove(STORAGE_FAILURE);
        record.is_refused = true;
        if let Some(failure) = failure {
            self.gateway.telemetry.metrics.storage_failed(node.name());
            record.deadline.storage_failed(failure);
        } else {
            record.deadline.refused_after(began.elapsed());
        }

        // A refusal for overload or for a client's limit says nothing about the node's health.
        if is_refusal(response) {
            return;
        }

        let is_newly_degraded =
            node.penalties.is_ready() && response.headers().contains_key(DEGRADED);
        if is_newly_degraded {
            // The storage probably fails for the other nodes, too.
            for node in self.gateway.pool.all().iter() {
                node.check_soon();
            }
        }

        let is_degraded = is_newly_degraded || node.penalties.is_degraded();
        record.has_read_failed |= !self.criteria.writes && (is_degraded || failure.is_some());
        if is_degraded {
            // With no ready node left, ordinary retries end. Only the other degraded nodes are still asked.
            if record.has_read_failed && !self.gateway.pool.has_ready(&self.tried) {
                record.deadline.end();
            }
        } else if failure.is_some() || self.call.method == Method::GET {
            // A plain 503 to another method does not count: a node without a lease answers so, and still serves pulls.
            record.failing.push(node);
        }
    }

    /// Adds a receipt of the request's arrival time to a repeated request: the credential may have expired since.
    fn add_receipt(&self, request: &mut Request<Body>) {
        if let Some(receipts) = &self.gateway.options.receipts
            && self.call.stats.is_tried_again()
        {
            let target = request.uri().path_and_query();
            let received = ReceiptRequest {
                method: request.method(),
                target: target.map_or("/", http::uri::PathAndQuery::as_str),
                headers: request.headers(),
            };
            let now = (self.gateway.clock)();
            let receipt = receipts.write(received, self.call.received_at, now);
            request.headers_mut().extend(receipt);
        }
    }
}

fn pause_after(failed: u32) -> Duration {
    match failed.checked_sub(AT_ONCE) {
        None => Duration::ZERO,
        Some(more) => BACKOFF.delay(more),
    }
}

fn avoid(node: &UpstreamNode) {
    if let Some(time) = node.penalties.avoid() {
        tracing::warn!(
            node = node.name(),
            seconds = time.as_secs(),
            "avoiding a node that failed a request which another node served"
        );
    }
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
