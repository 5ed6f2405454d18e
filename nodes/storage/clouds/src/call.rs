//! A request before it is authorized.

use bytes::Bytes;
use http::header::CONTENT_LENGTH;
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use object_store::client::HttpRequest;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::failure::Failure;

/// The content type of all objects, as in the reference.
pub(crate) const OCTETS: HeaderValue = HeaderValue::from_static("application/octet-stream");

/// Characters to escape: all except those that URLs leave alone.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

pub(crate) fn escaped(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// An object's key as the path of a URL.
pub(crate) fn escaped_path(key: &str) -> String {
    const IN_PATH: &AsciiSet = &ESCAPED.remove(b'/');
    utf8_percent_encode(key, IN_PATH).to_string()
}

/// A number, a range or an entity tag as a header's value.
pub(crate) fn value(text: &str) -> HeaderValue {
    HeaderValue::try_from(text).unwrap_or(HeaderValue::from_static(""))
}

#[derive(Clone, Debug)]
pub(crate) struct Call {
    method: Method,
    url: String,
    headers: HeaderMap,
    body: Bytes,
}

impl Call {
    pub(crate) fn new(method: Method, url: String) -> Self {
        Self {
            method,
            url,
            headers: HeaderMap::new(),
            body: Bytes::new(),
        }
    }

    pub(crate) fn header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.headers.insert(name, value);
        self
    }

    pub(crate) fn headers(mut self, headers: HeaderMap) -> Self {
        self.headers.extend(headers);
        self
    }

    pub(crate) fn body(mut self, body: Bytes) -> Self {
        self.body = body;
        self
    }

    pub(crate) fn request(self, what: &str) -> Result<HttpRequest, Failure> {
        let length = HeaderValue::from(self.body.len());
        let request = http::Request::builder().method(self.method).uri(self.url);
        let request = request.body(self.body.into());
        let mut request: HttpRequest =
            request.map_err(|error| Failure::odd(what, error.to_string()))?;
        request.headers_mut().extend(self.headers);
        // Both stores want it for empty bodies, too.
        request.headers_mut().insert(CONTENT_LENGTH, length);
        Ok(request)
    }
}

/// The header that carries a token.
pub(crate) fn bearer(what: &str, token: &str) -> Result<HeaderValue, Failure> {
    let header = HeaderValue::try_from(format!("Bearer {token}"));
    let mut header = header
        .map_err(|_shows_the_token| Failure::odd(what, "the token is not valid in a header"))?;
    header.set_sensitive(true);
    Ok(header)
}
