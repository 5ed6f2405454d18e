//! The service of one connection: passes its requests on, and tracks their responses.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use http::{HeaderValue, Request, Response, Version, header};
use hyper::body::Incoming;
use roadstead_listen::Peer;
use roadstead_util::Reservation;
use tokio_util::sync::CancellationToken;

use super::active_requests::{ActiveRequest, ActiveRequests, TrackedBody};
use super::hangup::Hangup;
use super::header_limit::{HEADER_BYTES, HeaderLimit, header_bytes};
use super::http_service::{ServiceFuture, SharedService};
use super::read_ahead::ReadAhead;
use super::response_body::ResponseBody;
use crate::body::count_bytes;
use crate::sendfile::FileParts;
use crate::{ConnectionInfo, NODE_PROOF};

/// The service behind a connection, with the connection's details.
#[derive(Debug, Clone)]
pub(super) struct ConnectionService {
    pub(super) service: SharedService,
    pub(super) active_requests: ActiveRequests,
    pub(super) read_ahead: ReadAhead,
    pub(super) peer: Peer,
    pub(super) connection: ConnectionInfo,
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
        let (parts, incoming) = request.into_parts();
        let request = Request::from_parts(parts, ());
        let (body, head) = self.read_ahead.request(incoming, || header_bytes(&request));
        let mut request = request.map(|()| body);
        let active_request = self.active_requests.start();
        request.extensions_mut().insert(active_request.handle());
        request.extensions_mut().insert(self.connection);
        let is_http1 = request.version() <= Version::HTTP_11;
        request.extensions_mut().insert(self.hangup.closed.clone());
        // HTTP/2 reports a client that leaves.
        self.hangup.set_awaiting(is_http1);
        let is_refused = !is_http1 && header_bytes(&request) > HEADER_BYTES;
        let response: ServiceFuture = if is_refused {
            HeaderLimit::Headers.log(self.peer);
            Box::pin(std::future::ready(Ok(HeaderLimit::Headers.response())))
        } else {
            self.service.call(request)
        };
        ResponseFuture {
            response,
            active_request: Some(active_request),
            head: Some(head).filter(|head| head.bytes() > 0),
            // HTTP/2 puts each chunk into frames in memory, so `sendfile` cannot be used.
            files: self.files.clone().filter(|_| is_http1),
            hangup: self.hangup.clone(),
            drain: is_http1.then(|| self.drain.clone()),
        }
    }
}

/// The response to a request.
pub(super) struct ResponseFuture {
    response: ServiceFuture,
    active_request: Option<ActiveRequest>,
    /// The memory of a large head, which handlers keep until their response is sent.
    head: Option<Reservation>,
    files: Option<FileParts>,
    hangup: Hangup,
    drain: Option<CancellationToken>,
}

impl Future for ResponseFuture {
    type Output = Result<Response<TrackedBody>, Infallible>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;
        let mut response = ready!(this.response.as_mut().poll(context))?;
        this.hangup.set_awaiting(false);
        let Some(active_request) = this.active_request.take() else {
            return Poll::Pending;
        };
        let is_evicted = active_request.is_evicted();
        let drain = this.drain.as_ref();
        // After a proof, the request for which the gateway has connected is yet to come.
        let is_proof = || response.headers().contains_key(NODE_PROOF);
        if drain.is_some_and(|drain| is_evicted || (drain.is_cancelled() && !is_proof())) {
            let close = HeaderValue::from_static("close");
            response.headers_mut().insert(header::CONNECTION, close);
        }
        if let Some(head) = this.head.take() {
            response = response.map(|body| count_bytes(body, head, |_, _| {}));
        }
        let response = ResponseBody::of(response, this.files.as_ref());
        Poll::Ready(Ok(active_request.watch(response)))
    }
}
