//! Uploads on a file system.

use std::sync::Arc;
use std::time::SystemTime;

use async_trait::async_trait;
use bytes::Bytes;

use super::FilesystemDriver;
use super::file::FileObject;
use super::stage::{FileStage, length_of};
use super::write_threads::WriteSize;
use crate::driver::{
    OpenFile, PublishAttempt, PublishOutcome, StagedUpload, UploadStore, UploadWriter,
};
use crate::{StoreError, StorePath};

fn new_staging_key(hint: &str) -> String {
    format!("{hint}.{}", uuid::Uuid::new_v4().simple())
}

#[async_trait]
impl UploadStore for FilesystemDriver {
    async fn stage(&self, hint: &str) -> Result<Box<dyn UploadWriter>, StoreError> {
        let staging_key = new_staging_key(hint);
        let tree = Arc::clone(&self.tree);
        self.write(WriteSize::Files(1), move |_| {
            Ok(Box::new(FileStage::create(tree, staging_key)?) as Box<dyn UploadWriter>)
        })
        .await
    }

    /// By one thread in one go: for something small, changing threads costs more than the work.
    async fn stage_whole(
        &self,
        hint: &str,
        pieces: Vec<Bytes>,
    ) -> Result<StagedUpload, StoreError> {
        let staging_key = new_staging_key(hint);
        let tree = Arc::clone(&self.tree);
        let size = WriteSize::Bytes(length_of(&pieces));
        self.write(size, move |_| FileStage::whole(tree, staging_key, &pieces))
            .await
    }

    async fn open_staged(&self, staging_key: &str) -> Result<OpenFile, StoreError> {
        let staging_key = staging_key.to_owned();
        self.on_disk(move |tree| FileObject::opened(tree.open_staged(&staging_key)?))
            .await
    }

    async fn publish(
        &self,
        segments: &[StagedUpload],
        target: &StorePath,
        attempt: PublishAttempt,
    ) -> Result<PublishOutcome, StoreError> {
        let (segments, target) = (segments.to_vec(), target.clone());
        let size = WriteSize::Bytes(segments.iter().map(|segment| segment.length).sum());
        self.write(size, move |tree| tree.publish(&segments, &target, attempt))
            .await
    }

    async fn discard(&self, staging_keys: &[String]) -> Result<(), StoreError> {
        let staging_keys = staging_keys.to_vec();
        self.write(WriteSize::Unknown, move |tree| {
            staging_keys
                .iter()
                .try_for_each(|staging_key| tree.discard(staging_key))
        })
        .await
    }

    async fn staged(
        &self,
        before: SystemTime,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<String>, StoreError> {
        let after = after.map(str::to_owned);
        self.on_disk(move |tree| tree.staged(before, after.as_deref(), limit))
            .await
    }

    async fn sweep(&self, before: SystemTime) -> Result<usize, StoreError> {
        self.write(WriteSize::Unknown, move |tree| tree.sweep(before))
            .await
    }
}
