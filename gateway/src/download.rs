//! Downloads. If a node fails during a blob, another node continues at the same byte, within the same response. If that
//! is impossible, the body ends with an error and the client's connection is reset: a truncated blob must never look
//! complete.

mod resume_plan;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, Bytes};
use futures::future::BoxFuture;
use http::Response;
use http_body::{Body as _, Frame, SizeHint};
use tokio::time::{Instant, Sleep};

use crate::Gateway;
use crate::call::GatewayCall;
use crate::exchange::UpstreamBody;
use crate::replay::replay;
use crate::upstream_node::NodeState;
use resume_plan::ResumePlan;

/// The interval of checks on a stalled body.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Downloads a blob, and resumes on another node if one fails.
pub(crate) async fn blob(gateway: &Arc<Gateway>, call: &Arc<GatewayCall>) -> Response<Body> {
    match replay(gateway, call, None).await {
        Ok(response) => {
            let plan = ResumePlan::of(&response, gateway, call);
            response.map(|body| {
                Body::new(ProxiedBody {
                    plan,
                    ..ProxiedBody::unchanged(gateway, body)
                })
            })
        }
        Err(response) => response,
    }
}

/// A node's response body on its way to the client.
pub(crate) struct ProxiedBody {
    state: DownloadPhase,
    plan: Option<ResumePlan>,
    length: SizeHint,
    idle: Duration,
    /// Since when the node has sent nothing, and the next check; `None` while data arrives.
    waiting: Option<(Instant, Pin<Box<Sleep>>)>,
}

type Polled = Poll<Option<Result<Frame<Bytes>, DownloadError>>>;

/// The result of reading from a node.
enum ReadStep {
    Deliver(Polled),
    /// Bytes that the client already has.
    Skipped,
    /// The node failed, and the rest is needed from another one.
    Failed,
}

enum DownloadPhase {
    Reading(UpstreamBody),
    /// Requests the rest from another node.
    Resuming(BoxFuture<'static, Result<(UpstreamBody, ResumePlan), DownloadError>>),
    Over,
}

/// Why a body ends early.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DownloadError {
    #[error("the node's response ended early")]
    Aborted,
    #[error("no other node could resume the download")]
    NotResumed,
    #[error("another node has different content")]
    ContentDiffers,
}

impl ProxiedBody {
    pub(crate) fn unchanged(gateway: &Gateway, body: UpstreamBody) -> Self {
        Self {
            length: body.size_hint(),
            state: DownloadPhase::Reading(body),
            plan: None,
            idle: gateway.options.settings.timeouts.idle,
            waiting: None,
        }
    }

    /// Handles the next frame of a node.
    fn read(&mut self, frame: Option<Result<Frame<Bytes>, hyper::Error>>) -> ReadStep {
        match frame {
            Some(Ok(frame)) => {
                let Some(plan) = &mut self.plan else {
                    return ReadStep::Deliver(Poll::Ready(Some(Ok(frame))));
                };
                let frame = match frame.into_data() {
                    Ok(data) => Frame::data(plan.skip_known(data)),
                    Err(trailers) => trailers,
                };
                if frame.data_ref().is_some_and(Bytes::is_empty) {
                    return ReadStep::Skipped;
                }
                ReadStep::Deliver(Poll::Ready(Some(Ok(frame))))
            }
            None if self.plan.as_ref().is_none_or(ResumePlan::is_done) => {
                self.state = DownloadPhase::Over;
                ReadStep::Deliver(Poll::Ready(None))
            }
            None | Some(Err(_)) => ReadStep::Failed,
        }
    }

    /// Whether a silent node has timed out, or is down.
    fn has_stalled(&mut self, context: &mut Context<'_>) -> bool {
        let DownloadPhase::Reading(body) = &self.state else {
            return false;
        };
        let (since, check) = self
            .waiting
            .get_or_insert_with(|| (Instant::now(), Box::pin(tokio::time::sleep(CHECK_INTERVAL))));
        while check.as_mut().poll(context).is_ready() {
            let is_down = body
                .node()
                .is_some_and(|node| node.state() == NodeState::Down);
            if since.elapsed() >= self.idle || (is_down && self.plan.is_some()) {
                return true;
            }
            check.as_mut().reset(Instant::now() + CHECK_INTERVAL);
        }
        false
    }

    fn resume(&mut self) -> Result<(), DownloadError> {
        if let DownloadPhase::Reading(body) = &self.state
            && let Some(node) = body.node()
        {
            tracing::info!(node = node.name(), "a node failed during a download");
            node.record_failure();
        }
        let plan = self.plan.take().ok_or(DownloadError::Aborted)?;
        self.waiting = None;
        self.state = DownloadPhase::Resuming(Box::pin(plan.resume()));
        Ok(())
    }
}

impl http_body::Body for ProxiedBody {
    type Data = Bytes;
    type Error = DownloadError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, DownloadError>>> {
        loop {
            let step = match &mut self.state {
                DownloadPhase::Over => return Poll::Ready(None),
                DownloadPhase::Reading(body) => match Pin::new(body).poll_frame(context) {
                    Poll::Ready(frame) => {
                        self.waiting = None;
                        match self.read(frame) {
                            ReadStep::Deliver(polled) => return polled,
                            ReadStep::Skipped => Ok(()),
                            ReadStep::Failed => self.resume(),
                        }
                    }
                    Poll::Pending if self.has_stalled(context) => self.resume(),
                    Poll::Pending => return Poll::Pending,
                },
                DownloadPhase::Resuming(resumed) => match resumed.as_mut().poll(context) {
                    Poll::Pending => return Poll::Pending,
                    Poll::Ready(Ok((body, plan))) => {
                        self.state = DownloadPhase::Reading(body);
                        self.plan = Some(plan);
                        Ok(())
                    }
                    Poll::Ready(Err(error)) => Err(error),
                },
            };
            if let Err(error) = step {
                tracing::warn!(%error, "aborted a download");
                self.state = DownloadPhase::Over;
                return Poll::Ready(Some(Err(error)));
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.state {
            DownloadPhase::Reading(body) => {
                body.is_end_stream() && self.plan.as_ref().is_none_or(ResumePlan::is_done)
            }
            DownloadPhase::Resuming(_) => false,
            DownloadPhase::Over => true,
        }
    }

    /// The size of the whole body: the server asks before the first byte.
    fn size_hint(&self) -> SizeHint {
        self.length
    }
}
