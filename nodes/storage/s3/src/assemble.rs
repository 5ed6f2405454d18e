//! Publishing a large blob: a multipart upload whose parts the store copies.
//!
//! Copying takes long, and the node that does it may fail. The next request for the same blob continues the upload that has
//! most parts. Blobs are addressed by digest, so all uploads to one key have the same bytes; but nodes may be configured for
//! different part sizes. The request that begins an upload chooses its part size, and a request with another size does not
//! continue it: it recognizes one by a first part that is missing or has another length.
//!
//! Two requests can work on one upload: they send the same parts. If that changes a part's entity tag, or one of them ends
//! the upload, the other notices, and looks again. No request aborts an upload here, not even its own: another one may be
//! about to complete it, and some stores (Ceph, `SeaweedFS`) lose an object whose upload is aborted in that moment. The
//! periodic sweep removes the rest.

use std::collections::BTreeMap;
use std::sync::Arc;

use roadstead_storage_driver::PublishAttempt;

use crate::failure::S3Failure;
use crate::multipart::{Multipart, UploadHandle, completed};
use crate::part_copy;
use crate::plan::{PlannedPart, part_size, plan};
use crate::publish::{CopySource, joined};
use crate::store::Bucket;
use crate::unfinished::{self, UploadedPart};

/// The most attempts of one request.
const ROUNDS: u32 = 4;
/// How many uploads to one key are checked, latest first.
const LOOKED_AT: usize = 4;
/// A retry copies only this share of the parts at a time, or `FEW`: fewer copies are lost if it fails again.
const SHARE: usize = 8;
const FEW: usize = 4;

/// A blob to assemble from staged places.
pub(crate) struct BlobAssembly<'a> {
    store: &'a Arc<Bucket>,
    sources: &'a Arc<[CopySource]>,
    key: &'a str,
    parts: Vec<PlannedPart>,
    total: u64,
}

/// An unfinished upload with the same part size.
struct UnfinishedUpload {
    id: String,
    /// Entity tags.
    parts: BTreeMap<i32, String>,
}

impl<'a> BlobAssembly<'a> {
    pub(crate) fn of(store: &'a Arc<Bucket>, sources: &'a Arc<[CopySource]>, key: &'a str) -> Self {
        let lengths: Vec<u64> = sources.iter().map(|(_, head)| head.size).collect();
        let size = part_size(&lengths, store.parts.copy_chunk, store.parts.chunk);
        Self {
            store,
            sources,
            key,
            parts: plan(&lengths, size),
            total: lengths.iter().sum(),
        }
    }

    pub(crate) async fn attempt(self, attempt: PublishAttempt) -> Result<(), S3Failure> {
        let mut looks = attempt == PublishAttempt::Again;
        let mut failed = Vec::new();
        for round in 1.. {
            let begun = if looks {
                self.begun(&failed).await
            } else {
                None
            };
            let was_begun = begun.is_some();
            let mut multipart = self.multipart(begun, looks).await?;
            let failure = match self.fill(&mut multipart).await {
                Ok(()) => return Ok(()),
                Err(failure) => failure,
            };
            let lacks_sources = failure.is_absent() || failure.is_changed();
            // A damaged target has the right length, too.
            let may_be_there =
                attempt != PublishAttempt::Replace && (lacks_sources || failure.is_overtaken());
            if may_be_there && self.is_there().await {
                return Ok(());
            }
            // An upload that cannot be completed must not be continued forever.
            let may_be_its_fault = was_begun && failure.status().is_some() && !lacks_sources;
            if round == ROUNDS || !(failure.is_overtaken() || may_be_its_fault) {
                return Err(failure);
            }
            if was_begun {
                failed.push(multipart.id().to_owned());
            }
            looks = round + 1 < ROUNDS;
        }
        Ok(())
    }

    async fn is_there(&self) -> bool {
        let head = self.store.head(self.key).await;
        head.is_ok_and(|head| head.size == self.total)
    }

    async fn multipart(
        &self,
        begun: Option<UnfinishedUpload>,
        is_later: bool,
    ) -> Result<Multipart, S3Failure> {
        let widest = self.store.parts.copy_concurrency;
        let narrow = (self.parts.len() / SHARE).max(FEW).min(widest);
        let window = if is_later { narrow } else { widest };
        let mut multipart = match begun {
            None => Multipart::create(self.store, self.key, window).await?,
            Some(UnfinishedUpload { id, parts }) => {
                let (there, all) = (parts.len(), self.parts.len());
                tracing::info!(
                    parts = there,
                    of = all,
                    "continuing an interrupted publication of a blob"
                );
                let upload = UploadHandle {
                    store: Arc::clone(self.store),
                    key: self.key.to_owned(),
                    id,
                };
                let parts = parts.into_iter();
                let parts = parts.map(|(number, etag)| completed(number, Some(etag)));
                Multipart::of(upload, parts.collect(), window)
            }
        };
        multipart.stays();
        Ok(multipart)
    }

    /// Copies the missing parts, and completes the upload.
    async fn fill(&self, multipart: &mut Multipart) -> Result<(), S3Failure> {
        let longest = self.parts.first().map_or(0, length);
        for part in &self.parts {
            if multipart.skips() {
                continue;
            }
            if let [span] = part.as_slice() {
                let (source, range) = (self.sources[span.source].clone(), span.range.clone());
                multipart
                    .begin(|upload, number| upload.take(number, source, range))
                    .await?;
                continue;
            }
            let room = self.store.room(longest).await?;
            let (used, part) = (Arc::clone(self.sources), part.clone());
            multipart
                .begin(|upload, number| async move {
                    let content = joined(&upload.store, &used, part).await?;
                    upload.send(number, content, room).await
                })
                .await?;
        }
        multipart.landed().await?;
        // Another process may have copied parts without the condition, too.
        if self.store.copies_blindly() || !multipart.is_ours() {
            part_copy::check(self.store, self.sources).await?;
        }
        multipart.complete(self.total).await.map(drop)
    }

    /// The unfinished upload with most parts. `None` if uploads cannot be listed.
    async fn begun(&self, failed: &[String]) -> Option<UnfinishedUpload> {
        match self.find(failed).await {
            Ok(begun) => begun,
            Err(failure) => {
                let error = failure.other();
                tracing::warn!(%error, "could not list unfinished uploads; the publication of a blob begins again");
                None
            }
        }
    }

    async fn find(&self, failed: &[String]) -> Result<Option<UnfinishedUpload>, S3Failure> {
        let ids = unfinished::uploads_to(self.store, self.key)
            .await?
            .into_iter();
        let mut most: Option<UnfinishedUpload> = None;
        for id in ids.filter(|id| !failed.contains(id)).take(LOOKED_AT) {
            let parts = match unfinished::parts(self.store, self.key, &id).await {
                Ok(parts) => self.ours(parts),
                Err(failure) if failure.is_ended_upload() => continue,
                Err(failure) => return Err(failure),
            };
            let has_more = |parts: &BTreeMap<i32, String>| {
                most.as_ref()
                    .is_none_or(|most| most.parts.len() < parts.len())
            };
            if let Some(parts) = parts.filter(has_more) {
                most = Some(UnfinishedUpload { id, parts });
            }
        }
        Ok(most)
    }

    /// The parts of an upload, if it has the same part size.
    fn ours(&self, there: Vec<UploadedPart>) -> Option<BTreeMap<i32, String>> {
        let mut parts = BTreeMap::new();
        for UploadedPart { number, size, etag } in there {
            let at = usize::try_from(number - 1).ok()?;
            if self.parts.get(at).map(length) != Some(size) {
                return None;
            }
            if let Some(etag) = etag {
                parts.insert(number, etag);
            }
        }
        parts.contains_key(&1).then_some(parts)
    }
}

/// Bytes of a part.
fn length(part: &PlannedPart) -> u64 {
    part.iter()
        .map(|span| span.range.end - span.range.start)
        .sum()
}
