//! The connections that the program opens for HTTP: to endpoints of webhooks, other registries, and the nodes behind a gateway.
//!
//! Each ends in the process that has opened it. There, a task reads whole requests, and sends them through the [`network`].

use std::io;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http::header::CONTENT_LENGTH;
use http::{Request, Response};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use roadstead_dialler::SimulatedConnecting;
use roadstead_seeded::chance;
use tokio::io::{DuplexStream, duplex};
use tokio::time::sleep;

use super::network::{self, Route};
use super::{Address, host, trace};

const SOCKET_BUFFER: usize = 64 << 10;

/// The receiver reads the first half of a body before its connection breaks.
const BREAKS_AFTER: Duration = Duration::from_millis(10);

pub(super) fn open(host: &str) -> SimulatedConnecting {
    let from = host::running();
    let to = Address::of_host(host);

    Box::pin(async move {
        let route = Route {
            from,
            to: to.ok_or(io::ErrorKind::HostUnreachable)?,
        };
        network::handshake(route).await?;

        let (near, far) = duplex(SOCKET_BUFFER);
        tokio::spawn(carry(route, far));
        Ok(near)
    })
}

async fn carry(route: Route, connection: DuplexStream) {
    let service = service_fn(move |request| exchange(route, request));
    let serving = http1::Builder::new()
        .auto_date_header(false)
        .serve_connection(TokioIo::new(connection), service);
    let _closed_or_broken = serving.await;
}

/// An error closes the connection.
async fn exchange(route: Route, request: Request<Incoming>) -> io::Result<Response<Body>> {
    let (head, body) = request.into_parts();
    let body = body.collect().await.map_err(io::Error::other)?.to_bytes();
    let is_for_blob = head.uri.path().contains("/blobs/sha256:");
    trace::mix((route, head.method.as_str(), head.uri.path()));

    let answer = network::request(route, Request::from_parts(head, body)).await?;
    let (mut head, body) = answer.into_parts();
    let mut body = body.to_bytes();
    if body.len() < 2 {
        return Ok(Response::from_parts(head, body.into()));
    }

    let (corrupting, percent_lost) =
        network::with_faults(|faults| (faults.corrupting, faults.percent_lost));
    if is_for_blob && head.status.is_success() && corrupting == Some(route.to) {
        body = body.iter().map(|byte| !byte).collect();
    }
    if chance::percent(percent_lost) {
        head.headers.insert(CONTENT_LENGTH, body.len().into());
        return Ok(Response::from_parts(head, first_half(&body)));
    }
    Ok(Response::from_parts(head, body.into()))
}

fn first_half(body: &Bytes) -> Body {
    let half = body.slice(..body.len() / 2);
    let reset = async {
        sleep(BREAKS_AFTER).await;
        Err(io::Error::from(io::ErrorKind::ConnectionReset))
    };
    Body::from_stream(stream::iter([Ok(half)]).chain(stream::once(reset)))
}
