//! Sends one request to one node.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, Bytes};
use http::{Request, Response, StatusCode};
use http_body::{Body as _, Frame};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use roadstead_admission::REFUSED;
use tokio::time::{Instant, Sleep, sleep};

use crate::call::GatewayCall;
use crate::connector::UpstreamConnection;
use crate::headers;
use crate::upstream_node::{NodeState, SelectedNode, UpstreamNode};

/// While a connection takes this long to open, the request looks for an idle one again.
const LOOK_AGAIN_AFTER: Duration = Duration::from_millis(200);

/// A waiting request notices its timeout, or that its node is down, this much later at most.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// A refusal for overload or for a client's limit is the client's, and says nothing about the node's health.
pub(crate) fn is_refusal<B>(response: &Response<B>) -> bool {
    !response.status().is_success() && response.headers().contains_key(REFUSED)
}

/// Whether the node could not carry out the request.
pub(crate) fn is_unavailable<B>(response: &Response<B>) -> bool {
    let has_failed = matches!(
        response.status(),
        StatusCode::BAD_GATEWAY | StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT
    );
    has_failed || is_refusal(response)
}

/// An attempt without a response.
#[derive(Debug)]
pub(crate) struct UpstreamError {
    /// The request, if the node cannot have seen any of it.
    pub(crate) unsent: Option<Box<Request<Body>>>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ErrorCause {
    #[error("could not connect")]
    NotConnected(#[source] io::Error),
    /// The node answered other requests meanwhile.
    #[error("could not connect to a busy node")]
    Busy(#[source] io::Error),
    #[error("connection error")]
    Connection(#[source] hyper::Error),
    /// The connection was reused: the node may have closed it just before the request.
    #[error("the node closed the reused connection")]
    Closed(#[source] hyper::Error),
    #[error("timed out waiting for the response")]
    TimedOut,
    #[error("the node went down during the request")]
    WentDown,
}

/// Sends a request to a node, and records failures of the node.
pub(crate) async fn exchange(
    selected: SelectedNode,
    unsent: &mut Option<Request<Body>>,
    call: &GatewayCall,
    began: Instant,
    timeout: Duration,
) -> Result<Response<UpstreamBody>, ErrorCause> {
    let node = selected.node();
    match send(node, unsent, call, began, timeout).await {
        Ok((mut response, sender)) => {
            node.count_response();
            if !is_unavailable(&response) {
                node.record_success();
            }
            headers::remove_hop_by_hop(response.headers_mut());
            let is_reusable = !call.gateway.pool.connector.is_for_one_client();
            Ok(response.map(|incoming| UpstreamBody::new(incoming, selected, sender, is_reusable)))
        }
        Err(cause) => {
            tracing::info!(node = node.name(), why = %cause, cause = %roadstead_util::error_chain(&cause), "request to a node failed");
            record_error(node, call, &cause);
            Err(cause)
        }
    }
}

/// Records a failure, if it is the node's fault.
fn record_error(node: &UpstreamNode, call: &GatewayCall, cause: &ErrorCause) {
    match cause {
        // A client that aborts its body also breaks the connection to the node.
        _ if call.client_aborted() => {}
        ErrorCause::WentDown | ErrorCause::Busy(_) => {}
        ErrorCause::TimedOut | ErrorCause::Closed(_) => node.check_soon(),
        // A check connects in the same way, so it decides alone.
        ErrorCause::NotConnected(_) => {
            node.suspect();
        }
        ErrorCause::Connection(_) => {
            if node.record_failure() {
                tracing::warn!(node = node.name(), "ejected a node that fails requests");
            }
        }
    }
}

/// The request stays in `unsent` as long as the node cannot have seen it.
async fn send(
    node: &UpstreamNode,
    unsent: &mut Option<Request<Body>>,
    call: &GatewayCall,
    began: Instant,
    timeout: Duration,
) -> Result<(Response<Incoming>, UpstreamConnection), ErrorCause> {
    loop {
        let (mut sender, is_reused) = if let Some(idle) = node.idle.take(began) {
            (idle, true)
        } else {
            let connecting = Box::pin(connect(node, call));
            let mut timer = Box::pin(sleep(CHECK_INTERVAL));
            tokio::select! {
                biased;
                connected = Box::pin(node.connects.run(&call.client, connecting)) => connected?,
                cause = given_up(timer.as_mut(), node, began, timeout) => return Err(cause),
            }
        };
        let sent = tokio::select! {
            biased;
            sent = sender.sender.send(unsent.take().unwrap_or_default()) => sent,
            cause = given_up(sender.timer.as_mut(), node, began, timeout) => return Err(cause),
        };
        let mut error = match sent {
            Ok(response) => return Ok((response, sender)),
            Err(error) => error,
        };
        *unsent = error.take_message();
        if !is_reused {
            return Err(ErrorCause::Connection(error.into_error()));
        }
        // Otherwise the node has closed the idle connection: another one may work.
        if unsent.is_none() {
            return Err(ErrorCause::Closed(error.into_error()));
        }
    }
}

/// Returns when the node is down, or the time is over. The timer runs on from one request of a connection to the next, so
/// a quick request neither starts a timer nor registers with its node.
async fn given_up(
    mut timer: Pin<&mut Sleep>,
    node: &UpstreamNode,
    began: Instant,
    timeout: Duration,
) -> ErrorCause {
    loop {
        timer.as_mut().await;
        if node.state() == NodeState::Down {
            return ErrorCause::WentDown;
        }
        if began.elapsed() >= timeout {
            return ErrorCause::TimedOut;
        }
        timer.as_mut().reset(Instant::now() + CHECK_INTERVAL);
    }
}

/// A new connection, or one that has become idle first, and whether it is the latter. A client's burst leaves those to
/// the other clients.
async fn connect(
    node: &UpstreamNode,
    call: &GatewayCall,
) -> Result<(UpstreamConnection, bool), ErrorCause> {
    let responses = node.responses();
    let idle = async {
        loop {
            if !node.connects.is_bursting(&call.client)
                && let Some(idle) = node.idle.take(Instant::now())
            {
                return idle;
            }
            sleep(LOOK_AGAIN_AFTER).await;
        }
    };
    let connected = tokio::select! {
        biased;
        idle = idle => return Ok((idle, true)),
        connected = call.gateway.pool.connector.connect(node, call.connection.address) => connected,
    };
    match connected {
        Ok(new) => Ok((new, false)),
        Err(error) if error.kind() == io::ErrorKind::TimedOut && node.responses() != responses => {
            Err(ErrorCause::Busy(error))
        }
        Err(error) => Err(ErrorCause::NotConnected(error)),
    }
}

/// A node's response body. The request counts as in flight until the last byte is read.
#[derive(Debug)]
pub(crate) struct UpstreamBody {
    /// `None` if the body is not needed.
    incoming: Option<Incoming>,
    in_use: Option<(SelectedNode, UpstreamConnection)>,
    is_reusable: bool,
}

impl UpstreamBody {
    fn new(
        incoming: Incoming,
        selected: SelectedNode,
        sender: UpstreamConnection,
        is_reusable: bool,
    ) -> Self {
        let mut body = Self {
            incoming: Some(incoming),
            in_use: Some((selected, sender)),
            is_reusable,
        };
        if body.is_end_stream() {
            body.finish();
        }
        body
    }

    /// The node, until the body is complete.
    pub(crate) fn node(&self) -> Option<&std::sync::Arc<UpstreamNode>> {
        self.in_use.as_ref().map(|(selected, _)| selected.node())
    }

    /// Replaces the body with an empty one.
    pub(crate) fn into_empty(mut self) -> Self {
        self.incoming = None;
        self.in_use = None;
        self
    }

    fn finish(&mut self) {
        if let Some((selected, sender)) = self.in_use.take()
            && self.is_reusable
        {
            selected.node().keep_connection(sender);
        }
    }

    /// Reads a small body to its end, so that its connection can be reused. A large one is dropped with its connection.
    pub(crate) async fn discard(mut self) {
        const SMALL: usize = 64 * 1024;
        let mut read = 0;
        while read < SMALL
            && let Some(Ok(frame)) = self.frame().await
        {
            read += frame.data_ref().map_or(0, Bytes::len);
        }
    }
}

impl http_body::Body for UpstreamBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let Some(incoming) = &mut self.incoming else {
            return Poll::Ready(None);
        };
        let frame = ready!(Pin::new(incoming).poll_frame(context));
        match &frame {
            Some(Err(_)) => self.is_reusable = false,
            None => self.finish(),
            Some(Ok(_)) if self.is_end_stream() => self.finish(),
            Some(Ok(_)) => {}
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.incoming
            .as_ref()
            .is_none_or(http_body::Body::is_end_stream)
    }

    fn size_hint(&self) -> http_body::SizeHint {
        self.incoming.as_ref().map_or_else(
            || http_body::SizeHint::with_exact(0),
            http_body::Body::size_hint,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::discovery::NodeInfo;

    #[tokio::test(start_paused = true)]
    async fn a_request_waits_for_a_suspect_node_but_not_for_one_that_is_down() {
        let node = UpstreamNode::new(NodeInfo::at("a", 1));
        let (mut timer, timeout) = (Box::pin(sleep(Duration::ZERO)), Duration::from_secs(30));
        node.mark_up();
        node.record_failure();
        let began = Instant::now();
        let cause = given_up(timer.as_mut(), &node, began, timeout).await;
        assert!(matches!(cause, ErrorCause::TimedOut));
        assert!(node.mark_down());
        assert!(!node.mark_down(), "it is down already");
        let cause = given_up(timer.as_mut(), &node, Instant::now(), timeout).await;
        assert!(matches!(cause, ErrorCause::WentDown));
        assert_eq!(began.elapsed().as_secs(), timeout.as_secs());
    }
}
