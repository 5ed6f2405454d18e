//! Parts from objects in the bucket: copied by the store, or read and uploaded where it refuses.
//!
//! Stores differ in the copies they support. Amazon copies ranges only of objects above 5 MB, Garage nothing of objects
//! below 3 KiB, Cloudflare R2 ignores conditions on the source, and others do not copy parts at all.

use std::ops::Range;
use std::sync::Arc;

use aws_sdk_s3::types::CompletedPart;

use crate::failure::S3Failure;
use crate::keys;
use crate::multipart::{UploadHandle, completed};
use crate::plan::LEAST_PART;
use crate::publish::CopySource;
use crate::read;
use crate::store::Bucket;

const COPY: &str = "UploadPartCopy";
/// Smaller parts are uploaded right away, without risking a refusal. Only the last part of an object is so small.
const SMALL: u64 = 64 << 10;

impl UploadHandle {
    /// Makes a range of a source a part, on condition that the source has not changed. Where the store copies without that
    /// condition, [`check`] has to follow.
    pub(crate) async fn take(
        self: Arc<Self>,
        number: i32,
        source: CopySource,
        range: Range<u64>,
    ) -> Result<CompletedPart, S3Failure> {
        if source.1.size <= LEAST_PART || range.end - range.start < SMALL {
            return self.carry(number, &source, range).await;
        }
        if !self.store.copies_blindly() {
            match self.copy(number, &source, &range, true).await {
                Err(failure) if failure.is_refused() => {}
                copied => return copied,
            }
        }
        match self.copy(number, &source, &range, false).await {
            Err(failure) if failure.is_refused() => self.carry(number, &source, range).await,
            copied => {
                if copied.is_ok() {
                    self.store.copy_blindly();
                }
                copied
            }
        }
    }

    async fn copy(
        &self,
        number: i32,
        (from, head): &CopySource,
        range: &Range<u64>,
        is_checked: bool,
    ) -> Result<CompletedPart, S3Failure> {
        let Self { store, key, id } = self;
        let part = store.clients.patient.upload_part_copy();
        let part = part.bucket(&store.name).key(key).upload_id(id);
        let part = part.copy_source(keys::source(&store.name, from));
        let etag = head.etag.clone().filter(|_| is_checked);
        let part = part.set_copy_source_if_match(etag);
        let part = part.copy_source_range(format!("bytes={}-{}", range.start, range.end - 1));
        let copied = part.part_number(number).send().await;
        let copied = copied.map_err(|error| S3Failure::of(COPY, from, &error))?;
        let etag = copied.copy_part_result.and_then(|result| result.e_tag);
        Ok(completed(number, etag))
    }

    /// Reads the range, and uploads it.
    async fn carry(
        self: Arc<Self>,
        number: i32,
        (from, head): &CopySource,
        range: Range<u64>,
    ) -> Result<CompletedPart, S3Failure> {
        let room = self.store.room(range.end - range.start).await?;
        let content = read::part(&self.store, from, head, range).await?;
        self.send(number, content, room).await
    }
}

/// Checks that the sources still have the entity tags they had before the copies. A place is written once, so equal tags
/// prove that the copies are right.
pub(crate) async fn check(store: &Bucket, sources: &[CopySource]) -> Result<(), S3Failure> {
    for (key, known) in sources {
        let head = store.head(key).await?;
        let is_same = known.etag.is_none() || head.etag == known.etag;
        if !is_same || head.size != known.size {
            return Err(S3Failure::changed(COPY, key));
        }
    }
    Ok(())
}
