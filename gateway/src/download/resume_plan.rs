//! Resumes a download on another node.

use std::sync::Arc;

use axum::body::{Body, Bytes};
use bytes::Buf as _;
use http::header::{
    ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_RANGE, CONTENT_TYPE, ETAG, HeaderName, IF_MATCH,
    IF_MODIFIED_SINCE, IF_NONE_MATCH, IF_RANGE, IF_UNMODIFIED_SINCE, RANGE,
};
use http::{HeaderMap, HeaderValue, Response, StatusCode};

use super::DownloadError;
use crate::attempts::Attempts;
use crate::call::GatewayCall;
use crate::exchange::{UpstreamBody, is_unavailable};
use crate::replay;
use crate::upstream_node::UpstreamNode;

/// Conditions of the client, which `If-Range` replaces.
const CONDITIONS: [HeaderName; 4] = [
    IF_MATCH,
    IF_NONE_MATCH,
    IF_MODIFIED_SINCE,
    IF_UNMODIFIED_SINCE,
];

/// Resumed responses that may break before their first byte. If more do, the storage is failing, not the nodes.
const EMPTY_RESUMES: u32 = 2;

/// The rest of a response that can be resumed.
#[derive(Debug)]
pub(crate) struct ResumePlan {
    /// The next byte, and the end of the range.
    next: u64,
    end: u64,
    /// The size of the whole blob.
    total: u64,
    etag: HeaderValue,
    /// The content type of a response with several ranges. Its offsets count sent bytes, since all nodes send the same
    /// response to the same request.
    several: Option<HeaderValue>,
    /// Bytes that the client has, and that the next node sends again.
    known: u64,
    /// Attempts to resume without a byte of progress.
    attempts: u32,
}

/// The `Content-Range` of a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct ResponseRange {
    first: u64,
    last: u64,
    total: u64,
}

impl ResponseRange {
    fn of(headers: &HeaderMap) -> Option<Self> {
        let text = single(headers, &CONTENT_RANGE)?.to_str().ok()?;
        let (range, total) = text.strip_prefix("bytes ")?.split_once('/')?;
        let (first, last) = range.split_once('-')?;
        let part = Self {
            first: first.parse().ok()?,
            last: last.parse().ok()?,
            total: total.parse().ok()?,
        };
        (part.first <= part.last && part.last < part.total).then_some(part)
    }
}

/// A header that occurs exactly once.
fn single<'h>(headers: &'h HeaderMap, name: &HeaderName) -> Option<&'h HeaderValue> {
    let mut values = headers.get_all(name).iter();
    let value = values.next()?;
    values.next().is_none().then_some(value)
}

/// A strong entity tag: weak ones do not guarantee equal bytes.
fn strong_etag(headers: &HeaderMap) -> Option<&HeaderValue> {
    single(headers, &ETAG).filter(|etag| etag.as_bytes().starts_with(b"\""))
}

/// The content type of a response with several ranges, including its boundary.
fn several_ranges<B>(response: &Response<B>) -> Option<&HeaderValue> {
    let media_type = single(response.headers(), &CONTENT_TYPE)?;
    let is_multipart = media_type.as_bytes().starts_with(b"multipart/byteranges");
    (is_multipart && !response.headers().contains_key(CONTENT_RANGE)).then_some(media_type)
}

impl ResumePlan {
    /// `None` if the response cannot be resumed, because it is a redirect or does not identify its bytes.
    pub(crate) fn of<B>(response: &Response<B>, length: u64) -> Option<Self> {
        let headers = response.headers();
        let whole = || {
            Some(ResponseRange {
                first: 0,
                last: length.checked_sub(1)?,
                total: length,
            })
        };
        let several = several_ranges(response);
        let part = match response.status() {
            StatusCode::OK => whole()?,
            StatusCode::PARTIAL_CONTENT if several.is_some() => whole()?,
            StatusCode::PARTIAL_CONTENT => ResponseRange::of(headers)?,
            _ => return None,
        };
        let has_announced_length = part.last - part.first + 1 == length;
        if !has_announced_length || headers.contains_key(CONTENT_ENCODING) {
            return None;
        }
        Some(Self {
            next: part.first,
            end: part.last + 1,
            total: part.total,
            etag: strong_etag(headers)?.clone(),
            several: several.cloned(),
            known: 0,
            attempts: 0,
        })
    }

    /// Skips bytes that the client already has.
    pub(super) fn skip_known(&mut self, bytes: &mut Bytes) {
        let known = usize::try_from(self.known).unwrap_or(usize::MAX);
        let known = known.min(bytes.len());
        self.known -= known as u64;
        bytes.advance(known);
        self.advance(bytes.len());
    }

    /// Records bytes that were sent to the client.
    pub(crate) fn advance(&mut self, sent: usize) {
        if sent > 0 {
            self.next += sent as u64;
            self.attempts = 0;
        }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.next >= self.end
    }

    /// Requests the rest from other nodes until one responds.
    pub(crate) async fn resume(
        mut self,
        call: Arc<GatewayCall>,
        failed: Option<Arc<UpstreamNode>>,
    ) -> Result<(UpstreamBody, Self), DownloadError> {
        self.attempts += 1;
        let tries = call.gateway.options.settings.retries.tries;
        // A response with several ranges begins with bytes that are skipped.
        if self.attempts > tries || (self.attempts > EMPTY_RESUMES && self.several.is_none()) {
            return Err(DownloadError::NotResumed);
        }
        let mut nodes = Attempts::of(&call).after(failed);
        loop {
            let Ok(selected) = nodes.next().await else {
                return Err(DownloadError::NotResumed);
            };
            let name = selected.node().name().to_owned();
            let Ok(response) = nodes.exchange(selected, self.request(&call)).await else {
                continue;
            };
            if nodes.is_retryable(&response) {
                continue;
            }
            if is_unavailable(&response) {
                return Err(DownloadError::NotResumed);
            }
            if !self.is_continuation(&response) {
                tracing::error!(
                    node = name,
                    status = %response.status(),
                    "could not resume a download: the node has different content"
                );
                return Err(DownloadError::ContentDiffers);
            }
            if self.several.is_some() {
                self.known = self.next;
            }
            tracing::info!(node = name, from = self.next, "resumed a download");
            call.stats.resumed(self.end - self.next);
            return Ok((response.into_body(), self));
        }
    }

    fn request(&self, call: &GatewayCall) -> http::Request<Body> {
        let mut request = replay::request(call, Body::empty());
        let headers = request.headers_mut();
        for name in CONDITIONS.iter().chain(&[ACCEPT_ENCODING]) {
            headers.remove(name);
        }
        let range = format!("bytes={}-{}", self.next, self.end - 1);
        if self.several.is_none()
            && let Ok(range) = HeaderValue::from_str(&range)
        {
            headers.insert(RANGE, range);
        }
        headers.insert(IF_RANGE, self.etag.clone());
        request
    }

    fn is_continuation(&self, response: &Response<UpstreamBody>) -> bool {
        let expected = ResponseRange {
            first: self.next,
            last: self.end - 1,
            total: self.total,
        };
        let (is_expected, length) = if let Some(several) = &self.several {
            (several_ranges(response) == Some(several), self.end)
        } else {
            let part = ResponseRange::of(response.headers());
            (part == Some(expected), self.end - self.next)
        };
        is_expected
            && response.status() == StatusCode::PARTIAL_CONTENT
            && strong_etag(response.headers()) == Some(&self.etag)
            && http_body::Body::size_hint(response.body()).exact() == Some(length)
            && !response.headers().contains_key(CONTENT_ENCODING)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Option<ResponseRange> {
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_RANGE, text.parse().unwrap());
        ResponseRange::of(&headers)
    }

    #[test]
    fn only_valid_content_ranges_are_parsed() {
        let expected = ResponseRange {
            first: 2,
            last: 5,
            total: 9,
        };
        assert_eq!(parsed("bytes 2-5/9"), Some(expected));
        for wrong in [
            "bytes 5-2/9",
            "bytes 2-9/9",
            "bytes 2-5/*",
            "bytes */9",
            "2-5/9",
            "bytes=2-5/9",
        ] {
            assert_eq!(parsed(wrong), None, "{wrong}");
        }
        let mut twice = HeaderMap::new();
        for value in ["bytes 2-5/9", "bytes 2-6/9"] {
            twice.append(CONTENT_RANGE, value.parse().unwrap());
        }
        assert_eq!(ResponseRange::of(&twice), None);
    }

    #[test]
    fn weak_entity_tags_are_ignored() {
        let mut headers = HeaderMap::new();
        headers.insert(ETAG, "W/\"a\"".parse().unwrap());
        assert_eq!(strong_etag(&headers), None);
        headers.insert(ETAG, "\"a\"".parse().unwrap());
        assert!(strong_etag(&headers).is_some());
    }
}
