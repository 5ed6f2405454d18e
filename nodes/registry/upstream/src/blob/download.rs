//! The body of a download: time limit, bandwidth, and the bytes before the requested offset.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, Bytes};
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
    /// Bytes that were not asked for, and come first.
    pub(super) skipped: u64,
    /// Bytes that must follow after those. `None` if the registry did not say.
    pub(super) left: Option<u64>,
    pub(super) bandwidth: Option<Arc<Bandwidth>>,
}

impl ResponseDownload {
    /// The next bytes; `None` at the end of the blob.
    pub(super) async fn next(mut self) -> Result<Option<(Bytes, Self)>, PullError> {
        loop {
            let Some(mut bytes) = self.frame().await? else {
                return match self.left {
                    Some(left @ 1..) => Err(PullError::Unavailable(format!(
                        "the download ended {left} bytes early"
                    ))),
                    _ => Ok(None),
                };
            };
            if let Some(bandwidth) = &self.bandwidth {
                bandwidth.pass(bytes.len()).await;
            }
            let skipped = self.skipped.min(bytes.len() as u64);
            self.skipped -= skipped;
            bytes.advance(usize::try_from(skipped).unwrap_or(bytes.len()));
            if bytes.is_empty() {
                continue;
            }
            if let Some(left) = &mut self.left {
                *left = left
                    .checked_sub(bytes.len() as u64)
                    .ok_or_else(|| PullError::Invalid("more bytes than the blob has".to_owned()))?;
            }
            return Ok(Some((bytes, self)));
        }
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
