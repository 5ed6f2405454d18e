//! Writing an upload: one object if it is small, else equal parts of a multipart upload.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::{Buf as _, Bytes, BytesMut};
use roadstead_storage_driver::{StagedUpload, StoreError, UploadWriter};
use tokio::task::JoinError;

use crate::completion::PATIENCE;
use crate::failure::S3Failure;
use crate::multipart::Multipart;
use crate::remove;
use crate::store::Bucket;

/// Parts of one upload in flight, besides the part in memory: with the reference's part size, 30 MiB.
const WINDOW: usize = 2;
/// A buffer that grows beyond this is reserved for a whole part.
const GROWN: usize = 1 << 20;

/// An upload in progress, with its last part in memory.
#[derive(Debug)]
pub(crate) struct S3Stage {
    store: Arc<Bucket>,
    place: String,
    key: String,
    chunk: usize,
    tail: BytesMut,
    length: u64,
    multipart: Option<Multipart>,
    /// An object may exist at the place, and no caller knows it yet.
    written: bool,
}

impl S3Stage {
    pub(crate) fn new(store: &Arc<Bucket>, hint: &str) -> Result<Self, StoreError> {
        let place = format!("{hint}.{}", uuid::Uuid::new_v4().simple());
        let key = store.keys.place(&place).ok_or(StoreError::Damaged)?;
        Ok(Self {
            store: Arc::clone(store),
            place,
            key,
            chunk: usize::try_from(store.parts.chunk).unwrap_or(usize::MAX),
            tail: BytesMut::new(),
            length: 0,
            multipart: None,
            written: false,
        })
    }

    /// Fills the current part. A full part is sent only when more bytes come, since the last part may be small.
    async fn append(&mut self, mut piece: Bytes) -> Result<(), S3Failure> {
        self.length += piece.len() as u64;
        while !piece.is_empty() {
            if self.tail.len() >= self.chunk {
                self.send().await?;
            }
            let room = self.chunk - self.tail.len();
            if self.tail.len() > GROWN && self.tail.capacity() < self.chunk {
                self.tail.reserve(room);
            }
            let taken = room.min(piece.len());
            self.tail.extend_from_slice(&piece[..taken]);
            piece.advance(taken);
        }
        Ok(())
    }

    async fn send(&mut self) -> Result<(), S3Failure> {
        let multipart = match &mut self.multipart {
            Some(multipart) => multipart,
            none => none.insert(Multipart::create(&self.store, &self.key, WINDOW).await?),
        };
        let part = std::mem::take(&mut self.tail).freeze();
        let room = self.store.room(part.len() as u64).await?;
        multipart
            .begin(|upload, number| upload.send(number, part, room))
            .await
    }

    /// Returns the entity tag, or `None` while the store still assembles the object.
    async fn close(&mut self) -> Result<Option<Option<String>>, S3Failure> {
        if self.multipart.is_some() {
            self.send().await?;
        }
        self.written = true;
        if let Some(multipart) = self.multipart.take() {
            return self.complete(multipart).await;
        }
        let content = std::mem::take(&mut self.tail).freeze();
        let _room = self.store.room(content.len() as u64).await?;
        let client = self.store.clients.carrying(content.len());
        self.store.put(client, &self.key, content).await.map(Some)
    }

    async fn complete(
        &self,
        mut multipart: Multipart,
    ) -> Result<Option<Option<String>>, S3Failure> {
        multipart.landed().await?;
        let (turn, _) = self.store.object_locks.lock(&self.key).await;
        let (upload, length) = (multipart.upload(), self.length);
        let mut completing = tokio::spawn(async move {
            multipart.stays();
            let completed = multipart.complete(length).await;
            drop(turn);
            completed
        });
        let Ok(completed) = tokio::time::timeout(PATIENCE, &mut completing).await else {
            tracing::info!(
                place = self.place,
                "the store is slow to complete an upload; answering the client before it is done"
            );
            return Ok(None);
        };
        let lost = |error: JoinError| S3Failure::odd("complete", &self.key, error.to_string());
        let completed = completed.map_err(lost).flatten();
        if completed.is_err()
            && let Err(failure) = upload.abort().await
        {
            let error = failure.other();
            tracing::warn!(%error, "could not abort a multipart upload; the periodic purge of uploads removes it");
        }
        completed.map(Some)
    }
}

#[async_trait]
impl UploadWriter for S3Stage {
    async fn write(&mut self, pieces: Vec<Bytes>) -> Result<(), StoreError> {
        for piece in pieces {
            self.append(piece).await.map_err(S3Failure::writing)?;
        }
        Ok(())
    }

    async fn finish(mut self: Box<Self>) -> Result<StagedUpload, StoreError> {
        if let Some(etag) = self.close().await.map_err(S3Failure::writing)? {
            self.store.remember(&self.place, self.length, etag);
        }
        self.written = false;
        Ok(StagedUpload {
            place: std::mem::take(&mut self.place),
            length: self.length,
        })
    }
}

impl Drop for S3Stage {
    /// A multipart upload aborts itself. This removes an object whose completion the caller did not wait for; otherwise the
    /// periodic purge does.
    fn drop(&mut self) {
        if self.written
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let (store, key) = (Arc::clone(&self.store), std::mem::take(&mut self.key));
            runtime.spawn(async move {
                store.object_locks.wait(&key).await;
                if let Err(failure) = remove::objects(&store, vec![key]).await {
                    let error = failure.other();
                    tracing::warn!(%error, "could not remove an abandoned upload; the periodic purge of uploads removes it");
                }
            });
        }
    }
}
