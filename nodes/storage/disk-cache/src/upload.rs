//! Copies of pushes. A push only hands its bytes to a queue; if that is full, the copy is given up.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use roadstead_oci::Algorithm;
use roadstead_storage_driver::{StagedUpload, StoreError, UploadWriter};
use roadstead_util::{BUFFERS, Reservation, SMALL_BUFFER};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::cache::SharedCache;
use crate::part::Part;

/// KiB that may wait in memory for the disk.
pub(crate) const BACKLOG_KIB: usize = 32 * 1024;
/// Copies that wait for their next chunk, each with an open file.
const MOST_WAITING: usize = 128;
/// The next chunk has gone to another node, or the client has left.
const ABANDONED_AFTER: Duration = Duration::from_mins(2);

/// The memory of bytes that wait for the disk.
#[derive(Debug)]
pub(crate) struct Backlog {
    _share: OwnedSemaphorePermit,
    _memory: Reservation,
}

/// The bytes of an upload so far.
#[derive(Debug)]
pub(crate) struct CopiedUpload {
    pub(crate) length: u64,
    queue: mpsc::UnboundedSender<(Bytes, Backlog)>,
    writer: AbortOnDropHandle<Option<Part>>,
    last_chunk: Instant,
}

impl CopiedUpload {
    /// Waits until the queue is written.
    pub(crate) async fn into_part(self) -> Option<Part> {
        drop(self.queue);
        self.writer.await.ok()?
    }

    pub(crate) fn is_abandoned(&self) -> bool {
        self.last_chunk.elapsed() > ABANDONED_AFTER
    }
}

/// Copies one chunk of an upload into the cache. It never waits, and never fails.
#[derive(Debug, Default)]
pub struct UploadCopy(Option<ChunkCopy>);

#[derive(Debug)]
struct ChunkCopy {
    cache: Arc<SharedCache>,
    session: String,
    upload: CopiedUpload,
}

impl UploadCopy {
    /// Copies a chunk that has arrived whole.
    pub fn whole(mut self, pieces: &[Bytes]) {
        self.add(pieces);
        self.end();
    }

    /// Copies a chunk while it is written to the storage.
    pub fn beside(self, stage: Box<dyn UploadWriter>) -> Box<dyn UploadWriter> {
        if self.0.is_none() {
            return stage;
        }
        Box::new(CopyingWriter { stage, copy: self })
    }

    fn add(&mut self, pieces: &[Bytes]) {
        self.0 = self.0.take().and_then(|mut copy| {
            let length: usize = pieces.iter().map(Bytes::len).sum();
            copy.upload.length += length as u64;
            if copy.upload.length > copy.cache.volume.limits.largest {
                return None;
            }
            let backlog = copy.cache.backlog(length)?;
            // The push uses its buffers again.
            let bytes = Bytes::from(pieces.concat());
            copy.upload.queue.send((bytes, backlog)).ok()?;
            Some(copy)
        });
    }

    fn end(self) {
        if let Some(mut copy) = self.0 {
            copy.upload.last_chunk = Instant::now();
            let mut waiting = copy.cache.uploads.lock();
            if waiting.len() < MOST_WAITING {
                waiting.insert(copy.session, copy.upload);
            }
        }
    }
}

#[derive(Debug)]
struct CopyingWriter {
    stage: Box<dyn UploadWriter>,
    copy: UploadCopy,
}

#[async_trait]
impl UploadWriter for CopyingWriter {
    async fn write(&mut self, pieces: Vec<Bytes>) -> Result<(), StoreError> {
        self.copy.add(&pieces);
        self.stage.write(pieces).await
    }

    async fn release_memory(&mut self) -> Result<(), StoreError> {
        self.stage.release_memory().await
    }

    async fn finish(self: Box<Self>) -> Result<StagedUpload, StoreError> {
        let Self { stage, copy } = *self;
        let staged = stage.finish().await?;
        copy.end();
        Ok(staged)
    }
}

impl SharedCache {
    /// Reserves queue memory for so many bytes. `None` if the disk is behind, or transfers need the memory.
    pub(crate) fn backlog(&self, bytes: usize) -> Option<Backlog> {
        let share = kib_of(&self.backlog, bytes.max(SMALL_BUFFER))?;
        let mut memory = BUFFERS.for_content();
        (memory.resize_if_plenty(bytes) && !BUFFERS.is_short()).then_some(Backlog {
            _share: share,
            _memory: memory,
        })
    }

    /// Begins to copy a chunk, if this node has all earlier bytes of the upload.
    pub(crate) fn copy_chunk(
        self: &Arc<Self>,
        session: &str,
        offset: u64,
        algorithm: Algorithm,
    ) -> UploadCopy {
        let earlier = self.uploads.lock().remove(session);
        let upload = if offset == 0 && self.takes_blobs() {
            let (queue, queued) = mpsc::unbounded_channel();
            let writer = tokio::spawn(Arc::clone(self).write_upload(algorithm, queued));
            Some(CopiedUpload {
                length: 0,
                queue,
                writer: AbortOnDropHandle::new(writer),
                last_chunk: Instant::now(),
            })
        } else {
            earlier.filter(|earlier| earlier.length == offset)
        };
        UploadCopy(upload.map(|upload| ChunkCopy {
            cache: Arc::clone(self),
            session: session.to_owned(),
            upload,
        }))
    }

    async fn write_upload(
        self: Arc<Self>,
        algorithm: Algorithm,
        mut queued: mpsc::UnboundedReceiver<(Bytes, Backlog)>,
    ) -> Option<Part> {
        let volume = Arc::clone(&self.volume);
        let mut part = self
            .disk
            .write(move || Part::create(&volume, algorithm, 0))
            .await??;
        let mut share = kib_of(&self.uploading, 0)?;
        while let Some((bytes, backlog)) = queued.recv().await {
            share.merge(kib_of(&self.uploading, bytes.len())?);
            let append = move || {
                let _until_it_is_written = backlog;
                part.append(&[bytes])
            };
            part = self.disk.write(append).await??;
        }
        Some(part)
    }
}

fn kib_of(kib: &Arc<Semaphore>, bytes: usize) -> Option<OwnedSemaphorePermit> {
    let wanted = u32::try_from(bytes.div_ceil(1024)).ok()?;
    Arc::clone(kib).try_acquire_many_owned(wanted).ok()
}
