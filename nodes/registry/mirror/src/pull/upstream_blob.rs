//! A blob as it comes from the upstream registry. Broken connections are replaced, and the next one continues where the
//! last one ended.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use roadstead_oci::Digest;
use roadstead_upstream::PullError;
use roadstead_util::Backoff;
use tokio::time::sleep;

use super::downloads::{DownloadEvent, RemoteBlobs};

/// Attempts to continue without this much progress in between.
const ATTEMPTS: u32 = 6;
const PROGRESS: u64 = 1 << 20;

/// The pause before the first of these attempts. It doubles each time: the last one begins after 13 s.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::MAX);

/// The bytes of a blob from an offset on. They are not verified.
#[derive(derive_more::Debug)]
#[debug("UpstreamBlob({digest:?}, {received:?})")]
pub(super) struct UpstreamBlob {
    repository: RemoteBlobs,
    digest: Digest,
    /// The size of the whole blob, if the registry has reported it.
    pub(super) size: Option<u64>,
    /// `None` after a failure.
    body: Option<BoxStream<'static, Result<Bytes, PullError>>>,
    /// Offset behind the last received byte.
    received: u64,
    /// Pieces that no reader has taken yet.
    queue: VecDeque<Bytes>,
    /// Their bytes.
    pub(super) queued: usize,
    failures: u32,
    /// Offset of the last failure that counts.
    failed_at: u64,
}

impl UpstreamBlob {
    pub(super) async fn open(
        repository: &RemoteBlobs,
        digest: &Digest,
        from: u64,
    ) -> Result<Self, PullError> {
        let opened = repository.source.open(digest, from).await?;
        Ok(Self {
            repository: repository.clone(),
            digest: digest.clone(),
            size: opened.size,
            body: Some(opened.body),
            received: from,
            queue: VecDeque::new(),
            queued: 0,
            failures: 0,
            failed_at: from,
        })
    }

    /// The next bytes, a limited number of them; `None` at the end of the blob. Dropping the future loses nothing.
    pub(super) async fn next(&mut self, at_most: u64) -> Option<Result<Bytes, PullError>> {
        if self.queue.is_empty() {
            match self.receive().await {
                Ok(true) => {}
                Ok(false) => return None,
                Err(error) => return Some(Err(error)),
            }
        }
        let mut piece = self.queue.pop_front()?;
        let length = usize::try_from(at_most).unwrap_or(usize::MAX);
        if piece.len() > length {
            self.queue.push_front(piece.split_off(length));
        }
        self.queued -= piece.len();
        Some(Ok(piece))
    }

    /// Receives another piece. Returns whether there is one. Dropping the future loses nothing.
    pub(super) async fn receive(&mut self) -> Result<bool, PullError> {
        loop {
            if self.size == Some(self.received) {
                return Ok(false);
            }
            let Some(body) = &mut self.body else {
                self.continue_download().await?;
                continue;
            };
            let ended = match body.next().await {
                Some(Ok(piece)) if piece.is_empty() => continue,
                Some(Ok(piece)) => {
                    self.observe(DownloadEvent::Received(piece.len() as u64));
                    self.received += piece.len() as u64;
                    self.queued += piece.len();
                    self.queue.push_back(piece);
                    return Ok(true);
                }
                Some(Err(error)) => error,
                None if self.size.is_none() => return Ok(false),
                None => PullError::Unavailable("the response ended early".to_owned()),
            };
            self.body = None;
            self.count_failure(ended)?;
        }
    }

    /// Records that the content is wrong.
    pub(super) fn refuse(&self, error: &PullError) {
        self.observe(DownloadEvent::Wrong(error));
        self.observe(DownloadEvent::Ended(&Err(error.clone())));
    }

    fn observe(&self, event: DownloadEvent<'_>) {
        self.repository.source.observe(&self.digest, event);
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
        let opened = self.repository.source.open(&self.digest, self.received);
        match opened.await {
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
