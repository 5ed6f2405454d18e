//! Adding a blob: one task for all clients that want it, which follow its progress.

use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt as _;
use roadstead_oci::Digest;
use roadstead_storage_driver::{OpenFile, StoreError};
use tokio::sync::watch;

use crate::cache::SharedCache;
use crate::part::{HeldFile, Part};
use crate::upload::{Backlog, CopiedUpload};

/// Pieces of a download that are written in one call, if they have arrived.
const PIECES: usize = 8;

/// The reason why a blob was not added.
#[derive(Debug, Clone, thiserror::Error)]
pub enum FillError {
    /// The blob is too large, or pinned, open and unfinished files take the room.
    #[error("the disk cache has no room for the blob")]
    NoRoom,
    /// The cache is off, or its disk has failed, which is logged.
    #[error("the disk cache is not available")]
    Unavailable,
    #[error("the bytes do not match their digest")]
    Mismatch,
    #[error("{0}")]
    Store(Arc<StoreError>),
}

impl From<StoreError> for FillError {
    fn from(error: StoreError) -> Self {
        Self::Store(Arc::new(error))
    }
}

#[derive(Debug, Clone)]
pub(crate) enum Progress {
    Waiting,
    /// Never with the last byte: no client gets a whole blob that is not verified.
    Writing(HeldFile),
    Stored(HeldFile),
    Failed(FillError),
}

#[derive(Debug)]
pub(crate) enum Source {
    /// The bucket, at which the blob may be open already.
    Bucket(Option<OpenFile>),
    Memory(Bytes, Option<Backlog>),
    /// The copy of a push, or else the bucket.
    Upload(CopiedUpload),
}

/// A blob that is being added. Other clients can find and follow it until it is dropped.
struct Fill {
    cache: Arc<SharedCache>,
    digest: Digest,
    size: u64,
    progress: watch::Sender<Progress>,
}

/// A fill, as its followers find it.
#[derive(Debug)]
pub(crate) struct RunningFill {
    progress: watch::Sender<Progress>,
    /// The bytes that clients have read from the bucket, because they were far ahead.
    detours: u64,
}

impl SharedCache {
    /// Whether a client may read these bytes of a blob that is being added from the bucket.
    pub(crate) fn allow_detour(&self, digest: &Digest, size: u64, bytes: u64) -> bool {
        let mut fills = self.fills.lock();
        let fill = fills.get_mut(&(digest.clone(), size));
        let Some(fill) = fill.filter(|fill| fill.detours + bytes <= size) else {
            return false;
        };
        fill.detours += bytes;
        true
    }

    /// The progress of a blob that is being added.
    pub(crate) fn follow(&self, digest: &Digest, size: u64) -> Option<watch::Receiver<Progress>> {
        Some(
            self.fills
                .lock()
                .get(&(digest.clone(), size))?
                .progress
                .subscribe(),
        )
    }

    /// Begins to add a blob, unless that is under way. The download continues if its clients disconnect.
    pub(crate) fn fill(
        self: &Arc<Self>,
        digest: &Digest,
        size: u64,
        source: Source,
    ) -> watch::Receiver<Progress> {
        let (mut fills, key) = (self.fills.lock(), (digest.clone(), size));
        if let Some(running) = fills.get(&key) {
            return running.progress.subscribe();
        }
        let (progress, follower) = watch::channel(Progress::Waiting);
        let running = RunningFill {
            progress: progress.clone(),
            detours: 0,
        };
        fills.insert(key, running);
        drop(fills);
        let fill = Fill {
            cache: Arc::clone(self),
            digest: digest.clone(),
            size,
            progress,
        };
        tokio::spawn(async move {
            let end = fill.run(source).await;
            fill.progress
                .send_replace(end.map_or_else(Progress::Failed, Progress::Stored));
        });
        follower
    }
}

/// Waits for the end of a fill.
pub(crate) async fn end_of(mut progress: watch::Receiver<Progress>) -> Result<(), FillError> {
    let has_ended = |it: &Progress| matches!(it, Progress::Stored(_) | Progress::Failed(_));
    let end = progress.wait_for(has_ended).await.map(|end| end.clone());
    match end {
        Ok(Progress::Stored(_)) => Ok(()),
        Ok(Progress::Failed(error)) => Err(error),
        _ => Err(FillError::Unavailable),
    }
}

impl Fill {
    async fn run(&self, source: Source) -> Result<HeldFile, FillError> {
        // Another fill may have ended since the caller looked.
        if let Some(held) = self.cache.look_up(&self.digest).await {
            let is_wanted = held.length == self.size;
            return is_wanted.then_some(held).ok_or(FillError::Mismatch);
        }
        match source {
            Source::Bucket(opened) => self.download(opened).await,
            Source::Memory(bytes, _backlog) => {
                let part = self.append(self.create().await?, vec![bytes]).await?;
                self.finish(part).await
            }
            Source::Upload(copy) => {
                if let Some(part) = copy.into_part().await
                    && let Ok(held) = self.finish(part).await
                {
                    return Ok(held);
                }
                self.download(None).await
            }
        }
    }

    async fn download(&self, opened: Option<OpenFile>) -> Result<HeldFile, FillError> {
        // Only a follower keeps a download in the queue, which bounds the queue.
        let _turn = tokio::select! {
            biased;
            turn = self.cache.downloads.turn(self.size) => turn,
            () = self.progress.closed() => return Err(FillError::Unavailable),
        };
        let (origin, mut part) = (&self.cache.origin, self.create().await?);
        let opened = match opened {
            Some(opened) => opened,
            None => origin.open(&self.digest, self.size).await?,
        };
        if opened.size != self.size {
            return Err(FillError::Mismatch);
        }
        if self.size > 0 {
            let mut batches = opened.object.read(0..self.size).ready_chunks(PIECES);
            while let Some(batch) = batches.next().await {
                let pieces = batch.into_iter().collect::<Result<Vec<_>, _>>()?;
                part = self.append(part, pieces).await?;
                if part.held().length < self.size {
                    self.progress
                        .send_replace(Progress::Writing(part.held().clone()));
                }
            }
        }
        let finished = self.finish(part).await;
        if matches!(finished, Err(FillError::Mismatch)) {
            tracing::warn!(digest = %self.digest, "a blob in the bucket does not match its digest; it is not cached, and its pulls are cut off");
            self.progress
                .send_replace(Progress::Failed(FillError::Mismatch));
            origin.examine(&self.digest).await;
        }
        finished
    }

    async fn create(&self) -> Result<Part, FillError> {
        let volume = Arc::clone(&self.cache.volume);
        let (algorithm, size) = (self.digest.algorithm(), self.size);
        let create = move || Part::create(&volume, algorithm, size);
        self.write(create).await?.ok_or(FillError::NoRoom)
    }

    async fn append(&self, part: Part, pieces: Vec<Bytes>) -> Result<Part, FillError> {
        let append = move || part.append(&pieces);
        self.write(append).await?.ok_or(FillError::NoRoom)
    }

    async fn finish(&self, part: Part) -> Result<HeldFile, FillError> {
        let (digest, reads) = (self.digest.clone(), self.progress.receiver_count());
        let finish = move || part.finish(&digest, reads);
        self.write(finish).await?.ok_or(FillError::Mismatch)
    }

    async fn write<T: Send + 'static>(
        &self,
        call: impl FnOnce() -> std::io::Result<T> + Send + 'static,
    ) -> Result<T, FillError> {
        let written = self.cache.disk.write(call).await;
        written.ok_or(FillError::Unavailable)
    }
}

impl Drop for Fill {
    fn drop(&mut self) {
        self.cache
            .fills
            .lock()
            .remove(&(self.digest.clone(), self.size));
    }
}
