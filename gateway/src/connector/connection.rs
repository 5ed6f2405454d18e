//! An HTTP connection to a node. It carries one request at a time.

use std::pin::Pin;

use axum::body::Body;
use futures::future::Either;
use http::header::HOST;
use http::uri::{Authority, Scheme};
use http::{Request, Response, Uri};
use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http1, http2};
use tokio::time::Sleep;

#[derive(Debug)]
pub(crate) struct UpstreamConnection {
    pub(crate) sender: RequestSender,
    /// Watches the request that waits for its response.
    pub(crate) timer: Pin<Box<Sleep>>,
    /// Whether its socket has a small receive buffer.
    pub(super) is_narrow: bool,
}

#[derive(Debug)]
pub(crate) enum RequestSender {
    Http1(http1::SendRequest<Body>),
    Http2(http2::SendRequest<Body>, Scheme),
}

impl RequestSender {
    /// Sends a request and returns the response. If the node cannot have seen the request, the error contains it.
    #[expect(clippy::result_large_err, reason = "hyper's own error type")]
    pub(crate) fn send(
        &mut self,
        request: Request<Body>,
    ) -> impl Future<Output = Result<Response<Incoming>, TrySendError<Request<Body>>>> {
        match self {
            Self::Http1(sender) => Either::Left(sender.try_send_request(request)),
            Self::Http2(sender, scheme) => {
                Either::Right(sender.try_send_request(for_http2(request, scheme)))
            }
        }
    }
}

impl UpstreamConnection {
    /// Waits until the connection can take a request. False if it closes instead.
    pub(super) async fn ready(&mut self) -> bool {
        match &mut self.sender {
            RequestSender::Http1(sender) => sender.ready().await.is_ok(),
            RequestSender::Http2(sender, _) => sender.ready().await.is_ok(),
        }
    }

    /// Whether the connection can take a request now.
    pub(crate) fn is_ready(&self) -> bool {
        match &self.sender {
            RequestSender::Http1(sender) => sender.is_ready(),
            RequestSender::Http2(sender, _) => sender.is_ready(),
        }
    }

    /// Whether the connection is closed, or should be: a narrow one is kept only while new ones would be narrow, too.
    pub(crate) fn is_closed(&self) -> bool {
        if self.is_narrow && !super::socket::is_crowded() {
            return true;
        }
        match &self.sender {
            RequestSender::Http1(sender) => sender.is_closed(),
            RequestSender::Http2(sender, _) => sender.is_closed(),
        }
    }
}

/// Moves the host into the request target, as HTTP/2 requires. A repeated call changes nothing.
fn for_http2(mut request: Request<Body>, scheme: &Scheme) -> Request<Body> {
    let host = request.headers_mut().remove(HOST);
    let authority = host.and_then(|host| Authority::try_from(host.as_bytes()).ok());
    let mut parts = request.uri().clone().into_parts();
    parts.scheme.get_or_insert_with(|| scheme.clone());
    // For requests without a host.
    let default = || Authority::from_static("localhost");
    let authority = parts.authority.or(authority).unwrap_or_else(default);
    parts.authority = Some(authority);
    if let Ok(uri) = Uri::from_parts(parts) {
        *request.uri_mut() = uri;
    }
    request
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_moves_into_the_request_target() {
        let request = Request::get("/v2/?n=1").header(HOST, "registry:8443");
        let request = request.body(Body::empty()).unwrap();
        let mut request = for_http2(request, &Scheme::HTTPS);
        for _ in 0..2 {
            assert_eq!(request.uri(), "https://registry:8443/v2/?n=1");
            assert!(!request.headers().contains_key(HOST));
            request = for_http2(request, &Scheme::HTTPS);
        }
    }
}
