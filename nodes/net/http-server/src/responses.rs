//! Responses that the registry and the gateway have in common.

use std::cell::RefCell;
use std::fmt::Display;

use axum::body::Body;
use axum::response::IntoResponse as _;
use bytes::BytesMut;
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, header};

pub const API_VERSION: HeaderName = HeaderName::from_static("docker-distribution-api-version");
pub const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
/// In each response of a node whose storage fails.
pub const DEGRADED: HeaderName = HeaderName::from_static("roadstead-degraded");

/// In the answer to `/readyz?storage=true`: how long the storage has taken for a lookup.
pub const STORAGE_MILLIS: HeaderName = HeaderName::from_static("roadstead-storage-millis");
/// The status that nginx logs for a client that closed the connection.
pub const CLIENT_CLOSED: u16 = 499;

/// A response without a body.
pub fn empty(status: StatusCode) -> Response<Body> {
    status.into_response()
}

/// A response of the type `text/plain; charset=utf-8`.
pub fn plain(status: StatusCode, text: &'static str) -> Response<Body> {
    (status, text).into_response()
}

/// Sets a header, unless the value is invalid: no value of this registry has control characters.
pub fn set(response: &mut Response<Body>, name: HeaderName, value: impl AsRef<str>) {
    if let Ok(value) = HeaderValue::from_str(value.as_ref()) {
        response.headers_mut().insert(name, value);
    }
}

/// As [`set`], for the headers of each pull: their values share a buffer, which is freed with the last of them.
pub fn set_joined(response: &mut Response<Body>, name: HeaderName, parts: &[impl AsRef<[u8]>]) {
    /// Enough for twenty responses.
    const BYTES: usize = 4096;
    thread_local!(static VALUES: RefCell<BytesMut> = RefCell::new(BytesMut::with_capacity(BYTES)));
    let value = VALUES.with_borrow_mut(|buffer| {
        for part in parts {
            buffer.extend_from_slice(part.as_ref());
        }
        buffer.split().freeze()
    });
    if let Ok(value) = HeaderValue::from_maybe_shared(value) {
        response.headers_mut().insert(name, value);
    }
}

pub fn uncached(mut response: Response<Body>) -> Response<Body> {
    set(&mut response, header::CACHE_CONTROL, "no-cache");
    response
}

/// Whether a request asks for HTML.
pub fn is_browser(headers: &HeaderMap) -> bool {
    let accept = headers.get(header::ACCEPT);
    let accept = accept.and_then(|accept| accept.to_str().ok());
    accept.is_some_and(|accept| accept.contains("text/html"))
}

/// Leads a browser from `/` to the web UI below `prefix`, which ends in a slash. It is no redirect: some load balancers
/// ask for HTML too, and accept only 200.
pub fn to_web_ui(prefix: &str) -> Response<Body> {
    let path = format!("{prefix}ui/");
    let link = path.replace('"', "%22");
    let html = format!("<!doctype html><title>Roadstead</title><a href=\"{link}\">Web UI</a>\n");
    let mut response = uncached(axum::response::Html(html).into_response());
    set(&mut response, header::REFRESH, format!("0; url={path}"));
    response
}

/// A line of JSON about the present state.
pub fn document(status: StatusCode, json: impl Display) -> Response<Body> {
    let media_type = [(header::CONTENT_TYPE, "application/json")];
    uncached((status, media_type, Body::from(format!("{json}\n"))).into_response())
}

/// `/livez` always succeeds: a restart would not help a process that answers.
pub fn live() -> Response<Body> {
    document(StatusCode::OK, r#"{"status":"live"}"#)
}

/// `/readyz` while the storage fails. Balancers may match the first word.
pub fn degraded() -> Response<Body> {
    let text = "degraded: the storage fails; serving last-known content\n";
    uncached(plain(StatusCode::OK, text))
}

pub fn page_not_found() -> Response<Body> {
    plain(StatusCode::NOT_FOUND, "404 page not found\n")
}

pub fn exposition(metrics: String) -> Response<Body> {
    let media_type = roadstead_telemetry::metrics::CONTENT_TYPE;
    ([(header::CONTENT_TYPE, media_type)], metrics).into_response()
}

/// For the log: the client closed the connection before the response.
pub fn client_closed() -> Response<Body> {
    empty(StatusCode::from_u16(CLIENT_CLOSED).unwrap_or(StatusCode::BAD_REQUEST))
}

/// Closes the connection: a request without a clear host may hide a second one.
pub fn no_host() -> Response<Body> {
    let text = "400 Bad Request: one Host header is required\n";
    let mut response = plain(StatusCode::BAD_REQUEST, text);
    set(&mut response, header::CONNECTION, "close");
    response
}
