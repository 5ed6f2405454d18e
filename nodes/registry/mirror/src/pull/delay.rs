//! `delay`: a cached tag keeps its image until the upstream registry has shown the same new one for that long. The stored
//! tag does not move meanwhile, so each cache, node and list agrees.

use roadstead_content::RegistryError;
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Algorithm, Digest, Reference, Tag};
use roadstead_storage_driver::StoreError;
use roadstead_upstream::PullError;

use super::MirroredRepository;
use super::manifests::PulledManifest;
use crate::image_name::ImageName;
use crate::waiting::WaitRecord;

impl MirroredRepository {
    /// Tags that attach signatures follow at once, as referrers do: they belong to an image that is named by its digest.
    pub(super) fn is_delayed(&self, tag: &Tag) -> bool {
        let subject = tag
            .as_str()
            .strip_prefix("sha256-")
            .and_then(|it| it.split('.').next());
        let attaches = subject.is_some_and(|it| Digest::from_parts(Algorithm::Sha256, it).is_ok());
        !self.mirror.settings.delay.is_zero() && !attaches
    }

    /// The manifest to serve for a tag that has `served` here, and `next` upstream. In doubt, the tag waits.
    pub(super) async fn after_delay(
        &self,
        tag: &Tag,
        served: &Digest,
        next: PulledManifest,
    ) -> Result<PulledManifest, PullError> {
        let reference = Reference::Digest(served.clone());
        let former = match self.content().manifests.find(&self.name, &reference).await {
            Ok(former) => PulledManifest::cached(&former),
            Err(RegistryError::ManifestUnknown { .. }) => return Ok(next),
            Err(error) => return Err(unreadable(&error)),
        };
        let is_over = self.record_wait(tag, served, &next.digest).await.unwrap_or_else(|error| {
            tracing::warn!(%error, name = %self.name, %tag, "could not read or record the wait of a moved tag: it keeps its former image");
            false
        });
        // Otherwise the tag would lose its good image, and the way back would wait again.
        let blocklist = &self.content().backend.blocked;
        let is_allowed = || blocklist.find_manifest(&next.digest, &next.bytes).is_none();
        Ok(if is_over && is_allowed() {
            next
        } else {
            former
        })
    }

    /// Begins the wait for this image, unless it has begun. Returns whether it is over.
    async fn record_wait(
        &self,
        tag: &Tag,
        served: &Digest,
        next: &Digest,
    ) -> Result<bool, StoreError> {
        let image = self.image(tag);
        let stored = WaitRecord::read(self.store(), &WaitRecord::path(&image)?).await?;
        let stored = stored.filter(|it| it.served == *served && it.next == *next);
        let (now, delay) = (Timestamp::from(self.now()), self.mirror.settings.delay);
        let since = stored.as_ref().map_or(now, |it| it.since);
        let record = WaitRecord {
            image,
            served: served.clone(),
            next: next.clone(),
            since,
            until: since.plus(delay),
        };
        if stored.as_ref() != Some(&record) && self.mirror.shared.downloads.can_store() {
            record.write(self.store()).await?;
            tracing::info!(name = %self.name, %tag, %served, %next, ?delay, "a tag has moved upstream: its former image is served until the delay is over, or until `roadstead mirror refresh`");
        }
        Ok(record.until <= now)
    }

    /// A tag that has moved back waits for the whole delay after its next move.
    pub(super) async fn forget_wait(&self, tag: &Tag) {
        let forgetting = async {
            let path = WaitRecord::path(&self.image(tag))?;
            let backend = &self.content().backend;
            if backend.is_read_only() || WaitRecord::read(self.store(), &path).await?.is_none() {
                return Ok(());
            }
            self.store().remove_if_exists(&path).await
        };
        if let Err(error) = forgetting.await {
            tracing::warn!(%error, name = %self.name, %tag, "could not end the wait of a tag: the next comparison tries again");
        }
    }

    fn image(&self, tag: &Tag) -> ImageName {
        ImageName {
            repository: self.name.clone(),
            reference: Some(Reference::Tag(tag.clone())),
        }
    }
}

/// A store that fails cannot show that a tag has not moved, so the upstream's image is not passed on.
pub(super) fn unreadable(error: &RegistryError) -> PullError {
    PullError::Unavailable(format!(
        "the mirror has a delay, and cannot read the tag's cached image: {error}"
    ))
}
