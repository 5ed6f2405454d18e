//! Publishing a large blob: a multipart upload whose parts the store copies.
//!
//! Copying takes long, and the node that does it may fail. The next request for the same blob continues the upload that has
//! most parts. Blobs are addressed by digest, so all uploads to one key have the same bytes; but nodes may be configured for
//! different part sizes. The request that begins an upload chooses its part size, and a request with another size does not
//! continue it: it recognizes one by a first part that is missing or has another length.
//!
//! Two requests can work on one upload: they send the same parts. If that changes a part's entity tag, or one of them ends
//! the upload, the other notices, and searches again. No request aborts an upload here, not even its own: another one may be
//! about to complete it, and some stores (Ceph, `SeaweedFS`) lose an object whose upload is aborted in that moment. The
//! periodic sweep removes the rest.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use roadstead_objects::{
    Failure, LargeUpload, ObjectInfo, ObjectService as _, PartTasks, SentPart,
};
use roadstead_storage_driver::PublishAttempt;

use crate::failure::is_ended_upload;
use crate::plan::{PlannedPart, part_size, plan};
use crate::publish::read_spans;
use crate::service::S3Service;
use crate::{multipart, part_copy, unfinished};

/// The most attempts of one request.
const ROUNDS: u32 = 4;
/// How many uploads to one key are checked, latest first.
const CANDIDATES: usize = 4;
/// A retry copies only this share of the parts at a time, or `FEW`: fewer copies are lost if it fails again.
const SHARE: usize = 8;
const FEW: usize = 4;

/// A blob to assemble from staged objects.
pub(crate) struct BlobAssembly<'a> {
    store: &'a Arc<S3Service>,
    sources: Arc<[ObjectInfo]>,
    key: &'a str,
    parts: Vec<PlannedPart>,
    total: u64,
}

/// An unfinished upload with the same part size.
struct UnfinishedUpload {
    upload: LargeUpload,
    parts: Vec<SentPart>,
}

impl<'a> BlobAssembly<'a> {
    pub(crate) fn of(store: &'a Arc<S3Service>, sources: &[ObjectInfo], key: &'a str) -> Self {
        let lengths: Vec<u64> = sources.iter().map(|source| source.size).collect();
        let size = part_size(&lengths, store.parts.copy_chunk, store.parts.chunk);
        Self {
            store,
            sources: sources.into(),
            key,
            parts: plan(&lengths, size),
            total: lengths.iter().sum(),
        }
    }

    pub(crate) async fn attempt(self, attempt: PublishAttempt) -> Result<(), Failure> {
        let mut is_retry = attempt == PublishAttempt::Again;
        let mut failed = Vec::new();
        for round in 1.. {
            let unfinished = if is_retry {
                self.find_unfinished(&failed).await
            } else {
                None
            };
            let is_continued = unfinished.is_some();
            let (upload, parts) = match unfinished {
                Some(UnfinishedUpload { upload, parts }) => (upload, parts),
                None => (self.store.begin_large(self.key).await?, Vec::new()),
            };
            let Err(failure) = self.fill(&upload, parts, is_retry).await else {
                return Ok(());
            };
            let lacks_sources = failure.is_gone();
            // Another request continued the same upload: it ended it, or sent a part again.
            let is_overtaken = is_ended_upload(&failure) || failure.code == "InvalidPart";
            // A damaged target has the right length, too.
            let may_exist = attempt != PublishAttempt::Replace && (lacks_sources || is_overtaken);
            if may_exist && self.exists().await {
                return Ok(());
            }
            // An upload that cannot be completed must not be continued forever.
            let may_be_broken = is_continued && failure.status.is_some() && !lacks_sources;
            if round == ROUNDS || !(is_overtaken || may_be_broken) {
                return Err(failure);
            }
            if is_continued {
                failed.push(upload.id);
            }
            is_retry = round + 1 < ROUNDS;
        }
        Ok(())
    }

    /// One attempt for a key that no other request knows, so a failed upload can be aborted.
    pub(crate) async fn attempt_alone(self) -> Result<(), Failure> {
        let upload = self.store.begin_large(self.key).await?;
        let filled = self.fill(&upload, Vec::new(), false).await;
        if filled.is_err() {
            let _the_first_error_counts = self.store.abort(&upload).await;
        }
        filled
    }

    async fn exists(&self) -> bool {
        let target = self.store.head(self.key).await;
        target.is_ok_and(|target| target.size == self.total)
    }

    /// Copies the parts that the upload lacks, and completes it.
    async fn fill(
        &self,
        upload: &LargeUpload,
        mut parts: Vec<SentPart>,
        is_retry: bool,
    ) -> Result<(), Failure> {
        let widest = self.store.parts.copy_concurrency;
        let narrow = (self.parts.len() / SHARE).max(FEW).min(widest);
        let window = if is_retry { narrow } else { widest };
        let longest = self.parts.first().map_or(0, length);
        let existing: BTreeSet<u32> = parts.iter().map(|part| part.index).collect();
        let mut tasks = PartTasks::default();
        for (index, spans) in (0..).zip(&self.parts) {
            if existing.contains(&index) {
                continue;
            }
            let (store, upload) = (Arc::clone(self.store), upload.clone());
            let (sources, spans) = (Arc::clone(&self.sources), spans.clone());
            if let [span] = spans.as_slice() {
                let (source, range) = (sources[span.source].clone(), span.range.clone());
                let copy =
                    async move { part_copy::take(&store, &upload, index, &source, range).await };
                tasks.spawn(window, Box::pin(copy)).await?;
                continue;
            }
            let memory = store.bucket.reserve_memory(longest).await;
            let join = async move {
                let content = read_spans(&store, &sources, spans).await?;
                let sent = multipart::send(&store, &upload, index, content).await;
                drop(memory);
                sent
            };
            tasks.spawn(window, Box::pin(join)).await?;
        }
        parts.extend(tasks.finish().await?);
        // Another process may have copied parts without the condition, too.
        if self.store.copies_unconditionally.load(Ordering::Relaxed) || !existing.is_empty() {
            part_copy::check(self.store, &self.sources).await?;
        }
        let completed = multipart::complete(self.store, upload, parts, self.total);
        completed.await.map(drop)
    }

    /// The unfinished upload with most parts. `None` if uploads cannot be listed.
    async fn find_unfinished(&self, failed: &[String]) -> Option<UnfinishedUpload> {
        let found = self.fullest(failed).await.unwrap_or_else(|failure| {
            let error = failure.into_error();
            tracing::warn!(%error, "could not list unfinished uploads; the publication of a blob begins again");
            None
        })?;
        tracing::info!(
            parts = found.parts.len(),
            of = self.parts.len(),
            "continuing an interrupted publication of a blob"
        );
        Some(found)
    }

    async fn fullest(&self, failed: &[String]) -> Result<Option<UnfinishedUpload>, Failure> {
        let mut uploads = unfinished::uploads_to(self.store, self.key).await?;
        uploads.retain(|upload| !failed.contains(&upload.id));
        let mut fullest: Option<UnfinishedUpload> = None;
        for upload in uploads.into_iter().take(CANDIDATES) {
            let parts = match unfinished::parts(self.store, &upload).await {
                Err(failure) if is_ended_upload(&failure) => continue,
                parts => self.usable(parts?),
            };
            let most = fullest.as_ref().map_or(0, |fullest| fullest.parts.len());
            if let Some(parts) = parts.filter(|parts| parts.len() > most) {
                fullest = Some(UnfinishedUpload { upload, parts });
            }
        }
        Ok(fullest)
    }

    /// The parts of an upload, if it has the same part size.
    fn usable(&self, listed: Vec<(SentPart, u64)>) -> Option<Vec<SentPart>> {
        let mut parts = BTreeMap::new();
        for (part, size) in listed {
            if self.parts.get(part.index as usize).map(length) != Some(size) {
                return None;
            }
            if part.tag.is_some() {
                parts.insert(part.index, part);
            }
        }
        parts
            .contains_key(&0)
            .then(|| parts.into_values().collect())
    }
}

/// Bytes of a part.
fn length(part: &PlannedPart) -> u64 {
    part.iter()
        .map(|span| span.range.end - span.range.start)
        .sum()
}
