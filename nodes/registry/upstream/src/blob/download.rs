//! The body of a download: time limit, bandwidth, and the bytes outside the requested range.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt as _;
use http_body_util::BodyDataStream;
use roadstead_http_client::Incoming;

use crate::PullError;
use crate::bandwidth::Bandwidth;

/// Without a byte for this time, the download ends, and can be resumed. Clients allow minutes.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// The rest of a download.
pub(super) struct ResponseDownload {
    pub(super) body: BodyDataStream<Incoming>,
    /// The offset of `body` in the blob.
    pub(super) at: u64,
    pub(super) wanted: Range<u64>,
    /// Of the whole blob. `None` if the registry did not say.
    pub(super) size: Option<u64>,
    pub(super) bandwidth: Option<Arc<Bandwidth>>,
}

impl ResponseDownload {
    /// The next bytes; `None` at the end of the range.
    pub(super) async fn next(mut self) -> Result<Option<(Bytes, Self)>, PullError> {
        let Range { start, end } = self.wanted;
        while self.at < end {
            let Some(bytes) = self.frame().await? else {
                return match self.size.map(|size| size.min(end).saturating_sub(self.at)) {
                    Some(left @ 1..) => Err(PullError::Unavailable(format!(
                        "the download ended {left} bytes early"
                    ))),
                    _ => Ok(None),
                };
            };
            if let Some(bandwidth) = &self.bandwidth {
                bandwidth.pass(bytes.len()).await;
            }
            let from = self.at;
            self.at = from.saturating_add(bytes.len() as u64);
            if self.size.is_some_and(|size| self.at > size) {
                return Err(PullError::Invalid("more bytes than the blob has".into()));
            }
            let index = |at: u64| usize::try_from(at.clamp(from, self.at) - from).unwrap_or(0);
            let within = index(start)..index(end);
            if !within.is_empty() {
                return Ok(Some((bytes.slice(within), self)));
            }
        }
        Ok(None)
    }

    async fn frame(&mut self) -> Result<Option<Bytes>, PullError> {
        let reason = match tokio::time::timeout(IDLE_TIMEOUT, self.body.try_next()).await {
            Ok(Ok(bytes)) => return Ok(bytes),
            Ok(Err(error)) => format!("the download broke off: {error}"),
            Err(_elapsed) => format!("no byte of the download within {IDLE_TIMEOUT:?}"),
        };
        Err(PullError::Unavailable(reason))
    }
}
