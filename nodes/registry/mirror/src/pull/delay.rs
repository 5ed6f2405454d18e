//! `delay`: a cached tag gets the newest image that the mirror first saw under it at least that long ago. The stored tag does not
//! move meanwhile, so each cache, node and list agrees.

use std::sync::Arc;
use std::time::Duration;

use roadstead_commands::ImageName;
use roadstead_content::{Completeness, RegistryError};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Child, Digest, Manifest, Reference, Tag};
use roadstead_storage_driver::{StoreError, layout};
use roadstead_upstream::{PullError, PullIdentity};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::MirroredRepository;
use super::manifests::PulledManifest;
use crate::platform::images_of;
use crate::waiting::{Sighting, WaitRecord};

/// Long enough for the comparison that follows at once.
const INCOMPLETE_FOR: Duration = Duration::from_mins(1);

/// Entries of an index that are compared with the block list: more than an image has platforms.
const MOST_PLATFORMS: usize = 64;

/// Any client can ask for unknown digests, so their requests share one reading of the records.
const RECORDS_REUSED_FOR: Duration = Duration::from_secs(10);

/// The records of all waiting tags, and the time of that reading.
pub(super) type WaitingTags = Mutex<Option<(Instant, Arc<[WaitRecord]>)>>;

/// Content that a client needs, that the mirror lacks, and for which the upstream has answered 404.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum LostPart {
    Manifest(Digest),
    Blob(Digest),
}

impl MirroredRepository {
    /// Tags that attach signatures follow at once, as referrers do: they belong to an image that is named by its digest.
    pub(super) fn is_delayed(&self, tag: &Tag) -> bool {
        !self.mirror.settings.delay.is_zero() && tag.attachment().is_none()
    }

    /// The manifest to serve for a tag that has `served` here, and `newest` upstream. In doubt, the tag waits.
    pub(super) async fn after_delay(
        &self,
        tag: &Tag,
        served: &Digest,
        newest: PulledManifest,
    ) -> Result<PulledManifest, PullError> {
        let reference = Reference::Digest(served.clone());
        let held = match self.content().manifests.find(&self.name, &reference).await {
            Ok(held) => PulledManifest::cached(&held),
            Err(RegistryError::ManifestUnknown { .. }) => return Ok(newest),
            Err(error) => return Err(unreadable(&error)),
        };
        let sightings = self.record_sighting(tag, served, &newest.digest).await.unwrap_or_else(|error| {
            tracing::warn!(%error, name = %self.name, %tag, "could not read or record the wait of a moved tag: it keeps its former image");
            Vec::new()
        });

        let seen_by = Timestamp::from(self.now()).minus(self.mirror.settings.delay);
        let (due, waiting): (Vec<_>, Vec<_>) = sightings
            .into_iter()
            .partition(|seen| seen.since <= seen_by);
        for seen in due.iter().rev() {
            if let Some(next) = Box::pin(self.successor(&seen.digest, &newest)).await? {
                return Ok(next);
            }
        }
        if Box::pin(self.can_be_served(&held)).await {
            return Ok(held);
        }

        // The image that has been known for longest is the least risk.
        for seen in &waiting {
            if let Some(next) = Box::pin(self.successor(&seen.digest, &newest)).await? {
                tracing::warn!(name = %self.name, %tag, %served, next = %next.digest, "a tag moves before its delay is over: its image is blocked, or the mirror lacks a part that the upstream no longer has");
                return Ok(next);
            }
        }
        Ok(held)
    }

    /// `None` if the image is blocked, or its owner has withdrawn it.
    async fn successor(
        &self,
        digest: &Digest,
        newest: &PulledManifest,
    ) -> Result<Option<PulledManifest>, PullError> {
        let next = if *digest == newest.digest {
            newest.clone()
        } else {
            match self.confirm_upstream(digest).await {
                Ok(()) => self.pull_manifest(digest).await?,
                Err(error) if error.is_answer() => return Ok(None),
                Err(error) => return Err(error),
            }
        };
        Ok((!self.is_blocked(&next).await).then_some(next))
    }

    /// An attacker may delete the former image. So a platform that no client has missed does not end the wait.
    async fn can_be_served(&self, held: &PulledManifest) -> bool {
        if self.is_blocked(held).await || Box::pin(self.has_lost_part(&held.digest)).await {
            return false;
        }

        let completeness = self.stored_images().completeness(&held.digest).await;
        let is_cached = !completeness.is_ok_and(|completeness| completeness < Completeness::Whole);
        is_cached || self.confirm_upstream(&held.digest).await != Err(PullError::NotFound)
    }

    /// Asks again for the part that a client has missed, now that the upstream has answered for the tag. The client's 404
    /// proves no deletion: a proxy in front of the upstream may answer every request with it during a deployment.
    async fn has_lost_part(&self, image: &Digest) -> bool {
        let key = (self.name.clone(), image.clone());
        let Some(part) = self.mirror.incomplete_images.get(&key) else {
            return false;
        };

        let confirmed = match &part {
            LostPart::Manifest(digest) => self.confirm_upstream(digest).await,
            LostPart::Blob(digest) => {
                let blobs = self.blobs();
                blobs.confirm_blob(digest).await.map(drop)
            }
        };
        confirmed == Err(PullError::NotFound)
    }

    /// An index counts as blocked with any of its platforms. Their layers are known only if their manifests are cached.
    async fn is_blocked(&self, manifest: &PulledManifest) -> bool {
        let blocklist = &self.content().backend.rules().blocked;
        if blocklist.is_empty() {
            return false;
        }
        if blocklist
            .find_manifest(&manifest.digest, &manifest.bytes)
            .is_some()
        {
            return true;
        }

        for image in images_of(&manifest.bytes).into_iter().take(MOST_PLATFORMS) {
            let reference = Reference::Digest(image.digest.clone());
            let blocked = match Box::pin(self.cached_manifest(&reference)).await {
                Some(stored) => blocklist.find_manifest(&image.digest, &stored.content),
                None => blocklist.find(&image.digest),
            };
            if blocked.is_some() {
                return true;
            }
        }
        false
    }

    pub(super) async fn confirm_upstream(&self, digest: &Digest) -> Result<(), PullError> {
        let reference = Reference::Digest(digest.clone());
        let resolved = Box::pin(self.mirror.upstream.resolve(
            PullIdentity::Configured,
            &self.upstream,
            &reference,
        ))
        .await;
        self.record_result(digest, &resolved);
        resolved.map(drop)
    }

    /// Returns the images that the tag has had upstream since `served`, the oldest first.
    async fn record_sighting(
        &self,
        tag: &Tag,
        served: &Digest,
        newest: &Digest,
    ) -> Result<Vec<Sighting>, StoreError> {
        let store = self.store();
        let image = self.image(tag);
        let stored = WaitRecord::read(store, &WaitRecord::path(&image)?).await?;
        let mut earlier = stored
            .as_ref()
            .map_or_default(|record| record.after(served));

        // If the tag has gone back, its owner has rejected the images in between.
        let mut next = Sighting {
            digest: newest.clone(),
            since: self.now().into(),
        };
        if let Some(at) = earlier.iter().position(|seen| seen.digest == *newest) {
            next.since = earlier[at].since;
            earlier.truncate(at);
        } else if store
            .stat_optional(&layout::tag_index(&self.name, tag, newest))
            .await?
            .is_some()
        {
            earlier.clear();
        }

        let delay = self.mirror.settings.delay;
        let record = WaitRecord::new(image, served.clone(), earlier, next, delay);
        if stored.as_ref() != Some(&record) && self.mirror.shared.downloads.can_store() {
            record.write(store).await?;
            tracing::info!(name = %self.name, %tag, %served, next = %newest, ?delay, "a tag has moved upstream: its former image is served until the delay is over, or until `roadstead mirror refresh`");
        }
        Ok(record.after(served))
    }

    /// Compares the tags that hold an image with this part, so that the client's next attempt succeeds.
    pub(super) async fn release_images_with(&self, part: &LostPart) {
        if self.mirror.settings.delay.is_zero() {
            return;
        }

        let waiting = self.waiting_tags().await;
        for wait in waiting.iter() {
            if let Some(Reference::Tag(tag)) = &wait.image.reference
                && wait.image.repository == self.name
                && self.needs(&wait.served, part).await
            {
                let image = (self.name.clone(), wait.served.clone());
                self.mirror
                    .incomplete_images
                    .insert(image, part.clone(), INCOMPLETE_FOR);
                let _or_next_comparison =
                    self.wait_with_cached(tag, self.check_tag(tag, true)).await;
            }
        }
    }

    async fn waiting_tags(&self) -> Arc<[WaitRecord]> {
        let mut known = self.mirror.waiting_tags.lock().await;
        if let Some((read, records)) = &*known
            && read.elapsed() < RECORDS_REUSED_FOR
        {
            return Arc::clone(records);
        }

        let (records, _ended) = WaitRecord::read_all(self.store()).await.unwrap_or_default();
        let records: Arc<[WaitRecord]> = records.into();
        *known = Some((Instant::now(), Arc::clone(&records)));
        records
    }

    /// Whether the image, or one of its platforms, is not whole without this part.
    async fn needs(&self, image: &Digest, part: &LostPart) -> bool {
        let mut pending = vec![image.clone()];
        while let Some(digest) = pending.pop() {
            let is_root = digest == *image;
            let stored = self.cached_manifest(&Reference::Digest(digest)).await;
            let Some(Ok(manifest)) = stored.map(|stored| Manifest::parse(&stored.content, None))
            else {
                continue;
            };

            for child in manifest.children() {
                match child {
                    Child::Manifest(listed)
                        if *part == LostPart::Manifest(listed.digest.clone()) =>
                    {
                        return true;
                    }
                    Child::Manifest(listed) if is_root => pending.push(listed.digest.clone()),
                    Child::Blob(blob) if *part == LostPart::Blob(blob.digest.clone()) => {
                        return true;
                    }
                    _ => {}
                }
            }
        }
        false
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
