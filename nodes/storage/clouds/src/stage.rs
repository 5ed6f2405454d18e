//! Writing an upload: one object if it is small, else parts of a large one.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::{Buf as _, Bytes, BytesMut};
use roadstead_storage_driver::{StagedUpload, StoreError, UploadWriter};
use tokio::task::JoinSet;

use crate::failure::Failure;
use crate::remove;
use crate::service::{LargeUpload, Part, PutCondition};
use crate::store::Store;

/// A buffer that grows beyond this is reserved for a whole part.
const GROWN: usize = 1 << 20;

/// An upload in progress, with its last part in memory.
#[derive(Debug)]
pub(crate) struct CloudStage {
    store: Arc<Store>,
    place: String,
    key: String,
    tail: BytesMut,
    length: u64,
    /// `None` while one part holds all.
    large: Option<LargeUpload>,
    parts: u32,
    flying: JoinSet<Result<(), Failure>>,
    /// An object may exist at the place, and no caller knows it yet.
    written: bool,
}

impl CloudStage {
    pub(crate) fn new(store: &Arc<Store>, hint: &str) -> Result<Self, StoreError> {
        let place = format!("{hint}.{}", uuid::Uuid::new_v4().simple());
        let key = store.keys.place(&place).ok_or(StoreError::Damaged)?;
        Ok(Self {
            store: Arc::clone(store),
            place,
            key,
            tail: BytesMut::new(),
            length: 0,
            large: None,
            parts: 0,
            flying: JoinSet::new(),
            written: false,
        })
    }

    /// Fills the current part. A full part is sent only when more bytes come, since the last part may be small.
    async fn append(&mut self, mut piece: Bytes) -> Result<(), Failure> {
        let size = self.store.service.part_size();
        while !piece.is_empty() {
            if self.tail.len() >= size {
                self.send().await?;
            }
            let room = size - self.tail.len();
            if self.tail.len() > GROWN && self.tail.capacity() < size {
                self.tail.reserve(room);
            }
            let taken = room.min(piece.len());
            self.tail.extend_from_slice(&piece[..taken]);
            piece.advance(taken);
            self.length += taken as u64;
        }
        Ok(())
    }

    /// The part in memory.
    fn part(&mut self) -> Part {
        let content = std::mem::take(&mut self.tail).freeze();
        let number = self.parts;
        self.parts += 1;
        Part {
            number,
            offset: self.length - content.len() as u64,
            content,
        }
    }

    async fn send(&mut self) -> Result<(), Failure> {
        let upload = if let Some(upload) = &self.large {
            upload.clone()
        } else {
            let begun = self.store.service.begin_large(&self.key).await?;
            self.large.insert(begun).clone()
        };
        let part = self.part();
        let room = self.store.room(part.content.len()).await?;
        self.land(self.store.service.parallel_parts()).await?;
        let store = Arc::clone(&self.store);
        self.flying.spawn(async move {
            let sent = store.service.send_part(&upload, part).await;
            drop(room);
            sent
        });
        Ok(())
    }

    /// Waits until fewer parts than that are in flight.
    async fn land(&mut self, most: usize) -> Result<(), Failure> {
        while self.flying.len() >= most.max(1) {
            if let Some(sent) = self.flying.join_next().await {
                sent.map_err(|lost| Failure::odd("send a part", lost.to_string()))??;
            }
        }
        Ok(())
    }

    /// Makes the object, and returns its version.
    async fn close(&mut self) -> Result<String, Failure> {
        let _room = self.store.room(self.tail.len()).await?;
        self.land(1).await?;
        let last = self.part();
        self.written = true;
        let service = &self.store.service;
        if let Some(upload) = self.large.take() {
            return service.complete(&upload, last).await;
        }
        let put = service.put(&self.key, last.content, &PutCondition::None);
        put.await
    }
}

#[async_trait]
impl UploadWriter for CloudStage {
    async fn write(&mut self, pieces: Vec<Bytes>) -> Result<(), StoreError> {
        for piece in pieces {
            self.append(piece).await.map_err(Failure::writing)?;
        }
        Ok(())
    }

    async fn finish(mut self: Box<Self>) -> Result<StagedUpload, StoreError> {
        let version = self.close().await.map_err(Failure::writing)?;
        self.store.remember(&self.place, self.length, version);
        self.written = false;
        Ok(StagedUpload {
            place: std::mem::take(&mut self.place),
            length: self.length,
        })
    }
}

impl Drop for CloudStage {
    /// Removes the bytes of an abandoned upload. After a failure the periodic purge does, and the store itself removes parts.
    fn drop(&mut self) {
        let large = self.large.take();
        if (large.is_none() && !self.written) || tokio::runtime::Handle::try_current().is_err() {
            return;
        }
        let (store, key) = (Arc::clone(&self.store), std::mem::take(&mut self.key));
        let mut flying = std::mem::take(&mut self.flying);
        tokio::spawn(async move {
            flying.shutdown().await;
            let removed = match large {
                Some(upload) => store.service.abort(&upload).await,
                None => remove::object(&store, &key, None).await.map(drop),
            };
            if let Err(failure) = removed {
                let error = failure.other();
                tracing::warn!(%error, "could not remove an abandoned upload; the periodic purge of uploads removes it");
            }
        });
    }
}
