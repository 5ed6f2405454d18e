//! Blobs, as streams.

mod download;

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use http::header::{CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, RANGE};
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode};
use roadstead_http_client::Incoming;
use roadstead_oci::{Digest, Name};

use crate::exchange::PullRequest;
use crate::{PullError, PullIdentity, UpstreamRegistry, within};
use download::ResponseDownload;

/// Clients wait for 30 s until a download begins.
const HEAD_TIMEOUT: Duration = Duration::from_secs(15);

/// A download that has begun. Its bytes are not verified.
pub struct BlobDownload {
    /// The size of the whole blob. `None` if the registry does not say.
    pub size: Option<u64>,
    /// The bytes from the requested offset on. Ends with an error if bytes are missing, or if none arrive for some time.
    pub body: BoxStream<'static, Result<Bytes, PullError>>,
}

impl fmt::Debug for BlobDownload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BlobDownload")
            .field("size", &self.size)
            .finish_non_exhaustive()
    }
}

impl UpstreamRegistry {
    /// Asks whether the repository has this blob, and returns its size.
    pub async fn find_blob(
        &self,
        identity: PullIdentity,
        repository: &Name,
        digest: &Digest,
    ) -> Result<u64, PullError> {
        let head = PullRequest::new(Method::HEAD, repository, format!("blobs/{digest}"));
        let asking = async {
            let response = match self.exchange.send(identity, &head).await {
                Ok(response) => response,
                // Some stores sign the URL of a redirect for GET alone.
                Err(PullError::Denied(_) | PullError::Invalid(_)) => {
                    let first = ranged(repository, digest, "bytes=0-0");
                    self.exchange.send(identity, &first).await?
                }
                Err(error) => return Err(error),
            };
            let size = BlobPart::of(&response, digest)?.size;
            size.ok_or_else(|| PullError::Invalid("a blob without a length".to_owned()))
        };
        within(HEAD_TIMEOUT, asking).await
    }

    /// Downloads a blob from this byte on.
    pub async fn blob(
        &self,
        identity: PullIdentity,
        repository: &Name,
        digest: &Digest,
        from: u64,
    ) -> Result<BlobDownload, PullError> {
        let request = match from {
            0 => PullRequest::new(Method::GET, repository, format!("blobs/{digest}")),
            _ => ranged(repository, digest, &format!("bytes={from}-")),
        };
        let response = within(HEAD_TIMEOUT, self.exchange.send(identity, &request)).await?;
        let BlobPart { first, size } = BlobPart::of(&response, digest)?;
        if first > from {
            let reason = format!("bytes from {first} on in place of {from}");
            return Err(PullError::Invalid(reason));
        }
        let download = ResponseDownload {
            body: response.into_body(),
            skipped: from - first,
            left: size.map(|size| size.saturating_sub(from)),
            bandwidth: self.exchange.bandwidth.clone(),
        };
        Ok(BlobDownload {
            size,
            body: stream::try_unfold(download, ResponseDownload::next).boxed(),
        })
    }
}

fn ranged(repository: &Name, digest: &Digest, range: &str) -> PullRequest {
    let mut request = PullRequest::new(Method::GET, repository, format!("blobs/{digest}"));
    if let Ok(range) = HeaderValue::try_from(range) {
        request.headers.insert(RANGE, range);
    }
    request
}

/// The part of a blob that a response has.
struct BlobPart {
    first: u64,
    size: Option<u64>,
}

impl BlobPart {
    fn of(response: &Response<Incoming>, digest: &Digest) -> Result<Self, PullError> {
        let headers = response.headers();
        let part = if response.status() == StatusCode::PARTIAL_CONTENT {
            content_range(headers)
                .ok_or_else(|| PullError::Invalid("a part without Content-Range".to_owned()))?
        } else {
            // The server ignores ranges, or was not asked for one.
            Self {
                first: 0,
                size: number(headers, &CONTENT_LENGTH),
            }
        };
        // Portals and misconfigured proxies answer 200 with a page, or with nothing.
        let kind = headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes);
        if kind.is_some_and(|kind| kind.starts_with(b"text/html")) {
            return Err(PullError::Invalid(
                "an HTML page in place of a blob".to_owned(),
            ));
        }
        if part.size == Some(0) && *digest != Digest::of(digest.algorithm(), b"") {
            return Err(PullError::Invalid(
                "an empty response in place of a blob".to_owned(),
            ));
        }
        Ok(part)
    }
}

/// `bytes 5-9/10`, or `bytes 5-9/*`.
fn content_range(headers: &HeaderMap) -> Option<BlobPart> {
    let range = headers.get(CONTENT_RANGE)?.to_str().ok()?;
    let (range, size) = range.trim().strip_prefix("bytes ")?.split_once('/')?;
    Some(BlobPart {
        first: range.split_once('-')?.0.trim().parse().ok()?,
        size: size.parse().ok(),
    })
}

fn number(headers: &HeaderMap, name: &http::HeaderName) -> Option<u64> {
    headers.get(name)?.to_str().ok()?.parse().ok()
}
