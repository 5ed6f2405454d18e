//! The service of one connection: passes its requests on, and tracks their responses.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use http::{HeaderValue, Method, Request, Response, Version, header};
use hyper::body::Incoming;
use roadstead_listen::Peer;
use roadstead_util::{LogContext, Reservation};
use tokio_util::sync::CancellationToken;

use super::active_requests::{ActiveRequest, ActiveRequests, TrackedBody};
use super::hangup::Hangup;
use super::header_limit::{HEADER_BYTES, HeaderLimit, header_bytes};
use super::http_service::{Answer, SharedService};
use super::read_ahead::ReadAhead;
use super::response_body::ResponseBody;
use crate::NODE_PROOF;
use crate::body::count_bytes;
use crate::sendfile::FileParts;

/// The service behind a connection, with the connection's details.
#[derive(Debug, Clone)]
pub(super) struct ConnectionService(pub(super) Arc<ConnectionParts>);

#[derive(Debug)]
pub(super) struct ConnectionParts {
    pub(super) service: SharedService,
    pub(super) active_requests: ActiveRequests,
    pub(super) read_ahead: ReadAhead,
    pub(super) peer: Peer,
    pub(super) files: Option<FileParts>,
    pub(super) hangup: Hangup,
    /// After this, responses ask clients to reconnect.
    pub(super) drain: CancellationToken,
}

impl hyper::service::Service<Request<Incoming>> for ConnectionService {
    type Response = Response<TrackedBody>;
    type Error = Infallible;
    type Future = ResponseFuture;

    fn call(&self, request: Request<Incoming>) -> ResponseFuture {
        let connection = Arc::clone(&self.0);
        let (parts, incoming) = request.into_parts();
        let request = Request::from_parts(parts, ());
        let (body, head) = connection
            .read_ahead
            .request(incoming, || header_bytes(&request));
        let request = request.map(|()| body);
        let active_request = connection.active_requests.start();
        let is_http1 = request.version() <= Version::HTTP_11;
        let is_head = request.method() == Method::HEAD;
        // HTTP/2 reports a client that leaves.
        connection.hangup.set_awaiting(is_http1);
        let is_refused = !is_http1 && header_bytes(&request) > HEADER_BYTES;
        let response: Answer = if is_refused {
            HeaderLimit::Headers.log(connection.peer);
            Box::pin(std::future::ready(Ok(HeaderLimit::Headers.response())))
        } else {
            connection.service.0(request, active_request.handle())
        };
        ResponseFuture {
            response,
            active_request: Some(active_request),
            head: Some(head).filter(|head| head.bytes() > 0),
            connection,
            is_http1,
            is_head,
        }
    }
}

/// The response to a request.
pub(super) struct ResponseFuture {
    response: Answer,
    active_request: Option<ActiveRequest>,
    /// The memory of a large head, which handlers keep until their response is sent.
    head: Option<Reservation>,
    connection: Arc<ConnectionParts>,
    is_http1: bool,
    is_head: bool,
}

impl Future for ResponseFuture {
    type Output = Result<Response<TrackedBody>, Infallible>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;
        let mut response = ready!(this.response.as_mut().poll(context))?;
        let connection = &this.connection;
        connection.hangup.set_awaiting(false);
        let Some(request) = this.active_request.take() else {
            return Poll::Pending;
        };
        // After a proof, the request for which the gateway has connected is yet to come.
        let is_drained =
            connection.drain.is_cancelled() && !response.headers().contains_key(NODE_PROOF);
        if this.is_http1 && (is_drained || request.is_evicted()) {
            let close = HeaderValue::from_static("close");
            response.headers_mut().insert(header::CONNECTION, close);
        }
        if let Some(head) = this.head.take() {
            response =
                response.map(|body| count_bytes(body, head, LogContext::current(), |_, _| {}));
        }
        // HTTP/2 puts each chunk into frames in memory, so `sendfile` cannot be used.
        let files = connection.files.as_ref().filter(|_| this.is_http1);
        let response = ResponseBody::of(response, files);
        Poll::Ready(Ok(if this.is_http1 && !this.is_head {
            request.watch_unless_small(response, context)
        } else {
            request.watch(response)
        }))
    }
}
