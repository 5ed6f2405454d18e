//! A blob as it comes from the upstream registry. Broken connections are replaced, and the next one continues where the
//! last one ended.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use roadstead_oci::Digest;
use roadstead_upstream::{BlobDownload, PullError};
use roadstead_util::Backoff;
use tokio::time::sleep;

use super::downloads::{DownloadEvent, RemoteBlobs};

/// Attempts to continue without this much progress in between.
const ATTEMPTS: u32 = 6;
const PROGRESS: u64 = 1 << 20;

/// The pause before the first of these attempts. It doubles each time: the last one begins after 13 s.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::MAX);

impl RemoteBlobs {
    /// As [`BlobSource::open`](super::BlobSource::open), with a body that continues after failures.
    pub(super) async fn download(
        &self,
        digest: &Digest,
        range: Range<u64>,
    ) -> Result<BlobDownload, PullError> {
        let opened = self.source.open(digest, range.clone()).await?;
        let blob = UpstreamBlob {
            repository: self.clone(),
            digest: digest.clone(),
            size: opened.size,
            body: Some(opened.body),
            received: range.start,
            end: range.end,
            failures: 0,
            failed_at: range.start,
        };
        let body = stream::try_unfold(blob, UpstreamBlob::next).boxed();
        Ok(BlobDownload { body, ..opened })
    }
}

struct UpstreamBlob {
    repository: RemoteBlobs,
    digest: Digest,
    /// The size of the whole blob, if the registry has reported it.
    size: Option<u64>,
    /// `None` after a failure.
    body: Option<BoxStream<'static, Result<Bytes, PullError>>>,
    /// Offsets behind the last received byte, and behind the range.
    received: u64,
    end: u64,
    failures: u32,
    /// Offset of the last failure that counts.
    failed_at: u64,
}

impl UpstreamBlob {
    async fn next(mut self) -> Result<Option<(Bytes, Self)>, PullError> {
        while self.received < self.end && self.size != Some(self.received) {
            let Some(body) = &mut self.body else {
                self.continue_download().await?;
                continue;
            };
            let ended = match body.next().await {
                Some(Ok(piece)) => {
                    let event = DownloadEvent::Received(piece.len() as u64);
                    self.repository.source.observe(&self.digest, event);
                    self.received += piece.len() as u64;
                    return Ok(Some((piece, self)));
                }
                Some(Err(error)) => error,
                None if self.size.is_none() => break,
                None => PullError::Unavailable("the response ended early".to_owned()),
            };
            self.body = None;
            self.count_failure(ended)?;
        }
        Ok(None)
    }

    /// Returns the error if it is the last one.
    fn count_failure(&mut self, error: PullError) -> Result<(), PullError> {
        if self.received >= self.failed_at.saturating_add(PROGRESS) {
            self.failures = 0;
            self.failed_at = self.received;
        }
        self.failures += 1;
        if self.failures > ATTEMPTS {
            return Err(error);
        }
        let (digest, offset) = (&self.digest, self.received);
        let kind = self.repository.downloads.kind;
        tracing::info!(%digest, offset, %error, "a download from the {kind} registry broke off, and is continued");
        Ok(())
    }

    async fn continue_download(&mut self) -> Result<(), PullError> {
        sleep(BACKOFF.delay(self.failures.saturating_sub(1))).await;
        let rest = self.received..self.end;
        match self.repository.source.open(&self.digest, rest).await {
            Ok(opened) => {
                let sizes = self.size.zip(opened.size);
                if sizes.is_some_and(|(before, now)| before != now) {
                    let changed = "the size of the blob has changed".to_owned();
                    return Err(PullError::Invalid(changed));
                }
                self.body = Some(opened.body);
                Ok(())
            }
            Err(error @ (PullError::NotFound | PullError::Denied(_))) => Err(error),
            Err(error) => self.count_failure(error),
        }
    }
}
