//! Blobs, as streams.

mod download;

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use http::header::{ACCEPT_RANGES, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, RANGE};
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode};
use http_body_util::BodyExt as _;
use roadstead_http_client::Incoming;
use roadstead_oci::{Digest, Hasher, Name};

use crate::exchange::PullRequest;
use crate::manifest::{DIGEST, header};
use crate::origin::OtherHost;
use crate::probe::head_or_get;
use crate::{PullError, PullIdentity, UpstreamRegistry, within};
use download::ResponseDownload;

/// Time in which further requests may find the size of a download that has begun without one.
const SIZE_TIMEOUT: Duration = Duration::from_secs(20);

/// A download that has begun. Its bytes are not verified.
#[derive(derive_more::Debug)]
#[debug("BlobDownload({size:?})")]
pub struct BlobDownload {
    /// The size of the whole blob. `None` if the registry does not say.
    pub size: Option<u64>,
    /// Whether the registry has sent the range alone, or else offers ranges. If not, each costs all bytes before it.
    pub has_ranges: bool,
    /// The requested bytes. Ends with an error if bytes are missing, or if none arrive for some time.
    pub body: BoxStream<'static, Result<Bytes, PullError>>,
}

/// A blob of a repository, and the identity that asks for it.
#[derive(Clone, Copy)]
struct BlobRequest<'a> {
    registry: &'a UpstreamRegistry,
    identity: PullIdentity,
    repository: &'a Name,
    digest: &'a Digest,
}

impl UpstreamRegistry {
    /// Asks whether the repository has this blob, and returns its size. If no header proves both, the blob is downloaded.
    pub async fn find_blob(
        &self,
        identity: PullIdentity,
        repository: &Name,
        digest: &Digest,
    ) -> Result<u64, PullError> {
        let blob = BlobRequest {
            registry: self,
            identity,
            repository,
            digest,
        };
        match Box::pin(blob.announced_size()).await? {
            Some(size) => Ok(size),
            None => Box::pin(blob.measure()).await,
        }
    }

    /// Downloads a range of a blob, with the login. It is not empty, and `u64::MAX` stands for the blob's end.
    pub async fn blob(
        &self,
        repository: &Name,
        digest: &Digest,
        wanted: Range<u64>,
    ) -> Result<BlobDownload, PullError> {
        let blob = BlobRequest {
            registry: self,
            identity: PullIdentity::Configured,
            repository,
            digest,
        };
        let from = wanted.start;
        let range = match wanted.end {
            u64::MAX => (from > 0).then(|| format!("bytes={from}-")),
            end => Some(format!("bytes={from}-{}", end.saturating_sub(1))),
        };
        let (response, mut part) = blob.send(Method::GET, range.as_deref()).await?;
        if part.first > from {
            let reason = format!("bytes from {} on in place of {from}", part.first);
            return Err(OtherHost::of(response.extensions()).blame(PullError::Invalid(reason)));
        }
        if part.may_be_portal {
            part.size = Some(Box::pin(blob.measure()).await?);
        } else if part.size.is_none() {
            // Clients can follow a download only if its size is known.
            let size = Box::pin(within(SIZE_TIMEOUT, blob.announced_size())).await;
            part.size = size.ok().flatten();
        }
        Ok(blob.download(response, &part, wanted))
    }
}

impl BlobRequest<'_> {
    async fn send(
        self,
        method: Method,
        range: Option<&str>,
    ) -> Result<(Response<Incoming>, BlobPart), PullError> {
        let path = format!("blobs/{}", self.digest);
        let mut request = PullRequest::new(method, self.repository, path);
        let range = range.and_then(|range| HeaderValue::try_from(range).ok());
        request.headers.extend(range.map(|range| (RANGE, range)));
        let response = self.registry.exchange.send(self.identity, &request).await?;
        let part = BlobPart::of(&response, self.digest);
        let part = part.map_err(|error| OtherHost::of(response.extensions()).blame(error))?;
        Ok((response, part))
    }

    /// The size by the headers of a response.
    async fn size_by(self, method: Method, range: Option<&str>) -> Result<Option<u64>, PullError> {
        let (_, part) = self.send(method, range).await?;
        Ok(part.size.filter(|_| !part.may_be_portal))
    }

    /// `None` if the registry seems to have the blob, but no header has its size.
    async fn announced_size(self) -> Result<Option<u64>, PullError> {
        let head = async { Ok(self.size_by(Method::HEAD, None).await?.map(Some)) };
        let get = async {
            match self.size_by(Method::GET, Some("bytes=0-0")).await {
                // An empty blob has no first byte, and some servers refuse ranges.
                Ok(None)
                | Err(PullError::Refused(_) | PullError::Invalid(_) | PullError::OtherHost(_)) => {
                    self.size_by(Method::GET, None).await
                }
                size => size,
            }
        };
        head_or_get(head, get).await
    }

    /// Downloads the blob, verifies it, and returns its size.
    async fn measure(self) -> Result<u64, PullError> {
        let (response, part) = self.send(Method::GET, None).await?;
        let server = OtherHost::of(response.extensions());
        let mut body = self.download(response, &part, 0..u64::MAX).body;
        let (mut hasher, mut size) = (Hasher::new(self.digest.algorithm()), 0);
        while let Some(piece) = body.try_next().await? {
            hasher.update(&piece);
            size += piece.len() as u64;
        }
        if hasher.finish() == *self.digest {
            return Ok(size);
        }
        let reason = if part.may_be_portal {
            "an HTML page in place of a blob"
        } else {
            "other bytes in place of a blob"
        };
        Err(server.blame(PullError::Invalid(reason.to_owned())))
    }

    fn download(
        self,
        response: Response<Incoming>,
        part: &BlobPart,
        wanted: Range<u64>,
    ) -> BlobDownload {
        let server = OtherHost::of(response.extensions());
        let units = response.headers().get(ACCEPT_RANGES);
        let has_ranges = match wanted.start {
            0 => units.is_some_and(|units| units == "bytes"),
            from => part.first == from,
        };
        let download = ResponseDownload {
            body: response.into_body().into_data_stream(),
            at: part.first,
            wanted,
            size: part.size,
            bandwidth: self.registry.exchange.bandwidth.clone(),
        };
        let body = stream::try_unfold(download, ResponseDownload::next);
        BlobDownload {
            size: part.size,
            has_ranges: has_ranges && !part.may_be_portal,
            body: body.map_err(move |error| server.blame(error)).boxed(),
        }
    }
}

/// The part of a blob that a response has.
struct BlobPart {
    first: u64,
    size: Option<u64>,
    /// The response is HTML, as from the login page of a network, and does not name the digest.
    may_be_portal: bool,
}

impl BlobPart {
    fn of(response: &Response<Incoming>, digest: &Digest) -> Result<Self, PullError> {
        let headers = response.headers();
        let (first, size) = if response.status() == StatusCode::PARTIAL_CONTENT {
            content_range(headers)
                .ok_or_else(|| PullError::Invalid("a part without Content-Range".to_owned()))?
        } else {
            // The server ignores ranges, or was not asked for one.
            (0, header(headers, &CONTENT_LENGTH))
        };
        if size == Some(0) && *digest != Digest::of(digest.algorithm(), b"") {
            return Err(PullError::Invalid(
                "an empty response in place of a blob".to_owned(),
            ));
        }
        let kind = headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes);
        let is_html = kind.is_some_and(|kind| kind.starts_with(b"text/html"));
        Ok(Self {
            first,
            size,
            may_be_portal: is_html && header::<Digest>(headers, &DIGEST).as_ref() != Some(digest),
        })
    }
}

/// The first byte and the size by `bytes 5-9/10`, or `bytes 5-9/*`.
fn content_range(headers: &HeaderMap) -> Option<(u64, Option<u64>)> {
    let range = headers.get(CONTENT_RANGE)?.to_str().ok()?;
    let (range, size) = range.trim().strip_prefix("bytes ")?.split_once('/')?;
    let first = range.split_once('-')?.0.trim().parse().ok()?;
    Some((first, size.parse().ok()))
}
