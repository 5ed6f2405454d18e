//! Writing an upload: one object if it is small, else equal parts of a large one.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::{Buf as _, Bytes, BytesMut};
use roadstead_storage_driver::{StagedUpload, StoreError, UploadWriter};
use tokio::task::JoinSet;

use crate::{Failure, LargeUpload, ObjectInfo, ObjectService, Part, SentPart, remove};

/// A buffer that grows beyond this is reserved for a whole part.
const GROWN: usize = 1 << 20;

/// The parts of one object, each sent by a task. Dropping this cancels them.
#[derive(Debug, Default)]
pub struct PartTasks {
    running: JoinSet<Result<SentPart, Failure>>,
    sent: Vec<SentPart>,
}

impl PartTasks {
    /// Begins to send a part as soon as fewer than `window` are in flight.
    pub async fn spawn(
        &mut self,
        window: usize,
        send: impl Future<Output = Result<SentPart, Failure>> + Send + 'static,
    ) -> Result<(), Failure> {
        self.wait_below(window).await?;
        self.running.spawn(send);
        Ok(())
    }

    /// Waits for all parts, and returns them in order.
    pub async fn finish(&mut self) -> Result<Vec<SentPart>, Failure> {
        self.wait_below(1).await?;
        self.sent.sort_by_key(|part| part.index);
        Ok(std::mem::take(&mut self.sent))
    }

    async fn wait_below(&mut self, window: usize) -> Result<(), Failure> {
        while self.running.len() >= window
            && let Some(sent) = self.running.join_next().await
        {
            let sent = sent.map_err(|lost| Failure::invalid("send a part", lost.to_string()));
            self.sent.push(sent??);
        }
        Ok(())
    }
}

/// An upload in progress, with its last part in memory.
#[derive(Debug)]
pub(crate) struct ObjectStage {
    service: Arc<dyn ObjectService>,
    staging_key: String,
    key: String,
    tail: BytesMut,
    length: u64,
    /// `None` while one part holds all.
    large: Option<LargeUpload>,
    parts: u32,
    tasks: PartTasks,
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
            tail: BytesMut::new(),
            length: 0,
            large: None,
            parts: 0,
            tasks: PartTasks::default(),
            is_written: false,
        })
    }

    /// Fills the current part. A full part is sent only when more bytes come, since the last part may be small.
    async fn append(&mut self, mut piece: Bytes) -> Result<(), Failure> {
        let size = self.service.bucket().profile.part_size;
        while !piece.is_empty() {
            if self.tail.len() >= size {
                self.send_tail(false).await?;
            }
            let free = size - self.tail.len();
            if self.tail.len() > GROWN && self.tail.capacity() < size {
                self.tail.reserve(free);
            }
            let taken = free.min(piece.len());
            self.tail.extend_from_slice(&piece[..taken]);
            piece.advance(taken);
            self.length += taken as u64;
        }
        Ok(())
    }

    async fn send_tail(&mut self, is_last: bool) -> Result<(), Failure> {
        let service = Arc::clone(&self.service);
        let upload = match &mut self.large {
            Some(upload) => upload.clone(),
            none => none.insert(service.begin_large(&self.key).await?).clone(),
        };
        let length = self.tail.len() as u64;
        let part = Part {
            index: self.parts,
            offset: self.length - length,
            content: std::mem::take(&mut self.tail).freeze(),
            is_last,
        };
        self.parts += 1;
        let memory = service.bucket().reserve_memory(length).await;
        let window = service.bucket().profile.parallel_parts;
        let send = async move {
            let sent = service.send_part(&upload, part).await;
            drop(memory);
            sent
        };
        self.tasks.spawn(window, send).await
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
        let content = std::mem::take(&mut self.tail).freeze();
        let _memory = self.service.bucket().reserve_memory(self.length).await;
        let put = self.service.put_part_sized(&self.key, content);
        put.await.map(Some)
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
        let mut running = std::mem::take(&mut self.tasks.running);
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
