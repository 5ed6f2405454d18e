//! One attempt to send bytes of an upload to a node.

use std::pin::pin;
use std::sync::Arc;

use axum::body::Body;
use http::header::EXPECT;
use http::{HeaderValue, Request, Response, StatusCode};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::UploadForwarder;
use super::feed::{self, FeedEnd, FeedOptions};
use super::location::UploadLocation;
use crate::attempts::Attempts;
use crate::exchange::UpstreamBody;
use crate::forward::body_error;
use crate::replay::ForwardResult;
use crate::responses;
use crate::upstream_node::UpstreamNode;

/// A node's response to a chunk.
pub(super) enum ChunkResult {
    /// The final response for the client, from the node or the gateway.
    Final(ForwardResult),
    /// The upload has advanced by this many bytes, and continues at this location.
    PartlyStored(u64, UploadLocation, Response<UpstreamBody>),
    /// Another node is needed. The refusal, if the node sent one.
    Retry(Option<Response<UpstreamBody>>),
}

impl UploadForwarder {
    /// Sends the buffered and the following bytes to one node, and returns its response.
    pub(super) async fn attempt(
        &mut self,
        attempts: &mut Attempts<'_>,
        request: Request<()>,
        options: FeedOptions,
    ) -> ChunkResult {
        let selected = match attempts.next().await {
            Ok(selected) => selected,
            Err(response) => return ChunkResult::Final(Err(response)),
        };
        let node = Arc::clone(selected.node());
        let start = self.location.offset();
        let (feeder, body) = feed::body();
        let mut request = request.map(|()| body);
        let go_ahead =
            std::mem::take(&mut self.expects_continue).then(|| expect_continue(&mut request));
        let mut exchange = pin!(attempts.exchange_fed(selected, request));
        let end = {
            let feeding = feeder.feed(&mut self.source, &mut self.buffer, options, go_ahead);
            tokio::select! {
                biased;
                end = feeding => end,
                response = &mut exchange => {
                    return match response {
                        Ok(response) => self.handle_early_response(attempts, response),
                        Err(_failed) => ChunkResult::Retry(None),
                    };
                }
            }
        };
        match &end {
            FeedEnd::NodeStalled => return stalled(&node),
            FeedEnd::ClientError(error) if !options.in_chunks => {
                return ChunkResult::Final(Err(body_error(error)));
            }
            _sent => {}
        }
        let commit = self.call.gateway.options.settings.timeouts.commit;
        let result = match tokio::time::timeout(commit, exchange).await {
            Ok(Ok(response)) => self.handle_response(attempts, response, start),
            Ok(Err(_failed)) => ChunkResult::Retry(None),
            Err(_elapsed) => {
                node.check_soon();
                ChunkResult::Retry(None)
            }
        };
        match (end, result) {
            (FeedEnd::ClientError(error), ChunkResult::Final(Ok(it)))
                if it.status().is_success() =>
            {
                ChunkResult::Final(Err(body_error(&error)))
            }
            (_, result) => result,
        }
    }

    /// Handles a response before the end of the body, which can only be a refusal.
    fn handle_early_response(
        &self,
        attempts: &Attempts<'_>,
        response: Response<UpstreamBody>,
    ) -> ChunkResult {
        let has_all = self.source.has_all(self.call.length);
        if response.status().is_success() && !has_all {
            tracing::warn!("a node accepted an incomplete upload");
            return ChunkResult::Final(Err(responses::retries_exhausted()));
        }
        self.handle_response(attempts, response, self.location.offset())
    }

    /// `start` is the offset of the first buffered byte.
    fn handle_response(
        &self,
        attempts: &Attempts<'_>,
        response: Response<UpstreamBody>,
        start: Option<u64>,
    ) -> ChunkResult {
        let status = response.status();
        if attempts.is_retryable(&response) {
            return ChunkResult::Retry(Some(response));
        }
        if status == StatusCode::RANGE_NOT_SATISFIABLE
            && attempts.is_retry()
            && let Some(location) = UploadLocation::from_headers(response.headers())
            && let (Some(start), Some(offset)) = (start, location.offset())
            && let Some(stored) = offset.checked_sub(start)
            && (1..=self.buffer.length() as u64).contains(&stored)
        {
            return ChunkResult::PartlyStored(stored, location, response);
        }
        ChunkResult::Final(Ok(response))
    }
}

fn stalled(node: &UpstreamNode) -> ChunkResult {
    tracing::info!(node = node.name(), "a node stopped reading an upload");
    node.check_soon();
    ChunkResult::Retry(None)
}

/// Asks the node for `100 Continue`.
fn expect_continue(request: &mut Request<Body>) -> oneshot::Receiver<()> {
    let (sender, go_ahead) = oneshot::channel();
    let sender = Mutex::new(Some(sender));
    let expect = HeaderValue::from_static("100-continue");
    request.headers_mut().insert(EXPECT, expect);
    hyper::ext::on_informational(request, move |response| {
        if response.status() == StatusCode::CONTINUE
            && let Some(sender) = sender.lock().take()
        {
            let _not_awaited = sender.send(());
        }
    });
    go_ahead
}
