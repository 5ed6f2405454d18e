//! Cached images as operators see them, and evictions that they ask for.

use std::collections::{HashMap, HashSet};

use roadstead_commands::{CachedImage, ImageName};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Reference, Tag};
use roadstead_repository::{CachedRepository, DigestId, Inventory, MirrorScope};
use roadstead_storage_driver::Optional as _;

use super::image_graph::{ImageGraph, UsedSpace};
use super::pins::PinnedImages;
use super::plan::{EvictedLinks, UsedRepository};
use super::{CachedAmount, Evictor, evicted_data};
use crate::error::OperatorError;

/// The tags of a repository, with the digests of their manifests.
pub(crate) type TaggedImages = Vec<(Tag, Digest)>;

/// The content that an operator has evicted.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct RequestedEviction {
    pub(crate) evicted: CachedAmount,
    /// Whether pinned images of the repository stay.
    pub(crate) has_pinned: bool,
    /// The same for content that no mirror is known to have fetched.
    pub(crate) has_unmanaged: bool,
}

/// The content of mirrors at one moment.
#[derive(Debug)]
pub(crate) struct CacheSnapshot<'a> {
    pub(crate) inventory: &'a Inventory,
    pub(crate) sizes: &'a HashMap<DigestId, u64>,
    pub(crate) pins: &'a PinnedImages,
    pub(crate) now: Timestamp,
}

impl CacheSnapshot<'_> {
    /// The index of each manifest, by its digest.
    fn indexes(&self, repository: &CachedRepository) -> HashMap<Digest, usize> {
        let manifests = repository.manifests.iter().enumerate();
        let indexes = manifests.map(|(at, it)| (self.inventory.digest(it.link.name), at));
        indexes.collect()
    }
}

impl Evictor {
    fn with_pins(
        &self,
        repository: CachedRepository,
        read: &CacheSnapshot<'_>,
    ) -> Option<UsedRepository> {
        let mirror = self.caches.mirror(&repository.name)?;
        let mut used = self.with_pulls(repository, read.inventory, read.now, &mut HashSet::new());
        mirror.pin(&mut used, read.pins, read.inventory);
        Some(used)
    }

    /// The images of a repository: each tag, and images without one.
    pub(crate) fn images(
        &self,
        repository: CachedRepository,
        tags: TaggedImages,
        read: &CacheSnapshot<'_>,
    ) -> Vec<CachedImage> {
        let Some(used) = self.with_pins(repository, read) else {
            return Vec::new();
        };
        let images = ImageGraph::new(&used);
        let indexes = read.indexes(&used.content);
        let tagged: HashSet<&Digest> = tags.iter().map(|(_, digest)| digest).collect();
        let untagged = images.images().map(|at| {
            let link = used.content.manifests[at].link;
            read.inventory.digest(link.name)
        });
        let untagged = untagged.filter(|digest| !tagged.contains(digest));
        let untagged = untagged.map(|digest| (Reference::Digest(digest.clone()), digest));
        let untagged: Vec<_> = untagged.collect();
        let tags = tags
            .into_iter()
            .map(|(tag, digest)| (Reference::Tag(tag), digest));
        let found = tags.chain(untagged).filter_map(|(reference, digest)| {
            let at = *indexes.get(&digest)?;
            let manifest = &images.manifests[at];
            Some(CachedImage {
                image: ImageName {
                    repository: used.content.name.clone(),
                    reference: Some(reference),
                },
                digest: Some(digest),
                bytes: images.size(at, read.sizes),
                unused_seconds: Some(read.now.0.saturating_sub(manifest.used.0) / 1000),
                pinned: used.is_pinned || manifest.is_pinned,
                waiting: None,
            })
        });
        found.collect()
    }

    /// Chooses the links of an image, or of a repository, to evict. Also returns the data that then has no link there.
    fn plan_requested(
        &self,
        repository: CachedRepository,
        reference: Option<&Reference>,
        tags: &TaggedImages,
        read: &CacheSnapshot<'_>,
    ) -> Result<(EvictedLinks, Vec<DigestId>, RequestedEviction), OperatorError> {
        let indexes = read.indexes(&repository);
        let used = self.with_pins(repository, read);
        let used = used.ok_or(OperatorError::NotCached)?;
        if used.is_pinned {
            return Err(OperatorError::Pinned);
        }
        let mut images = ImageGraph::new(&used);
        let mut space = UsedSpace::new(std::slice::from_ref(&used), read.sizes);
        let before = CachedAmount::of(std::slice::from_ref(&images), &space);
        let has_pinned = match reference {
            None => evict_all(&mut images, &mut space),
            Some(reference) => {
                let digest = match reference {
                    Reference::Digest(digest) => Some(digest),
                    Reference::Tag(tag) => {
                        let found = tags.iter().find(|(known, _)| known == tag);
                        found.map(|(_, digest)| digest)
                    }
                };
                let image = digest.and_then(|digest| indexes.get(digest));
                let image = *image.ok_or(OperatorError::NotCached)?;
                if images.manifests[image].is_pinned {
                    return Err(OperatorError::Pinned);
                }
                let tagged = tags.iter().filter_map(|(_, digest)| indexes.get(digest));
                let tagged = tagged.map(|at| used.content.manifests[*at].link.name);
                images.evict_image(image, &tagged.collect(), &mut space);
                false
            }
        };
        let evicted = before.without(CachedAmount::of(std::slice::from_ref(&images), &space));
        let links = images.evicted().ok_or(if has_pinned {
            OperatorError::Pinned
        } else {
            OperatorError::NotCached
        })?;
        let result = RequestedEviction {
            evicted,
            has_pinned,
            has_unmanaged: false,
        };
        Ok((links, space.unlinked, result))
    }
}

/// Evicts all that is not pinned. Returns whether anything is.
fn evict_all(images: &mut ImageGraph<'_>, space: &mut UsedSpace<'_>) -> bool {
    let mut has_pinned = false;
    for at in 0..images.manifests.len() {
        if images.manifests[at].is_pinned {
            has_pinned = true;
        } else if !images.manifests[at].is_gone {
            images.evict_manifest(at, space);
        }
    }
    for at in 0..images.layers.len() {
        if images.layers[at].holders == 0 {
            images.evict_layer(at, space);
        }
    }
    has_pinned
}

impl Evictor {
    /// Evicts an image, or all images of a repository. The node that leads the collection removes their data soon.
    pub(crate) async fn evict_requested(
        &self,
        image: &ImageName,
        tags: &TaggedImages,
    ) -> Result<RequestedEviction, OperatorError> {
        let (caches, store) = (&self.caches, &*self.content.backend.store);
        let (repository, reference) = (&image.repository, image.reference.as_ref());
        let mut inventory = Inventory::default();
        let only = MirrorScope::One(repository.clone());
        let (mut content, has_unmanaged) =
            caches.read_content(store, &mut inventory, &only).await?;
        let cached = content.repositories.pop().ok_or(OperatorError::NotCached)?;
        let _removal = caches.removals.read().await;
        let pins = PinnedImages::with_fallbacks(&self.content).await?;
        let read = CacheSnapshot {
            inventory: &inventory,
            sizes: &content.sizes,
            pins: &pins,
            now: caches.now(),
        };
        let (links, unlinked, result) = match self.plan_requested(cached, reference, tags, &read) {
            Err(OperatorError::NotCached) if has_unmanaged => Err(OperatorError::Unmanaged),
            plan => plan,
        }?;
        let unlinked: Vec<_> = unlinked.iter().map(|id| inventory.digest(*id)).collect();
        let listed = evicted_data::write(store, &unlinked).await;
        if listed.unless_refused()?.is_none() {
            self.unlisted.lock().extend(unlinked);
        }
        self.remove_links(&links, &inventory).await?;
        if let Some(mirror) = caches.mirror(repository) {
            mirror.count_evicted(result.evicted);
        }
        caches.request_pass();
        Ok(RequestedEviction {
            has_unmanaged: has_unmanaged && reference.is_none(),
            ..result
        })
    }
}
