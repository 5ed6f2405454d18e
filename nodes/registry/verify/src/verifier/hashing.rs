//! Hashing every blob once, in the order of the digests, from where an interrupted check ended.

use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_oci::Digest;
use roadstead_repository::walk::side_by_side;
use roadstead_repository::{BlobDirectory, store_time};
use roadstead_storage_driver::{Driver, JsonRecord, StoreError};
use tokio::time::Instant;

use super::{ContentCheck, MASS_DAMAGE, StoreVerifier, VerifyError};
use crate::files::{self, HashProgress};
use crate::records::ContentState;

/// Blobs read at a time, of as many that are prepared together.
const CONCURRENT_READS: usize = 16;
const CHUNK: usize = 256;
/// Directories whose blobs are read together: in a small storage, each has only one or two.
const LISTED_TOGETHER: usize = 32;
/// The position is saved after a twentieth of the time so far, within these bounds: buckets may keep each version.
const SAVED_AFTER: (Duration, Duration) = (Duration::from_secs(1), Duration::from_hours(1));
/// An older position is not continued: it says too little about the blobs before it.
const POSITION_LIFETIME: Duration = Duration::from_hours(7 * 24);

/// A check of all content.
pub(super) struct HashPass<'a> {
    verifier: &'a StoreVerifier,
    /// The file with the position.
    file: JsonRecord<HashProgress>,
    progress: HashProgress,
    damaged: u64,
    began: Instant,
    saved: Instant,
}

impl<'a> HashPass<'a> {
    pub(super) async fn begin(
        verifier: &'a StoreVerifier,
        check: ContentCheck,
    ) -> Result<Self, StoreError> {
        let file = match check {
            ContentCheck::Scheduled => files::SCHEDULE_POSITION,
            ContentCheck::Continued | ContentCheck::Restarted => files::COMMAND_POSITION,
        };
        let (store, mut progress) = (&*verifier.store, HashProgress::default());
        if check != ContentCheck::Restarted
            && verifier.may_write
            && let Some(position) = file.load_lenient(store).await?
        {
            let saved = store.stat(&file.path).await?.modified;
            let now = store_time(store).await?;
            if saved.is_some_and(|saved| now < saved + POSITION_LIFETIME) {
                progress = position;
            }
        }
        let began = Instant::now();
        Ok(Self {
            verifier,
            file,
            progress,
            damaged: 0,
            began,
            saved: began,
        })
    }

    /// Calls `report` before the first blob, and after each.
    pub(super) async fn run(
        mut self,
        report: &(dyn Fn(&HashProgress) + Sync),
    ) -> Result<HashProgress, VerifyError> {
        report(&self.progress);
        if self.progress.unreadable > 0 {
            let count = self.progress.unreadable;
            self.verifier.unchecked(format!(
                "{count} blobs could not be read before the interruption"
            ))?;
        }
        let cancelled = &self.verifier.cancelled;
        let ended = cancelled.run_until_cancelled(self.hash_all(report)).await;
        let Some(ended) = ended else {
            self.save().await;
            return Err(VerifyError::Interrupted);
        };
        ended?;
        if self.verifier.may_write
            && let Err(error) = self.verifier.store.remove_if_exists(&self.file.path).await
        {
            tracing::warn!(%error, "could not remove the position of a finished verification");
        }
        Ok(self.progress)
    }

    async fn hash_all(
        &mut self,
        report: &(dyn Fn(&HashProgress) + Sync),
    ) -> Result<(), VerifyError> {
        let (verifier, after) = (self.verifier, self.progress.after.clone());
        let listed: &dyn Driver = &BlobDirectory::listed_together(&*verifier.store).await?;

        let mut directories = BlobDirectory::all(listed).await?;
        if let Some(after) = &after {
            directories.retain(|directory| !directory.precedes(after));
        }

        for together in directories.chunks(LISTED_TOGETHER) {
            let listings = together.iter().map(|directory| directory.blobs(listed));
            let mut blobs = side_by_side(listings).try_concat().await?;
            blobs.retain(|(digest, _)| Some(digest) > after.as_ref());
            for blobs in blobs.chunks(CHUNK) {
                let reads: Vec<_> = blobs
                    .iter()
                    .map(|(digest, _)| verifier.examine(digest))
                    .collect();
                let mut reads = stream::iter(reads).buffered(CONCURRENT_READS);
                for (digest, size) in blobs {
                    let Some(state) = reads.next().await else {
                        break;
                    };
                    self.count(digest, *size, state)?;
                    let (shortest, longest) = SAVED_AFTER;
                    if self.saved.elapsed() >= (self.began.elapsed() / 20).clamp(shortest, longest)
                    {
                        self.save().await;
                    }
                    report(&self.progress);
                }
            }
        }
        Ok(())
    }

    fn count(
        &mut self,
        digest: &Digest,
        size: u64,
        state: Result<ContentState, StoreError>,
    ) -> Result<(), VerifyError> {
        let progress = &mut self.progress;
        progress.after = Some(digest.clone());
        match state {
            // A collection has removed it.
            Ok(ContentState::Missing) => {}
            Ok(state) => {
                progress.blobs += 1;
                progress.bytes += size;
                self.damaged += u64::from(state == ContentState::Damaged);
            }
            Err(error) => {
                progress.unreadable += 1;
                self.verifier.unchecked(format!("blob {digest}: {error}"))?;
            }
        }
        if self.damaged >= MASS_DAMAGE as u64 && self.damaged * 2 > progress.blobs {
            return Err(VerifyError::MostlyDamaged);
        }
        Ok(())
    }

    async fn save(&mut self) {
        self.saved = Instant::now();
        if self.verifier.may_write
            && let Err(error) = self.file.save(&*self.verifier.store, &self.progress).await
        {
            tracing::warn!(%error, "could not save the position of the verification; after an interruption, it begins earlier");
        }
    }
}
