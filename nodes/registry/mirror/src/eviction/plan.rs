//! Decides which content of a mirror is evicted: first what has expired, then the least recently used, one image at a time.

use std::collections::HashMap;
use std::time::Duration;

use roadstead_metadata_client::Timestamp;
use roadstead_oci::Name;
use roadstead_repository::{CachedRepository, DigestId};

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
        let mut images: Vec<ImageGraph<'_>> = repositories.iter().map(ImageGraph::new).collect();
        let mut space = UsedSpace::new(repositories, sizes);
        let before = CachedAmount::of(&images, &space);
        let full = rules.max_size.unwrap_or(u64::MAX);
        let (mut target, mut next_expiry) = (full, None);
        for EvictionCandidate {
            used,
            repository,
            content,
            ..
        } in candidates(&images)
        {
            let images = &mut images[repository];
            if content.is_gone(images) {
                continue;
            }
            let expiry = rules.ttl.map(|ttl| used.plus(ttl));
            if expiry.is_none_or(|expiry| expiry > now) {
                if space.size > full {
                    target = full - full / SPARE;
                }
                if space.size <= target || used.plus(IN_USE) > now {
                    next_expiry = expiry;
                    break;
                }
            }
            content.evict(images, &mut space);
        }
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

    fn evict(self, images: &mut ImageGraph<'_>, space: &mut UsedSpace<'_>) {
        match self {
            Self::Manifest(at) => images.evict_manifest(at, space),
            Self::Layer(at) => images.evict_layer(at, space),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct EvictionCandidate {
    used: Timestamp,
    /// An index is at least as recently used as its manifests, and goes after them.
    is_index: bool,
    repository: usize,
    content: Content,
}

/// Everything that may be evicted, the least recently used first.
fn candidates(images: &[ImageGraph<'_>]) -> Vec<EvictionCandidate> {
    let mut all = Vec::new();
    for (repository, images) in images.iter().enumerate() {
        if images.repository.is_pinned {
            continue;
        }
        let manifests = images.manifests.iter().enumerate();
        let manifests = manifests.filter(|(_, manifest)| !manifest.is_pinned);
        all.extend(manifests.map(|(at, manifest)| EvictionCandidate {
            used: manifest.used,
            is_index: manifest.children > 0,
            repository,
            content: Content::Manifest(at),
        }));
        let layers = images.layers.iter().enumerate();
        let unnamed = layers.filter(|(_, layer)| layer.holders == 0);
        all.extend(unnamed.map(|(at, _)| EvictionCandidate {
            used: images.repository.layers[at],
            is_index: false,
            repository,
            content: Content::Layer(at),
        }));
    }
    all.sort_unstable();
    all
}

#[cfg(test)]
mod tests;
