//! Cached images as operators see them, and evictions that they ask for.

use std::collections::{HashMap, HashSet};

use roadstead_garbage::{CachedRepository, DigestId, Marker, MirrorScope};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name, Reference, Tag};
use roadstead_storage_driver::Driver;
use serde::{Deserialize, Serialize};

use super::image_graph::{ImageGraph, UsedSpace};
use super::pins::PinnedImages;
use super::plan::UsedRepository;
use super::{CachedAmount, EvictedRepository, Eviction, Evictor, evicted_data};
use crate::error::OperatorError;
use crate::image_name::ImageName;

/// The tags of a repository, with the digests of their manifests.
pub type TaggedImages = Vec<(Tag, Digest)>;

/// An image that a mirror keeps.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CachedImage {
    pub image: ImageName,
    /// `None` for a pinned image that is not cached.
    pub digest: Option<Digest>,
    /// With the layers that it shares with others.
    pub bytes: u64,
    pub unused_seconds: Option<u64>,
    pub pinned: bool,
}

impl CachedImage {
    /// A pinned image that is not cached.
    pub fn uncached(image: ImageName) -> Self {
        Self {
            image,
            digest: None,
            bytes: 0,
            unused_seconds: None,
            pinned: true,
        }
    }
}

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
pub struct ReadRepositories<'a> {
    pub marker: &'a Marker,
    pub(crate) sizes: &'a HashMap<DigestId, u64>,
    pub(crate) pins: &'a PinnedImages,
    pub now: Timestamp,
}

impl ReadRepositories<'_> {
    /// The place of each manifest, by its digest.
    fn places(&self, repository: &CachedRepository) -> HashMap<Digest, usize> {
        let manifests = repository.manifests.iter().enumerate();
        let places = manifests.map(|(at, it)| (self.marker.digest(it.link.name), at));
        places.collect()
    }

    fn digests(&self, ids: Vec<DigestId>) -> Vec<Digest> {
        ids.into_iter().map(|id| self.marker.digest(id)).collect()
    }
}

impl Eviction {
    fn with_pins(
        &self,
        repository: CachedRepository,
        read: &ReadRepositories<'_>,
    ) -> Option<UsedRepository> {
        let mirror = self.mirror(&repository.name)?;
        let mut not_forgotten = HashMap::new();
        let mut used = self.with_uses(repository, read.marker, read.now, &mut not_forgotten);
        mirror.pin(&mut used, read.pins, read.marker);
        Some(used)
    }

    /// The images of a repository: each tag, and images without one.
    pub fn images(
        &self,
        repository: CachedRepository,
        tags: TaggedImages,
        read: &ReadRepositories<'_>,
    ) -> Vec<CachedImage> {
        let Some(used) = self.with_pins(repository, read) else {
            return Vec::new();
        };
        let images = ImageGraph::new(&used);
        let places = read.places(&used.content);
        let tagged: HashSet<&Digest> = tags.iter().map(|(_, digest)| digest).collect();
        let untagged = images.images().map(|at| {
            let link = used.content.manifests[at].link;
            read.marker.digest(link.name)
        });
        let untagged = untagged.filter(|digest| !tagged.contains(digest));
        let untagged = untagged.map(|digest| (Reference::Digest(digest.clone()), digest));
        let untagged: Vec<_> = untagged.collect();
        let tags = tags
            .into_iter()
            .map(|(tag, digest)| (Reference::Tag(tag), digest));
        let found = tags.chain(untagged).filter_map(|(reference, digest)| {
            let at = *places.get(&digest)?;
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
            })
        });
        found.collect()
    }

    /// Chooses the links of an image, or of a repository, that go.
    fn plan_requested(
        &self,
        repository: CachedRepository,
        reference: Option<&Reference>,
        tags: &TaggedImages,
        read: &ReadRepositories<'_>,
    ) -> Result<RequestedPlan, OperatorError> {
        let places = read.places(&repository);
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
                let image = digest.and_then(|digest| places.get(digest));
                let image = *image.ok_or(OperatorError::NotCached)?;
                if images.manifests[image].is_pinned {
                    return Err(OperatorError::Pinned);
                }
                let tagged = tags.iter().filter_map(|(_, digest)| places.get(digest));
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
        Ok(RequestedPlan {
            links: EvictedRepository {
                name: links.repository,
                manifests: read.digests(links.manifests),
                layers: read.digests(links.layers),
            },
            unlinked: read.digests(space.unlinked),
            result: RequestedEviction {
                evicted,
                has_pinned,
                has_unmanaged: false,
            },
        })
    }
}

struct RequestedPlan {
    links: EvictedRepository,
    /// Data to which the repository has no link afterwards.
    unlinked: Vec<Digest>,
    result: RequestedEviction,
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
        store: &dyn Driver,
        (repository, reference): (&Name, Option<&Reference>),
        tags: &TaggedImages,
    ) -> Result<RequestedEviction, OperatorError> {
        let eviction = &self.eviction;
        let mut marker = Marker::default();
        let only = MirrorScope::One(repository.clone());
        let read = eviction.read_content(store, &mut marker, &only).await?;
        let (mut content, has_unmanaged) = (read.cached, !read.unmanaged.is_empty());
        let cached = content.repositories.pop().ok_or(OperatorError::NotCached)?;
        let _removal = eviction.removals.lock().await;
        let pins = PinnedImages::read(store).await?;
        let read = ReadRepositories {
            marker: &marker,
            sizes: &content.sizes,
            pins: &pins,
            now: eviction.usage.now(),
        };
        let plan = match eviction.plan_requested(cached, reference, tags, &read) {
            Err(OperatorError::NotCached) if has_unmanaged => Err(OperatorError::Unmanaged),
            plan => plan,
        }?;
        evicted_data::write(store, &plan.unlinked).await?;
        self.remove_links(&plan.links).await?;
        if let Some(mirror) = eviction.mirror(repository) {
            mirror.count_evicted(plan.result.evicted);
        }
        eviction.request_pass();
        Ok(RequestedEviction {
            has_unmanaged: has_unmanaged && reference.is_none(),
            ..plan.result
        })
    }
}
