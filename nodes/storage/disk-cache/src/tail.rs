//! Reading a blob while it is being added. If the disk fails the reader, the rest comes from the bucket.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_oci::Digest;
use roadstead_storage_driver::{ByteStream, FileContent, OpenFile, StoreError};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::cache::SharedCache;
use crate::disk::TIMEOUT;
use crate::fill::{FillError, Progress};

/// A range that begins further ahead of the download is read from the bucket: a request takes no longer than these bytes.
const NEAR: u64 = 4 << 20;

/// The same applies only until such ranges of all clients add up to one copy of the blob. Further ones wait this long for the
/// download to reach them, which is less than the idle timeout of a proxy.
const WAITS_FOR: Duration = Duration::from_secs(20);

/// A blob that is being added.
#[derive(Debug, Clone)]
pub(crate) struct ArrivingBlob {
    cache: Arc<SharedCache>,
    digest: Digest,
    size: u64,
    /// `None` once the reader has turned to the bucket.
    progress: Option<watch::Receiver<Progress>>,
}

impl ArrivingBlob {
    pub(crate) fn open(
        cache: &Arc<SharedCache>,
        digest: &Digest,
        size: u64,
        progress: watch::Receiver<Progress>,
    ) -> OpenFile {
        let object = Box::new(Self {
            cache: Arc::clone(cache),
            digest: digest.clone(),
            size,
            progress: Some(progress),
        });
        OpenFile {
            size,
            modified: None,
            object,
        }
    }

    fn is_far_ahead(&self, offset: u64) -> bool {
        let written = |progress: &watch::Receiver<Progress>| match &*progress.borrow() {
            Progress::Writing(held) | Progress::Stored(held) => held.length,
            Progress::Waiting | Progress::Failed(_) => 0,
        };
        offset > self.progress.as_ref().map_or(0, written) + NEAR
    }

    fn error(&self, cause: impl fmt::Display) -> StoreError {
        StoreError::other(format!("reading {}", self.digest), cause.to_string())
    }
}

impl FileContent for ArrivingBlob {
    fn duplicate(&self) -> Option<Box<dyn FileContent>> {
        Some(Box::new(self.clone()))
    }

    fn read(mut self: Box<Self>, range: Range<u64>) -> ByteStream {
        let is_far_ahead = self.is_far_ahead(range.start);
        if is_far_ahead
            && self
                .cache
                .allow_detour(&self.digest, self.size, range.end - range.start)
        {
            self.progress = None;
        }
        let tail = Tail {
            blob: *self,
            range,
            pieces: None,
        };
        stream::try_unfold(tail, Tail::next).boxed()
    }
}

struct Tail {
    blob: ArrivingBlob,
    /// The bytes that the client still lacks.
    range: Range<u64>,
    pieces: Option<ByteStream>,
}

impl Tail {
    async fn next(mut self) -> Result<Option<(Bytes, Self)>, StoreError> {
        while !self.range.is_empty() {
            let mut pieces = match self.pieces.take() {
                Some(pieces) => pieces,
                None => self.more().await?,
            };
            let piece = if self.blob.progress.is_none() {
                let piece = pieces.try_next().await?;
                piece.ok_or_else(|| self.blob.error("ended early"))?
            } else {
                match timeout(TIMEOUT, pieces.try_next()).await {
                    Ok(Ok(Some(piece))) => piece,
                    Ok(Ok(None)) => continue,
                    _failed_or_hanging => {
                        self.blob.progress = None;
                        continue;
                    }
                }
            };
            self.range.start += piece.len() as u64;
            self.pieces = Some(pieces);
            return Ok(Some((piece, self)));
        }
        Ok(None)
    }

    /// The next bytes that the file has, or else all the rest from the bucket.
    async fn more(&mut self) -> Result<ByteStream, StoreError> {
        let Range { start, end } = self.range;
        let has_news = |progress: &Progress| match progress {
            Progress::Waiting => false,
            Progress::Writing(held) => held.length > start,
            Progress::Stored(_) | Progress::Failed(_) => true,
        };
        let patience = if self.blob.is_far_ahead(start) {
            WAITS_FOR
        } else {
            Duration::MAX
        };
        let news = match &mut self.blob.progress {
            Some(progress) => match timeout(patience, progress.wait_for(has_news)).await {
                Ok(Ok(news)) => Some(news.clone()),
                _late_or_ended => None,
            },
            None => None,
        };
        match news {
            Some(Progress::Writing(held) | Progress::Stored(held)) if held.length > start => {
                let end = end.min(held.length);
                return Ok(held.stream(start..end));
            }
            // A request of each follower would multiply the load on a bucket that fails.
            Some(Progress::Failed(error @ (FillError::Store(_) | FillError::Mismatch))) => {
                return Err(self.blob.error(error));
            }
            _ => self.blob.progress = None,
        }
        let blob = &self.blob;
        let opened = blob.cache.origin.open(&blob.digest, blob.size).await?;
        if opened.size != blob.size {
            return Err(self.blob.error("its size has changed"));
        }
        Ok(opened.object.read(start..end))
    }
}
