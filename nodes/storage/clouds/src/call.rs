//! A request before it is authorized.

use std::io;

use bytes::Bytes;
use http::header::CONTENT_LENGTH;
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use object_store::client::HttpRequest;
use roadstead_objects::{CONTENT_TYPE, Failure, FailureCause, SignedRequest};

use crate::client::{RequestTimeout, encoded_md5};

const CONTENT_MD5: HeaderName = HeaderName::from_static("content-md5");

pub(crate) const OCTETS: HeaderValue = HeaderValue::from_static(CONTENT_TYPE);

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
    is_copy: bool,
}

impl Call {
    pub(crate) fn new(method: Method, url: String) -> Self {
        Self {
            method,
            url,
            headers: HeaderMap::new(),
            body: Bytes::new(),
            is_copy: false,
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

    /// The store copies data before it answers.
    pub(crate) fn copying(mut self) -> Self {
        self.is_copy = true;
        self
    }

    pub(crate) fn timeout(&self) -> RequestTimeout {
        if self.is_copy {
            return RequestTimeout::Copying;
        }
        RequestTimeout::Sending(self.body.len() as u64)
    }

    /// A body that the store refuses if it arrives damaged.
    pub(crate) async fn checked_body(self, body: Bytes) -> Self {
        let checksum = value(&encoded_md5(&body).await);
        self.header(CONTENT_MD5, checksum).body(body)
    }

    pub(crate) fn request(self, what: &str) -> Result<HttpRequest, Failure> {
        Ok(self.signed(what)?.map(Into::into))
    }

    /// For a URL that carries its own authorization.
    pub(crate) fn signed(self, what: &str) -> Result<SignedRequest, Failure> {
        let length = HeaderValue::from(self.body.len());
        let request = http::Request::builder().method(self.method).uri(self.url);
        let request = request.body(self.body);
        let mut request = request.map_err(|error| Failure::invalid(what, error.to_string()))?;
        request.headers_mut().extend(self.headers);
        // Azure's shared key signs the length, so it cannot be left to the connection.
        request.headers_mut().insert(CONTENT_LENGTH, length);
        Ok(request)
    }
}

/// The header that carries a token.
pub(crate) fn bearer(what: &str, token: &str) -> Result<HeaderValue, Failure> {
    let header = HeaderValue::try_from(format!("Bearer {token}"));
    let mut header = header
        .map_err(|_shows_the_token| Failure::invalid(what, "the token is not valid in a header"))?;
    header.set_sensitive(true);
    Ok(header)
}

/// The credentials could not be used, or no server gave any.
pub(crate) fn no_credentials(what: &str, error: &object_store::Error) -> Failure {
    let message = format!("no credentials: {error}");
    let failure = Failure::lost(what, io::ErrorKind::PermissionDenied, message);
    failure.with_cause(FailureCause::Credentials)
}
