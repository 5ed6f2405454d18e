//! Writing an upload: one object if it is small, else equal parts of a large one.

pub(crate) mod part_tasks;
mod spill;
mod window;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::{Buf as _, Bytes, BytesMut};
use roadstead_storage_driver::{StagedUpload, StoreError, UploadWriter};
use roadstead_util::{BUFFERS, Reservation, UNRESERVED};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep};

use crate::{Failure, LargeUpload, ObjectInfo, ObjectService, Part, remove};
use part_tasks::PartTasks;
use spill::SpilledBytes;
use window::PartWindow;

/// A buffer that grows beyond this gets the addresses for a whole part. They take memory only when they are written.
const GROWN: usize = 1 << 20;

/// A part that has been filling for this long is spilled if memory is short: its client is slow.
const SLOW_AFTER: Duration = Duration::from_secs(5);

/// Tries to get memory, and the pause between them. Among fast uploads, a part in flight ends sooner than a spill would.
const MEMORY_TRIES: u32 = 10;
const MEMORY_PAUSE: Duration = Duration::from_millis(20);

/// The memory of a part until it is sent: reserved as it arrived, and for joining it with spilled bytes.
type PartMemory = (Reservation, Option<OwnedSemaphorePermit>);

/// An upload in progress, with its last part in memory as far as the budget has room.
#[derive(Debug)]
pub(crate) struct ObjectStage {
    service: Arc<dyn ObjectService>,
    staging_key: String,
    key: String,
    part_size: usize,
    /// The current part: its beginning in the store, and the rest in memory since that time.
    spilled: SpilledBytes,
    tail: BytesMut,
    tail_since: Instant,
    memory: Reservation,
    length: u64,
    /// `None` while one part holds all.
    large: Option<LargeUpload>,
    parts: u32,
    tasks: PartTasks,
    window: PartWindow,
    /// The object may exist, and no caller knows it yet.
    is_written: bool,
}

impl ObjectStage {
    pub(crate) fn new(service: &Arc<dyn ObjectService>, hint: &str) -> Result<Self, StoreError> {
        let staging_key = format!("{hint}.{}", uuid::Uuid::new_v4().simple());
        let key = service.bucket().keys.staged(&staging_key);
        Ok(Self {
            service: Arc::clone(service),
            staging_key,
            key: key.ok_or(StoreError::Damaged)?,
            part_size: service.bucket().profile.part_size,
            spilled: SpilledBytes::new(service),
            tail: BytesMut::new(),
            tail_since: Instant::now(),
            memory: BUFFERS.for_content(),
            length: 0,
            large: None,
            parts: 0,
            tasks: PartTasks::default(),
            window: PartWindow::new(service.bucket()),
            is_written: false,
        })
    }

    /// Fills the current part. A full part is sent only when more bytes come, since the last part may be small.
    async fn append(&mut self, mut piece: Bytes) -> Result<(), Failure> {
        let size = self.part_size;
        while !piece.is_empty() {
            if self.part_length() >= size {
                self.send_tail(false).await?;
            }
            let free = size - self.part_length();
            let taken = free.min(piece.len());
            let has_room = self.reserve(self.tail.len() + taken).await?;
            if self.tail.is_empty() {
                self.tail_since = Instant::now();
            } else if self.tail.len() > GROWN {
                self.tail.reserve(free);
            }
            self.tail.extend_from_slice(&piece[..taken]);
            piece.advance(taken);
            self.length += taken as u64;
            if !has_room || (BUFFERS.is_short() && self.tail_since.elapsed() > SLOW_AFTER) {
                self.spill().await?;
            }
        }
        Ok(())
    }

    fn part_length(&self) -> usize {
        self.spilled.length() + self.tail.len()
    }

    /// Reserves memory for a tail of this length. Without room, it waits for the store at most, never for a client.
    async fn reserve(&mut self, length: usize) -> Result<bool, Failure> {
        if length <= UNRESERVED {
            return Ok(true);
        }
        for _ in 0..MEMORY_TRIES {
            if self.memory.resize(length) {
                return Ok(true);
            }
            match self.tasks.in_flight()? {
                0 => sleep(MEMORY_PAUSE).await,
                own_parts => self.tasks.wait_below(own_parts).await?,
            }
        }
        Ok(false)
    }

    /// Moves the tail to the store, unless it is short.
    async fn spill(&mut self) -> Result<(), Failure> {
        if self.tail.len() > UNRESERVED {
            let key = format!("{}-{}", self.key, self.length);
            let tail = std::mem::take(&mut self.tail).freeze();
            self.spilled.push(key, tail).await?;
            self.memory.release();
        }
        Ok(())
    }

    /// The bytes of the current part. The next one begins.
    async fn take_part(&mut self) -> Result<(Bytes, PartMemory), Failure> {
        let length = self.part_length() as u64;
        let spilled = std::mem::replace(&mut self.spilled, SpilledBytes::new(&self.service));
        let mut memory = std::mem::replace(&mut self.memory, BUFFERS.for_content());
        let tail = std::mem::take(&mut self.tail).freeze();
        if spilled.length() == 0 {
            return Ok((tail, (memory, None)));
        }
        let joining = self.service.bucket().reserve_memory(2 * length).await;
        let whole = spilled.join(&tail).await?;
        memory.release();
        Ok((whole, (memory, Some(joining))))
    }

    async fn send_tail(&mut self, is_last: bool) -> Result<(), Failure> {
        let service = Arc::clone(&self.service);
        let upload = match &mut self.large {
            Some(upload) => upload.clone(),
            none => none.insert(service.begin_large(&self.key).await?).clone(),
        };
        let (content, mut memory) = self.take_part().await?;
        let part = Part {
            index: self.parts,
            offset: self.length - content.len() as u64,
            content,
            is_last,
        };
        self.parts += 1;

        let slot = self
            .window
            .slot(&mut self.tasks, service.bucket(), &mut memory.0);
        let slot = slot.await?;
        let send = async move {
            let sent = service.send_part(&upload, part).await;
            drop(memory);
            slot.end();
            sent
        };
        self.tasks.spawn(usize::MAX, send).await
    }

    /// Makes the object. Returns its version, or `None` while the store still assembles it.
    async fn close(&mut self) -> Result<Option<String>, Failure> {
        self.is_written = true;
        if self.large.is_some() {
            self.send_tail(true).await?;
        }
        let parts = self.tasks.finish().await?;
        if let Some(upload) = self.large.take() {
            let service = Arc::clone(&self.service);
            return service.complete(upload, parts, self.length).await;
        }
        let (content, _memory) = self.take_part().await?;
        let put = self.service.put_part_sized(&self.key, content);
        let put = put.await;
        // A failing store gets no further request: if it has the object after all, the periodic purge removes it.
        self.is_written = put.is_ok();
        put.map(Some)
    }
}

#[async_trait]
impl UploadWriter for ObjectStage {
    async fn write(&mut self, pieces: Vec<Bytes>) -> Result<(), StoreError> {
        for piece in pieces {
            self.append(piece).await.map_err(Failure::writing)?;
        }
        Ok(())
    }

    fn expect_length(&mut self, length: u64) {
        let most_parts = self.service.bucket().profile.most_parts;
        let least = usize::try_from(length.div_ceil(most_parts.into())).unwrap_or(usize::MAX);
        self.part_size = self.part_size.max(least);
    }

    async fn release_memory(&mut self) -> Result<(), StoreError> {
        self.spill().await.map_err(Failure::writing)
    }

    async fn finish(mut self: Box<Self>) -> Result<StagedUpload, StoreError> {
        if let Some(version) = self.close().await.map_err(Failure::writing)? {
            let object = ObjectInfo {
                key: self.key.clone(),
                size: self.length,
                version,
                ..ObjectInfo::default()
            };
            let finished = &self.service.bucket().finished;
            finished.lock().put(self.key.clone(), object);
        }
        self.is_written = false;
        Ok(StagedUpload {
            staging_key: std::mem::take(&mut self.staging_key),
            length: self.length,
        })
    }
}

impl Drop for ObjectStage {
    /// Removes the parts of an abandoned upload, and an object whose completion the caller did not wait for.
    fn drop(&mut self) {
        let (large, is_written) = (self.large.take(), self.is_written);
        if (large.is_none() && !is_written) || tokio::runtime::Handle::try_current().is_err() {
            return;
        }
        let (service, key) = (Arc::clone(&self.service), std::mem::take(&mut self.key));
        let running = std::mem::take(&mut self.tasks);
        tokio::spawn(async move {
            // A part that arrives after the abort may stay.
            running.shutdown().await;
            let mut removed = Ok(());
            if let Some(upload) = large {
                removed = service.abort(&upload).await;
            }
            if is_written {
                service.bucket().locks.wait(&key).await;
                removed = removed.and(remove::object(&*service, &key, None).await.map(drop));
            }
            if let Err(failure) = removed {
                let error = failure.into_error();
                tracing::warn!(%error, "could not remove an abandoned upload; the periodic purge of uploads removes it");
            }
        });
    }
}
