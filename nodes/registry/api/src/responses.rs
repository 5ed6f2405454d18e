//! Responses that need no service, and helpers for all responses.

use std::borrow::Cow;

use axum::body::{Body, Bytes, HttpBody as _};
use axum::response::IntoResponse as _;
use http::{HeaderName, HeaderValue, Method, Response, StatusCode, header};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
pub use roadstead_http_server::responses::page_not_found;
use roadstead_http_server::responses::set_joined;
pub(crate) use roadstead_http_server::responses::{client_closed, empty, no_host, set};
use roadstead_oci::Digest;
use roadstead_util::OutdatedProcess;
use serde::Serialize;

use crate::request::{ApiRequest, SPARE_HEADERS};

pub(crate) const CONTENT_DIGEST: HeaderName = HeaderName::from_static("docker-content-digest");

/// Characters that must be encoded in the path of a URL.
const PATH: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'#')
    .add(b'%')
    .add(b'<')
    .add(b'>')
    .add(b'?')
    .add(b'\\')
    .add(b'`')
    .add(b'{')
    .add(b'}');

/// A response with these headers and without a body.
pub(crate) fn with_headers<const N: usize>(
    status: StatusCode,
    headers: [(HeaderName, String); N],
) -> Response<Body> {
    let mut response = empty(status);
    for (name, value) in headers {
        set(&mut response, name, value);
    }
    response
}

/// 200 with a JSON document.
pub(crate) fn json(document: &impl Serialize) -> Response<Body> {
    let mut response = Response::new(Body::from(json_line(document)));
    set(&mut response, header::CONTENT_TYPE, "application/json");
    response
}

/// A JSON document with a newline at its end, as in the CNCF registry.
pub(crate) fn json_line(document: &impl Serialize) -> Vec<u8> {
    let mut bytes = serde_json::to_vec(document).unwrap_or_default();
    bytes.push(b'\n');
    bytes
}

/// Sets a header without copying its value.
pub(crate) fn set_shared(response: &mut Response<Body>, name: HeaderName, value: impl Into<Bytes>) {
    if let Ok(value) = HeaderValue::from_maybe_shared(value.into()) {
        response.headers_mut().insert(name, value);
    }
}

/// A response with content, and with room for its headers, which would otherwise be moved as they grow.
pub(crate) fn with_content(
    body: Body,
    media_type: Cow<'static, str>,
    length: u64,
) -> Response<Body> {
    let mut response = Response::new(body);
    *response.headers_mut() = SPARE_HEADERS.take();
    response.headers_mut().reserve(9);
    match media_type {
        Cow::Borrowed(known) => set_shared(&mut response, header::CONTENT_TYPE, known),
        Cow::Owned(other) => set_shared(&mut response, header::CONTENT_TYPE, other),
    }
    if response.size_hint().exact() != Some(length) {
        set_length(&mut response, length);
    }
    response
}

fn set_length(response: &mut Response<Body>, length: u64) {
    let mut digits = itoa::Buffer::new();
    set_joined(response, header::CONTENT_LENGTH, &[digits.format(length)]);
}

/// Sets the headers that identify content.
pub(crate) fn set_digest(response: &mut Response<Body>, digest: &Digest) {
    set_joined(response, header::ETAG, &["\"", digest.as_str(), "\""]);
    set_joined(response, CONTENT_DIGEST, &[digest.as_str()]);
}

/// `HEAD` gets the length without the body, a successful `CONNECT` neither (RFC 9110, sections 9.3.2 and 9.3.6). The HTTP
/// library writes the length of a body that it sends.
pub(crate) fn frame(method: &Method, response: &mut Response<Body>) {
    let is_tunnel = method == Method::CONNECT && response.status().is_success();
    if !is_tunnel
        && (method == Method::HEAD || response.is_end_stream())
        && !response.headers().contains_key(header::CONTENT_LENGTH)
        && let Some(length) = response.size_hint().exact()
    {
        set_length(response, length);
    }
    if is_tunnel || method == Method::HEAD {
        *response.body_mut() = Body::empty();
    }
}

/// Fails the health check of an outdated gateway, which logs the status.
pub(crate) fn outdated_gateway() -> Response<Body> {
    let refusal = OutdatedProcess("the gateway".to_owned());
    (StatusCode::UPGRADE_REQUIRED, format!("{refusal}\n")).into_response()
}

/// Redirects to another path on this host.
pub(crate) fn moved(request: &ApiRequest, path: &str) -> Response<Body> {
    let mut response = empty(StatusCode::MOVED_PERMANENTLY);
    let mut location = utf8_percent_encode(path, PATH).to_string();
    if let Some(query) = request.uri.query() {
        location.push('?');
        location.extend(utf8_percent_encode(query, CONTROLS));
    }
    set(&mut response, header::LOCATION, location);
    response
}

pub(crate) fn options(allowed: &[Method]) -> Response<Body> {
    let mut response = empty(StatusCode::OK);
    set(&mut response, header::ALLOW, method_list(allowed));
    response
}

pub(crate) fn method_list(methods: &[Method]) -> String {
    methods
        .iter()
        .map(Method::as_str)
        .collect::<Vec<_>>()
        .join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_has_no_header_of_an_earlier_request() {
        let secret = HeaderValue::from_static("Basic c2VjcmV0");
        crate::request::reuse_headers(http::HeaderMap::from_iter([(
            header::AUTHORIZATION,
            secret,
        )]));
        let response = with_content(Body::from("{}"), "application/json".into(), 2);
        let names: Vec<_> = response.headers().keys().collect();
        assert_eq!(names, [header::CONTENT_TYPE]);
    }
}
