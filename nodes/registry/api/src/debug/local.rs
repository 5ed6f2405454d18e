//! Tells the request of a program on this machine from that of a stranger.
//!
//! A connection from loopback is not enough: a proxy or a browser on this machine connects for others.

use axum::extract::Request;
use http::uri::Authority;
use http::{HeaderName, Version, header};
use roadstead_http_server::RequestHandle;
use roadstead_util::is_loopback_host;

/// The beginnings of the names of headers that proxies add. A client cannot remove them.
const PROXY_HEADERS: [&str; 9] = [
    "forwarded",
    "via",
    "x-forwarded-",
    "x-real-ip",
    "x-client-ip",
    "x-original-",
    "x-envoy-",
    "cf-connecting-",
    "true-client-ip",
];

/// The sender of a request that may only read.
#[derive(Debug, Clone, Copy, derive_more::Display)]
pub(super) enum Stranger {
    #[display(
        "other machines may only read the debug address; send this request to localhost on the registry's machine"
    )]
    OtherMachine,
    #[display(
        "the debug address takes no commands through a proxy; send this request directly to localhost, by HTTP/1.1"
    )]
    Proxy,
    #[display("the debug address takes no commands from browsers; use curl")]
    Browser,
}

pub(super) fn check(request: &Request) -> Result<(), Stranger> {
    if !is_from_loopback(request) {
        return Err(Stranger::OtherMachine);
    }

    // Any web page can make a browser post to a local address. The browser then adds at least one of these.
    let headers = request.headers();
    if headers.contains_key(header::ORIGIN) || headers.contains_key("sec-fetch-site") {
        return Err(Stranger::Browser);
    }

    // By default, nginx adds no header, but speaks HTTP/1.0. haproxy adds none either, but passes on the client's `Host`.
    let has_passed_proxy = headers.keys().any(is_proxy_header)
        || request.version() < Version::HTTP_11
        || !host_of(request).is_some_and(|host| is_loopback_host(host.host()));
    if has_passed_proxy {
        return Err(Stranger::Proxy);
    }
    Ok(())
}

/// The peer of a unix socket has no address.
fn is_from_loopback(request: &Request) -> bool {
    let Some(handle) = request.extensions().get::<RequestHandle>() else {
        return false;
    };
    let peer = handle.connection().address;
    peer.is_none_or(|peer| peer.ip().to_canonical().is_loopback())
}

fn is_proxy_header(name: &HeaderName) -> bool {
    PROXY_HEADERS
        .iter()
        .any(|beginning| name.as_str().starts_with(beginning))
}

/// HTTP/2 has the host in the URL.
fn host_of(request: &Request) -> Option<Authority> {
    match request.headers().get(header::HOST) {
        Some(host) => Authority::try_from(host.as_bytes()).ok(),
        None => request.uri().authority().cloned(),
    }
}
