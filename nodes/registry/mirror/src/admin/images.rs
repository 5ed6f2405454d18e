//! Lists, pins and evicts cached images.

use futures::StreamExt as _;
use roadstead_commands::{
    CachedImage, ImageName, ImageOutcome, ImageResult, MirrorReply, MirrorSpaceStatus,
};
use roadstead_content::RegistryError;
use roadstead_oci::{Digest, Name, Reference};
use roadstead_repository::walk::side_by_side;
use roadstead_repository::{Inventory, MirrorScope, read_tags};

use super::{MirrorAdmin, OperatorError, Replies, done};
use crate::eviction::pins::PinnedImages;
use crate::eviction::requested::{CacheSnapshot, RequestedEviction, TaggedImages};
use crate::eviction::{CachedAmount, pins};
use crate::pull::{ImageWalk, Platforms};
use crate::waiting::WaitRecord;

impl MirrorAdmin {
    pub(super) async fn tagged_images(
        &self,
        repository: &Name,
    ) -> Result<TaggedImages, RegistryError> {
        let links = read_tags(&*self.backend().store, repository).await?;

        let tags = links
            .into_iter()
            .filter_map(|link| link.tag().zip(link.target));
        let mut tagged: TaggedImages = tags.collect();
        tagged.sort_unstable();
        Ok(tagged)
    }

    /// The present space of each mirror.
    pub(super) async fn count_cached(&self) -> Result<Vec<MirrorSpaceStatus>, OperatorError> {
        let caches = &self.evictor.caches;
        let store = &*self.backend().store;

        let mut inventory = Inventory::default();
        let reading = caches.read_content(store, &mut inventory, &caches.repositories);
        let (content, _has_unmanaged) = reading.await?;

        // The plan is not carried out. Its kept and freed parts add up to the present content, whatever is pinned.
        let now = caches.now();
        let no_pins = PinnedImages::default();
        let plans = self.evictor.plan(content, &no_pins, &inventory, now).await;

        let mut mirrors = caches.space();
        for (mirror, plan) in mirrors.iter_mut().zip(plans) {
            let present = plan.kept.with(plan.freed);
            mirror.images = present.images;
            mirror.bytes = present.bytes;
        }
        Ok(mirrors)
    }

    /// Replies with each cached image, and then with each pin that has no cached image.
    pub(super) async fn list_cached(
        &self,
        only: Option<ImageName>,
        replies: Replies<'_>,
    ) -> Result<(), OperatorError> {
        let caches = &self.evictor.caches;
        let store = &*self.backend().store;

        let only = only.map(|image| self.mirrored(&image)).transpose()?;
        let only = only.map(|(_repository, image)| image);
        let scope = match &only {
            None => caches.repositories.clone(),
            Some(image) => MirrorScope::One(image.repository.clone()),
        };
        let reference = only.and_then(|image| image.reference);
        let is_wanted = |image: &ImageName| reference.is_none() || image.reference == reference;

        self.evictor.merge_pulls(store).await?;
        let mut inventory = Inventory::default();
        let (content, _has_unmanaged) = caches.read_content(store, &mut inventory, &scope).await?;
        let pins = PinnedImages::with_fallbacks(&self.evictor.content).await?;
        let snapshot = CacheSnapshot {
            inventory: &inventory,
            sizes: &content.sizes,
            pins: &pins,
            now: caches.now(),
        };
        let (waiting, _ended) = WaitRecord::read_all(store).await?;

        let mut uncached_pins = pins.names.clone();
        uncached_pins.retain(|pin| scope.contains(&pin.repository) && is_wanted(pin));

        let repositories = content.repositories.into_iter();
        let reads = repositories.map(|repository| async move {
            let tags = self.tagged_images(&repository.name).await;
            (tags, repository)
        });
        let mut reads = side_by_side(reads);
        while let Some((tags, repository)) = reads.next().await {
            for mut cached in self.evictor.images(repository, tags?, &snapshot) {
                let wait = waiting.iter().find(|record| record.image == cached.image);
                cached.waiting = wait.map(|record| record.at(snapshot.now));

                uncached_pins.retain(|pin| !pin.includes(&cached.image));
                if is_wanted(&cached.image) {
                    replies(MirrorReply::Cached(cached));
                }
            }
        }

        for pin in uncached_pins {
            // The image may be stored as an unmanaged one. A link that cannot be read serves none.
            let digest = self.stored_manifest(&pin).await.unwrap_or_default();
            let pinned = CachedImage::of_pin(pin, digest);
            replies(MirrorReply::Cached(pinned));
        }
        Ok(())
    }

    /// `None` if the store lacks the image, and for a whole repository.
    async fn stored_manifest(&self, image: &ImageName) -> Result<Option<Digest>, RegistryError> {
        let name = &image.repository;
        match &image.reference {
            Some(Reference::Tag(tag)) => self.backend().tagged(name, tag).await,
            Some(Reference::Digest(digest)) => self.backend().linked_manifest(name, digest).await,
            None => Ok(None),
        }
    }

    pub(super) async fn pin(&self, image: &ImageName) -> Result<ImageResult, OperatorError> {
        let (repository, image) = self.mirrored(image)?;

        // A running eviction has read the pins already. The pin waits for its end, so that it holds from the answer on.
        let removal = self.evictor.caches.removals.write().await;
        pins::add(&*self.backend().store, &image).await?;
        drop(removal);

        if image.reference.is_none() {
            let text = "pinned: all of its images";
            return Ok(done(image, ImageOutcome::Pinned, text));
        }

        let cached = self.stored_manifest(&image).await?;
        let Some(root) = &cached else {
            let text = "pinned, but not cached yet: the next pull or `roadstead mirror prefetch` fetches it";
            return Ok(done(image, ImageOutcome::Pinned, text));
        };

        let walk = ImageWalk {
            repository: &repository,
            root,
            platforms: Platforms::Cached,
        };
        let completing = async {
            let stored = walk.store_manifests().await?;
            walk.store_blobs(&stored, |_size| {}).await?;
            walk.store_attachments()
                .await
                .map_err(|error| OperatorError::Attachments(Box::new(error)))
        };
        if repository.is_allowed()
            && let Err(error) = Box::pin(completing).await
        {
            let text = format!("pinned; repeat the command to fetch its missing parts: {error}");
            return Ok(done(image, ImageOutcome::Pinned, &text));
        }
        Ok(done(image, ImageOutcome::Pinned, "pinned"))
    }

    pub(super) async fn unpin(&self, image: &ImageName) -> Result<ImageResult, OperatorError> {
        let (_, image) = self.mirrored(image)?;

        let was_pinned = pins::remove(&*self.backend().store, &image).await?;
        if was_pinned {
            Ok(done(image, ImageOutcome::Unpinned, "unpinned"))
        } else {
            Ok(done(image, ImageOutcome::Unchanged, "was not pinned"))
        }
    }

    pub(super) async fn evict(&self, image: &ImageName) -> Result<ImageResult, OperatorError> {
        let (_, image) = self.mirrored(image)?;
        let tags = self.tagged_images(&image.repository).await?;

        let RequestedEviction {
            evicted: CachedAmount { images, bytes },
            has_pinned,
            has_unmanaged,
        } = self.evictor.evict_requested(&image, &tags).await?;
        tracing::info!(%image, images, bytes, "evicted cached images on request");

        let text = if has_pinned {
            "evicted, except for pinned images"
        } else if has_unmanaged {
            "evicted, except for content that no mirror is known to have fetched"
        } else {
            "evicted"
        };
        Ok(ImageResult {
            bytes: Some(bytes),
            ..done(image, ImageOutcome::Evicted, text)
        })
    }
}
