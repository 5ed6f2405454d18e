//! Responses that the registry and the gateway have in common.

use axum::body::Body;
use axum::response::IntoResponse as _;
use http::{HeaderName, HeaderValue, Response, StatusCode, header};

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

/// For the log: the client closed the connection before the response.
pub fn client_closed() -> Response<Body> {
    empty(StatusCode::from_u16(499).unwrap_or(StatusCode::BAD_REQUEST))
}

/// Closes the connection: a request without a clear host may hide a second one.
pub fn no_host() -> Response<Body> {
    let text = "400 Bad Request: one Host header is required\n";
    let mut response = plain(StatusCode::BAD_REQUEST, text);
    set(&mut response, header::CONNECTION, "close");
    response
}
