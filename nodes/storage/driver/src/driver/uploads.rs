//! Uploads: staged outside of the layout, then published as a blob.

use std::fmt;
use std::fs::File;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use bytes::Bytes;

use super::files::OpenFile;
use crate::{StoreError, StorePath};

/// Takes the bytes of uploads.
#[async_trait]
pub trait UploadStore: Send + Sync + fmt::Debug {
    /// The most bytes that a stage takes, unless it [knows their number](UploadWriter::expect_length) in advance.
    fn largest_segment(&self) -> u64 {
        u64::MAX
    }

    /// A new segment for an upload's bytes, outside of the layout. `hint` becomes part of its staging key:
    /// letters, digits and dashes.
    async fn stage(&self, hint: &str) -> Result<Box<dyn UploadWriter>, StoreError>;

    /// Writes and finishes a stage in one call.
    async fn stage_whole(
        &self,
        hint: &str,
        pieces: Vec<Bytes>,
    ) -> Result<StagedUpload, StoreError> {
        let mut stage = self.stage(hint).await?;
        stage.write(pieces).await?;
        stage.finish().await
    }

    async fn open_staged(&self, staging_key: &str) -> Result<OpenFile, StoreError>;

    /// Makes the concatenation of `segments` the content of `target`, all or nothing, durable. Where `target` has that length
    /// already, it is made durable and the segments stay, unless the attempt is [`PublishAttempt::Replace`]: a replacement would
    /// fail the readers of a bucket. The segments may be gone afterwards, or not.
    async fn publish(
        &self,
        segments: &[StagedUpload],
        target: &StorePath,
        attempt: PublishAttempt,
    ) -> Result<PublishOutcome, StoreError>;

    /// Removes segments; unknown ones are ignored.
    async fn discard(&self, staging_keys: &[String]) -> Result<(), StoreError>;

    /// The staging keys of segments without a write since `before`, in byte order, after `after`, at most `limit`: the
    /// leftovers of crashes.
    async fn staged(
        &self,
        before: SystemTime,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<String>, StoreError>;

    /// The bytes of all segments, and of the parts of uploads that a bucket does not list as files.
    async fn staged_bytes(&self) -> Result<u64, StoreError> {
        // The store's clock may be ahead.
        let later = roadstead_util::system_clock()() + Duration::from_hours(24);
        let mut bytes = 0;
        for staging_key in self.staged(later, None, usize::MAX).await? {
            // An upload may have ended since.
            bytes += self.open_staged(&staging_key).await.map_or(0, |it| it.size);
        }
        Ok(bytes)
    }

    /// Aborts the unlisted parts of uploads that the CNCF registry began before this time.
    async fn abort_reference_uploads(&self, _before: SystemTime) -> Result<(), StoreError> {
        Ok(())
    }

    /// Removes leftovers of crashes from the driver's own temporary files, older than `before`, and returns their number.
    async fn sweep(&self, before: SystemTime) -> Result<usize, StoreError>;
}

/// Takes an upload's bytes. Dropping it before it is finished removes them.
#[async_trait]
pub trait UploadWriter: Send + fmt::Debug {
    /// Appends all pieces. After an error or a dropped future, the stage is unusable.
    async fn write(&mut self, pieces: Vec<Bytes>) -> Result<(), StoreError>;

    /// Announces the length of the segment, before the first write. A very long one then takes more memory.
    fn expect_length(&mut self, _length: u64) {}

    /// Frees the memory of bytes that were written and are not stored yet: the client has paused, and memory is short.
    async fn release_memory(&mut self) -> Result<(), StoreError> {
        Ok(())
    }

    /// Lets more bytes stay unsynced, since no client waits for [`finish`](Self::finish).
    fn defer_syncs(&mut self) {}

    /// The local file with the bytes that are written so far, if there is one. They are not durable yet.
    fn file(&self) -> Option<Arc<File>> {
        None
    }

    /// Makes the bytes durable and closes the segment: it is never written again.
    async fn finish(self: Box<Self>) -> Result<StagedUpload, StoreError>;
}

/// A finished segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StagedUpload {
    /// The staging key.
    pub staging_key: String,
    /// Bytes.
    pub length: u64,
}

/// Whether the same publication was requested before. A slow store continues an interrupted publication; its parts stay
/// until they are [swept](UploadStore::sweep).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PublishAttempt {
    First,
    /// An earlier request may have been lost.
    Again,
    /// The target is damaged: it is replaced in one step, whatever its length.
    Replace,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PublishOutcome {
    New,
    /// The target had other content.
    Replaced,
    /// The target has this length already. Only reading it tells whether its bytes are right.
    Existed,
    /// The target has this content already, by the checksums of the store or by a comparison.
    Identical,
}
