//! Uploads in memory.

use std::ops::Bound;
use std::time::SystemTime;

use async_trait::async_trait;
use bytes::Bytes;

use super::{File, MemoryDriver, length};
use crate::driver::{
    OpenFile, PublishAttempt, PublishOutcome, StagedUpload, UploadStore, UploadWriter,
};
use crate::{StoreError, StorePath};

impl MemoryDriver {
    /// Refuses longer segments from now on, as a bucket refuses too many parts.
    pub fn limit_segments(&self, bytes: u64) {
        self.lock().largest_segment = Some(bytes);
    }
}

#[async_trait]
impl UploadStore for MemoryDriver {
    fn largest_segment(&self) -> u64 {
        self.lock().largest_segment.unwrap_or(u64::MAX)
    }

    async fn stage(&self, hint: &str) -> Result<Box<dyn UploadWriter>, StoreError> {
        let mut store = self.lock();
        store.stages += 1;
        let staging_key = format!("{hint}.{}", store.stages);
        Ok(Box::new(MemoryStage {
            staging_key,
            pieces: Vec::new(),
            store: self.clone(),
        }))
    }

    async fn open_staged(&self, staging_key: &str) -> Result<OpenFile, StoreError> {
        Ok(self
            .lock()
            .staged
            .get(staging_key)
            .cloned()
            .ok_or(StoreError::Damaged)?
            .opened())
    }

    async fn publish(
        &self,
        segments: &[StagedUpload],
        target: &StorePath,
        attempt: PublishAttempt,
    ) -> Result<PublishOutcome, StoreError> {
        let mut store = self.lock();
        let total: u64 = segments.iter().map(|staged| staged.length).sum();
        let before = store.files.get(target.as_str()).map(File::size);
        if before == Some(total) && attempt != PublishAttempt::Replace {
            return Ok(PublishOutcome::Existed);
        }
        let mut all = Vec::new();
        for segment in segments {
            let file = store
                .staged
                .get(&segment.staging_key)
                .ok_or(StoreError::Damaged)?;
            if file.size() != segment.length {
                return Err(StoreError::Damaged);
            }
            all.extend_from_slice(&file.pieces);
        }
        store
            .files
            .insert(target.as_str().to_owned(), File::new(all));
        Ok(before.map_or(PublishOutcome::New, |_| PublishOutcome::Replaced))
    }

    async fn discard(&self, staging_keys: &[String]) -> Result<(), StoreError> {
        let mut store = self.lock();
        for staging_key in staging_keys {
            store.staged.remove(staging_key);
        }
        Ok(())
    }

    async fn staged(
        &self,
        before: SystemTime,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<String>, StoreError> {
        let store = self.lock();
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let segments = store.staged.range::<str, _>((from, Bound::Unbounded));
        let old = segments.filter(|(_, file)| file.modified < before);
        Ok(old
            .take(limit)
            .map(|(staging_key, _)| staging_key.clone())
            .collect())
    }

    async fn sweep(&self, _before: SystemTime) -> Result<usize, StoreError> {
        Ok(0)
    }
}

#[derive(Debug)]
struct MemoryStage {
    staging_key: String,
    pieces: Vec<Bytes>,
    store: MemoryDriver,
}

#[async_trait]
impl UploadWriter for MemoryStage {
    async fn write(&mut self, pieces: Vec<Bytes>) -> Result<(), StoreError> {
        // Copied: a piece may be a small part of a large buffer that it would keep alive.
        self.pieces.extend(
            pieces
                .iter()
                .filter(|piece| !piece.is_empty())
                .map(|piece| Bytes::copy_from_slice(piece)),
        );
        Ok(())
    }

    async fn finish(self: Box<Self>) -> Result<StagedUpload, StoreError> {
        let length = length(&self.pieces);
        if length > self.store.largest_segment() {
            return Err(StoreError::other(
                "staging an upload".to_owned(),
                "too long",
            ));
        }

        self.store
            .lock()
            .staged
            .insert(self.staging_key.clone(), File::new(self.pieces));
        Ok(StagedUpload {
            staging_key: self.staging_key,
            length,
        })
    }
}
