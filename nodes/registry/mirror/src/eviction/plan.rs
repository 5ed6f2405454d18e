//! Decides which content of a mirror is evicted: first what has expired, then what no client has pulled, then the least recently
//! used, one image at a time.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use roadstead_metadata_client::Timestamp;
use roadstead_oci::Name;
use roadstead_repository::{CachedLink, CachedRepository, DigestId};

use super::image_graph::{ImageGraph, UsedSpace};

/// A full mirror frees this part of its space, so that it is not full again at once: finding out costs a listing of the
/// whole mirror.
const SPARE: u64 = 10;

/// Content that was used within this time is being pulled, and goes only when it expires.
const IN_USE: Duration = Duration::from_mins(1);

/// A mirrored repository, with the last use of everything in it.
#[derive(Debug)]
pub(super) struct UsedRepository {
    pub(super) content: CachedRepository,
    pub(super) is_pinned: bool,
    /// Pinned images, if not the whole repository is.
    pub(super) pinned: Vec<DigestId>,
    /// Of each manifest, in its order.
    pub(super) manifests: Vec<Timestamp>,
    /// Of each layer, in its order.
    pub(super) layers: Vec<Timestamp>,
    /// The layers and configs that clients have asked for.
    pub(super) pulled: HashSet<DigestId>,
}

/// How long, and how much, a mirror keeps.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct KeepRules {
    /// Since the last use.
    pub(super) ttl: Option<Duration>,
    pub(super) max_size: Option<u64>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct MirrorPlan {
    pub(super) evicted: Vec<EvictedLinks>,
    /// Content to which no link of the mirror leads afterwards.
    pub(super) unlinked: Vec<DigestId>,
    /// The content that stays, each digest once.
    pub(crate) kept: CachedAmount,
    pub(crate) freed: CachedAmount,
    /// When the next content expires, if it is not used before.
    pub(super) next_expiry: Option<Timestamp>,
}

/// An amount of images and their bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct CachedAmount {
    /// An index with its manifests is one image.
    pub(crate) images: u64,
    pub(crate) bytes: u64,
}

impl CachedAmount {
    pub(super) fn of(images: &[ImageGraph<'_>], space: &UsedSpace<'_>) -> Self {
        let count = images.iter().map(|images| images.images().count() as u64);
        Self {
            images: count.sum(),
            bytes: space.size,
        }
    }

    pub(crate) fn with(self, other: Self) -> Self {
        Self {
            images: self.images.saturating_add(other.images),
            bytes: self.bytes.saturating_add(other.bytes),
        }
    }

    pub(super) fn without(self, kept: Self) -> Self {
        Self {
            images: self.images.saturating_sub(kept.images),
            bytes: self.bytes.saturating_sub(kept.bytes),
        }
    }
}

/// The evicted links of a repository.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct EvictedLinks {
    pub(super) repository: Name,
    pub(super) manifests: Vec<DigestId>,
    pub(super) layers: Vec<DigestId>,
}

impl MirrorPlan {
    pub(super) fn new(
        repositories: &[UsedRepository],
        sizes: &HashMap<DigestId, u64>,
        rules: KeepRules,
        now: Timestamp,
    ) -> Self {
        let images: Vec<ImageGraph<'_>> = repositories.iter().map(ImageGraph::new).collect();
        let space = UsedSpace::new(repositories, sizes);
        let before = CachedAmount::of(&images, &space);
        let candidates = candidates(&images);

        let mut mirror = ShrinkingMirror { images, space, now };
        if let Some(ttl) = rules.ttl {
            mirror.evict_expired(&candidates, ttl);
        }
        if let Some(max_size) = rules.max_size {
            mirror.make_room(&candidates, max_size);
        }

        let ShrinkingMirror { images, space, .. } = mirror;
        let oldest = candidates
            .iter()
            .find(|candidate| !candidate.content.is_gone(&images[candidate.repository]));
        let next_expiry = oldest
            .zip(rules.ttl)
            .map(|(oldest, ttl)| oldest.used.plus(ttl));

        let kept = CachedAmount::of(&images, &space);
        Self {
            evicted: images.into_iter().filter_map(ImageGraph::evicted).collect(),
            unlinked: space.unlinked,
            kept,
            freed: before.without(kept),
            next_expiry,
        }
    }
}

/// The content of a mirror while a plan is made. All candidates come in the order of their last use.
struct ShrinkingMirror<'a> {
    images: Vec<ImageGraph<'a>>,
    space: UsedSpace<'a>,
    now: Timestamp,
}

impl ShrinkingMirror<'_> {
    fn evict_expired(&mut self, candidates: &[EvictionCandidate], ttl: Duration) {
        for candidate in candidates {
            if candidate.used.plus(ttl) > self.now {
                break;
            }
            self.evict(candidate);
        }
    }

    fn make_room(&mut self, candidates: &[EvictionCandidate], max_size: u64) {
        if self.space.size <= max_size {
            return;
        }
        let target = max_size - max_size / SPARE;

        let mut unpulled = candidates.to_vec();
        unpulled.retain(|candidate| !candidate.is_pulled);
        self.evict_unpulled(&unpulled, target);

        // Manifests that clients have only read must not displace a pulled image.
        if self
            .space
            .size
            .saturating_sub(self.manifest_bytes(&unpulled))
            > max_size
        {
            self.evict_least_used(candidates, target);
            return;
        }
        for candidate in &unpulled {
            if self.space.size > max_size && !self.has_just_arrived(candidate) {
                self.evict(candidate);
            }
        }
    }

    /// Beside pulled images, only the layers go. A look-up may have moved the tag of a pulled image, and the tag would go with the
    /// new manifest, although an outage needs it for the former one.
    fn evict_unpulled(&mut self, unpulled: &[EvictionCandidate], target: u64) {
        let has_pulled: Vec<bool> = self
            .images
            .iter()
            .map(|images| {
                images
                    .manifests
                    .iter()
                    .any(|node| node.is_pulled && !node.is_gone)
            })
            .collect();

        for candidate in unpulled {
            if self.space.size <= target {
                break;
            }
            if has_pulled[candidate.repository] || self.has_just_arrived(candidate) {
                self.evict_unpulled_layers(candidate);
            } else {
                self.evict(candidate);
            }
        }
    }

    fn evict_least_used(&mut self, candidates: &[EvictionCandidate], target: u64) {
        for candidate in candidates {
            if self.space.size <= target || candidate.used.plus(IN_USE) > self.now {
                break;
            }
            self.evict(candidate);
            // Otherwise a manifest that was only read would keep the layers that it shares with this one.
            self.evict_unpulled_layers(candidate);
        }
    }

    fn evict(&mut self, candidate: &EvictionCandidate) {
        let images = &mut self.images[candidate.repository];
        match candidate.content {
            Content::Manifest(at) => images.evict_manifest(at, &mut self.space),
            Content::Layer(at) => images.evict_layer(at, &mut self.space),
        }
    }

    fn evict_unpulled_layers(&mut self, candidate: &EvictionCandidate) {
        let images = &mut self.images[candidate.repository];
        match candidate.content {
            Content::Manifest(at) => images.evict_unpulled_layers(at, &mut self.space),
            Content::Layer(at) => images.evict_layer(at, &mut self.space),
        }
    }

    /// Its client may be about to pull the layers.
    fn has_just_arrived(&self, candidate: &EvictionCandidate) -> bool {
        let written = self
            .remaining_manifest(candidate)
            .and_then(|link| link.written);
        written.is_some_and(|written| written.plus(IN_USE) > self.now)
    }

    fn manifest_bytes(&self, candidates: &[EvictionCandidate]) -> u64 {
        let links = candidates
            .iter()
            .filter_map(|candidate| self.remaining_manifest(candidate));
        links.map(|link| self.space.size_of(link.content)).sum()
    }

    fn remaining_manifest(&self, candidate: &EvictionCandidate) -> Option<CachedLink> {
        let images = &self.images[candidate.repository];
        match candidate.content {
            Content::Manifest(at) if !images.manifests[at].is_gone => {
                Some(images.repository.content.manifests[at].link)
            }
            Content::Manifest(_) | Content::Layer(_) => None,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Content {
    /// An index into the manifests of the repository.
    Manifest(usize),
    /// An index into its layers. No manifest names the layer.
    Layer(usize),
}

impl Content {
    fn is_gone(self, images: &ImageGraph<'_>) -> bool {
        match self {
            Self::Manifest(at) => images.manifests[at].is_gone,
            Self::Layer(at) => images.layers[at].is_gone,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct EvictionCandidate {
    used: Timestamp,
    /// An attestation or a signature is at least as recently used as its image, and goes after it.
    is_attachment: bool,
    /// An index is at least as recently used as its manifests, and goes after them.
    is_index: bool,
    repository: usize,
    content: Content,
    is_pulled: bool,
}

/// Everything that may be evicted, the least recently used first.
fn candidates(images: &[ImageGraph<'_>]) -> Vec<EvictionCandidate> {
    let mut all = Vec::new();
    for (repository, images) in images.iter().enumerate() {
        if images.repository.is_pinned {
            continue;
        }
        let UsedRepository {
            content, pulled, ..
        } = images.repository;

        let manifests = images.manifests.iter().enumerate();
        let manifests = manifests.filter(|(_, manifest)| !manifest.is_pinned);
        all.extend(manifests.map(|(at, manifest)| EvictionCandidate {
            used: manifest.used,
            is_attachment: !content.manifests[at].subjects.is_empty(),
            is_index: manifest.children > 0,
            repository,
            content: Content::Manifest(at),
            is_pulled: manifest.is_pulled,
        }));
        let layers = images.layers.iter().enumerate();
        let unnamed = layers.filter(|(_, layer)| layer.holders == 0);
        all.extend(unnamed.map(|(at, _)| EvictionCandidate {
            used: images.repository.layers[at],
            is_attachment: false,
            is_index: false,
            repository,
            content: Content::Layer(at),
            is_pulled: pulled.contains(&content.layers[at].name),
        }));
    }
    all.sort_unstable();
    all
}

#[cfg(test)]
mod tests;
