//! Sends one request to one node.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, Bytes};
use http::{Request, Response, StatusCode};
use http_body::{Body as _, Frame};
use hyper::body::Incoming;
use roadstead_admission::REFUSED;

use crate::call::GatewayCall;
use crate::connector::{UpstreamConnection, UpstreamConnector};
use crate::headers;
use crate::upstream_node::{SelectedNode, UpstreamNode};

/// A refusal for overload or for a client's limit is the client's, and says nothing about the node's health.
pub(crate) fn is_refusal<B>(response: &Response<B>) -> bool {
    response.headers().contains_key(REFUSED)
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
    pub(crate) cause: ErrorCause,
    /// The request, if the node cannot have seen any of it.
    pub(crate) unsent: Option<Box<Request<Body>>>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ErrorCause {
    #[error("could not connect")]
    NotConnected(#[source] io::Error),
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
    connector: &UpstreamConnector,
    selected: SelectedNode,
    request: Request<Body>,
    call: &GatewayCall,
    timeout: Duration,
) -> Result<Response<UpstreamBody>, UpstreamError> {
    let client = call.connection.address;
    let node = std::sync::Arc::clone(selected.node());
    let sent = tokio::select! {
        sent = send(connector, &node, request, client) => sent,
        () = tokio::time::sleep(timeout) => Err(ErrorCause::TimedOut.into()),
        () = node.went_down() => Err(ErrorCause::WentDown.into()),
    };
    match sent {
        Ok((mut response, sender)) => {
            if !is_unavailable(&response) {
                node.record_success();
            }
            headers::remove_hop_by_hop(response.headers_mut());
            let is_reusable = !connector.is_for_one_client();
            Ok(response.map(|incoming| UpstreamBody::new(incoming, selected, sender, is_reusable)))
        }
        Err(error) => {
            tracing::info!(node = node.name(), why = %error.cause, cause = %roadstead_util::error_chain(&error.cause), "request to a node failed");
            record_error(&node, call, &error.cause);
            Err(error)
        }
    }
}

/// Records a failure, if it is the node's fault.
fn record_error(node: &UpstreamNode, call: &GatewayCall, cause: &ErrorCause) {
    match cause {
        // A client that aborts its body also breaks the connection to the node.
        _ if call.stats.client_aborted() => {}
        ErrorCause::WentDown => {}
        ErrorCause::TimedOut | ErrorCause::Closed(_) => node.check_soon(),
        ErrorCause::NotConnected(_) | ErrorCause::Connection(_) => {
            if node.record_failure() {
                tracing::warn!(node = node.name(), "ejected a node that fails requests");
            }
        }
    }
}

type Sent = (Response<Incoming>, UpstreamConnection);

async fn send(
    connector: &UpstreamConnector,
    node: &UpstreamNode,
    mut request: Request<Body>,
    client: Option<SocketAddr>,
) -> Result<Sent, UpstreamError> {
    if !connector.is_for_one_client() {
        while let Some(mut sender) = node.idle_connection() {
            match sender.send(request).await {
                Ok(response) => return Ok((response, sender)),
                // The node has closed the idle connection: another one may work.
                Err(mut error) => match error.take_message() {
                    Some(unsent) => request = unsent,
                    None => return Err(ErrorCause::Closed(error.into_error()).into()),
                },
            }
        }
    }
    let mut sender = match connector.connect(&node.info, client).await {
        Ok(sender) => sender,
        Err(error) => {
            return Err(UpstreamError {
                cause: ErrorCause::NotConnected(error),
                unsent: Some(Box::new(request)),
            });
        }
    };
    match sender.send(request).await {
        Ok(response) => Ok((response, sender)),
        Err(mut error) => Err(UpstreamError {
            unsent: error.take_message().map(Box::new),
            cause: ErrorCause::Connection(error.into_error()),
        }),
    }
}

impl From<ErrorCause> for UpstreamError {
    fn from(cause: ErrorCause) -> Self {
        Self {
            cause,
            unsent: None,
        }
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
        while read < SMALL {
            let frame = std::future::poll_fn(|context| Pin::new(&mut self).poll_frame(context));
            match frame.await {
                Some(Ok(frame)) => read += frame.data_ref().map_or(0, Bytes::len),
                Some(Err(_)) | None => return,
            }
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
