//! The limits of request headers, and the responses that name them.

use axum::body::Body;
use axum::response::IntoResponse as _;
use http::{HeaderValue, Request, Response, StatusCode, header};
use roadstead_listen::Peer;

/// The maximum size of a request's headers, with its first line.
pub(super) const HEADER_BYTES: usize = 256 * 1024;
/// The overhead that HTTP/2 counts for each header (RFC 9113, section 6.5.2).
const HEADER_OVERHEAD: usize = 32;
/// Limits of the HTTP library: header lines in HTTP/1, and bytes of a request target.
const HEADER_LINES: usize = 100;
const TARGET_BYTES: usize = 65_534;

/// The header of a response without a body, in lower case.
const NO_BODY: &[u8] = b"\r\ncontent-length: 0\r\n";

/// The limit that a request exceeds before it reaches the service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HeaderLimit {
    Headers,
    Target,
}

impl HeaderLimit {
    /// The limit behind a response that the HTTP/1 library sends by itself: a status without a body.
    pub(super) fn behind_response(response: &[u8]) -> Option<Self> {
        let status = response.strip_prefix(b"HTTP/1.1 4")?;
        let limit = match status.get(..2)? {
            b"31" => Self::Headers,
            b"14" => Self::Target,
            _other => return None,
        };
        let has_no_body = response
            .to_ascii_lowercase()
            .windows(NO_BODY.len())
            .any(|part| part == NO_BODY);
        has_no_body.then_some(limit)
    }

    fn status(self) -> StatusCode {
        match self {
            Self::Headers => StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
            Self::Target => StatusCode::URI_TOO_LONG,
        }
    }

    fn message(self) -> String {
        match self {
            Self::Headers => format!(
                "the request's headers are too large: {HEADER_BYTES} bytes are allowed, and over HTTP/1 {HEADER_LINES} lines"
            ),
            Self::Target => {
                format!(
                    "the request's path and query are too long: {TARGET_BYTES} bytes are allowed"
                )
            }
        }
    }

    pub(super) fn log(self, peer: Peer) {
        let (status, reason) = (self.status().as_u16(), self.message());
        tracing::warn!(%peer, status, "request refused: {reason}");
    }

    /// A registry error document, so that clients show the message.
    fn document(self) -> String {
        let message = self.message();
        format!(
            "{{\"errors\":[{{\"code\":\"UNSUPPORTED\",\"message\":\"{message}\",\"detail\":null}}]}}\n"
        )
    }

    pub(super) fn response(self) -> Response<Body> {
        let json = [(header::CONTENT_TYPE, "application/json")];
        (self.status(), json, self.document()).into_response()
    }

    /// The complete HTTP/1 response. It closes the connection: the end of the refused request is unknown.
    pub(super) fn http1_response(self) -> String {
        let (status, body) = (self.status(), self.document());
        format!(
            "HTTP/1.1 {} {}\r\nContent-Type: application/json\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
            status.as_u16(),
            status.canonical_reason().unwrap_or_default(),
            body.len(),
        )
    }
}

/// For HTTP/2: HTTP/1 headers are limited by the read buffer.
pub(super) fn header_bytes<B>(request: &Request<B>) -> usize {
    let target = request.uri().path_and_query();
    let target = target.map_or(0, |target| target.as_str().len());
    let length = |(name, value): (&header::HeaderName, &HeaderValue)| {
        name.as_str().len() + value.len() + HEADER_OVERHEAD
    };
    target + request.headers().iter().map(length).sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_refusals_of_the_http_library_are_replaced() {
        let limit_behind = |status: &str, length: usize| {
            let answer =
                format!("HTTP/1.1 {status}\r\nContent-Length: {length}\r\nDate: x\r\n\r\n");
            HeaderLimit::behind_response(answer.as_bytes())
        };
        assert_eq!(
            limit_behind("431 Request Header Fields Too Large", 0),
            Some(HeaderLimit::Headers)
        );
        assert_eq!(
            limit_behind("414 URI Too Long", 0),
            Some(HeaderLimit::Target)
        );
        assert_eq!(
            limit_behind("414 URI Too Long", 90),
            None,
            "a response of the service"
        );
        assert_eq!(limit_behind("404 Not Found", 0), None);
        for short in ["", "HTTP/1.1 4", "HTTP/1.1 431"] {
            assert_eq!(
                HeaderLimit::behind_response(short.as_bytes()),
                None,
                "{short}"
            );
        }
    }

    #[test]
    fn refusals_are_complete_responses_that_name_the_limit() {
        for (limit, named) in [
            (HeaderLimit::Headers, "262144"),
            (HeaderLimit::Target, "65534"),
        ] {
            let answer = limit.http1_response();
            let (head, body) = answer.split_once("\r\n\r\n").unwrap();
            assert!(
                head.contains(&format!("Content-Length: {}", body.len())),
                "{head}"
            );
            assert!(
                body.contains(named) && body.starts_with("{\"errors\":["),
                "{body}"
            );
        }
    }
}
