//! Damaged content: requests do not find it, and uploads replace it.
//!
//! `roadstead_verify` finds and records it; its `DESIGN.md` has the decisions.

use std::sync::Arc;

use roadstead_cache::Cache;
use roadstead_config::Config;
use roadstead_images::{Missing, RegistryError};
use roadstead_oci::Digest;
use roadstead_sharing::SharedReads;
use roadstead_storage_driver::{
    Driver, PublishAttempt, PublishOutcome, StagedUpload, StoreError, layout,
};
use roadstead_verify::{ContentState, DamageRecords};

use crate::backend::Backend;

/// Creates the records of damage. Each change of them clears the whole cache, since any repository may have the blob.
pub(crate) fn records(
    store: &Arc<dyn Driver>,
    config: &Config,
    cache: &Cache,
    reads: &SharedReads,
) -> Arc<DamageRecords> {
    let (cache, reads) = (cache.clone(), reads.clone());
    let clear = move || {
        cache.clear();
        cache.clear_manifests();
        reads.forget_blobs();
    };
    Arc::new(DamageRecords::new(
        Arc::clone(store),
        !config.storage.read_only,
        clear,
    ))
}

impl Backend {
    /// Whether stored content of this size must not be confirmed to a client. `stated` is the size in a manifest.
    pub async fn is_damaged(
        &self,
        digest: &Digest,
        stored: u64,
        stated: Option<u64>,
    ) -> Result<bool, RegistryError> {
        Ok(self.health.damage.is_damaged(digest).await?
            || self
                .health
                .damage
                .has_wrong_size(digest, stored, stated)
                .await?)
    }

    /// Examines content after a read gave wrong bytes or another size. Fails unless it is damaged or missing.
    pub(crate) async fn confirm_damage(&self, digest: &Digest) -> Result<Missing, RegistryError> {
        match self.health.damage.examine(digest).await? {
            ContentState::Damaged => Ok(Missing::Damaged),
            ContentState::Missing => Ok(Missing::NoBytes),
            ContentState::Sound => Err(RegistryError::Busy(
                "the content changed in the storage during the request",
            )),
        }
    }

    /// Stores verified segments under their digest. An existing file is kept only if it is intact.
    pub(crate) async fn publish_verified(
        &self,
        digest: &Digest,
        staged: &[StagedUpload],
        attempt: PublishAttempt,
    ) -> Result<(), RegistryError> {
        self.health.damage.catch_up().await;
        let path = layout::blob_data(digest);
        let outcome = self.store.publish(staged, &path, attempt).await?;
        self.storage.refusals.write_succeeded();
        match outcome {
            PublishOutcome::New => self.health.damage.remove_record(digest).await,
            PublishOutcome::Replaced => {
                tracing::warn!(%digest, "an upload has replaced stored content of the wrong size");
                self.health.damage.remove_record(digest).await;
                // Caches may have the wrong size.
                self.caches.reads.forget_blobs();
                Box::pin(self.health.damage.announce()).await;
            }
            PublishOutcome::Identical if !self.health.damage.is_recorded(digest) => {}
            PublishOutcome::Identical | PublishOutcome::Existed => {
                Box::pin(self.replace_unless_sound(digest, staged)).await?;
            }
        }
        Ok(())
    }

    /// Replaces the stored file if it is damaged or unreadable. Another request may do the same at the same time and move
    /// the segments, so success is judged by the stored bytes.
    pub(crate) async fn replace_unless_sound(
        &self,
        digest: &Digest,
        staged: &[StagedUpload],
    ) -> Result<(), RegistryError> {
        let path = layout::blob_data(digest);
        if !matches!(
            self.health.damage.examine(digest).await,
            Ok(ContentState::Sound)
        ) {
            let replaced = self
                .store
                .publish(staged, &path, PublishAttempt::Replace)
                .await;
            if self.health.damage.examine(digest).await? != ContentState::Sound {
                replaced?;
                return Err(StoreError::Damaged.into());
            }
        }
        self.store.settle(&[path]).await?;
        Ok(())
    }
}
