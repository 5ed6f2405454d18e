//! The tier in the memory of this process.
//!
//! Content may be deleted between the response of the store and the insertion into the cache. So a request takes a
//! [`ReadGeneration`] before it reads the store, and its insertion is ignored if the content may have been removed since.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use roadstead_oci::{Digest, Manifest, Name, Tag};

use crate::bounded_lru::BoundedLru;
use crate::content::{CacheKey, CachedDescriptor, ContentKind, TypedManifest};
use crate::options::Descriptors;

/// Groups of content that share the time of their last removal. A removal also voids insertions of other content in its
/// group, which costs a cache miss.
const GROUPS: usize = 1024;

/// The time before a request read the store. The default is void: an insertion with it is ignored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReadGeneration {
    pub(crate) clock: u64,
    /// By the clock of the leases, if the cache has any.
    pub(crate) taken: Duration,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    pub bytes: usize,
    pub evictions: u64,
}

#[derive(Debug)]
pub(crate) struct MemoryTier {
    descriptors: Mutex<DescriptorCache>,
    /// The bytes of manifests. They match their digest, so that no entry ever becomes stale.
    manifests: Mutex<BoundedLru<Digest, TypedManifest>>,
}

/// The descriptors of content, by repository.
#[derive(Debug)]
struct DescriptorCache {
    /// Has no room if descriptors are not cached.
    entries: BoundedLru<CacheKey, CachedDescriptor>,
    /// A logical clock, which advances with each removal. The times below are its values.
    clock: u64,
    /// The time when all entries were removed.
    cleared: u64,
    /// The time when all tags were dropped.
    tags_dropped: u64,
    /// The time of the last removal in each group.
    removed: Box<[u64]>,
    /// The same for any manifest, in each group of repositories.
    manifest_removed: Box<[u64]>,
    /// Content that is being removed, with the number of removals in progress.
    removing: HashMap<CacheKey, usize>,
    /// The same for repositories whose manifests are being removed: any of their tags may go.
    untagging: HashMap<Name, usize>,
}

impl MemoryTier {
    pub(crate) fn new(descriptors: Option<Descriptors>, manifests: usize) -> Self {
        let (bytes, count) = descriptors.map_or((0, None), |it| (it.bytes, it.count));
        Self {
            descriptors: Mutex::new(DescriptorCache {
                entries: BoundedLru::new(bytes, count),
                clock: 1,
                cleared: 0,
                tags_dropped: 0,
                removed: vec![0; GROUPS].into(),
                manifest_removed: vec![0; GROUPS].into(),
                removing: HashMap::new(),
                untagging: HashMap::new(),
            }),
            manifests: Mutex::new(BoundedLru::new(manifests, None)),
        }
    }

    pub(crate) fn read_generation(&self) -> ReadGeneration {
        ReadGeneration {
            clock: self.descriptors.lock().clock,
            taken: Duration::ZERO,
        }
    }

    pub(crate) fn get(&self, key: &CacheKey) -> Option<CachedDescriptor> {
        self.descriptors.lock().entries.get(key).cloned()
    }

    /// Whether content that the store returned after the read generation still exists.
    pub(crate) fn is_current(&self, generation: ReadGeneration, key: &CacheKey) -> bool {
        self.descriptors.lock().is_current(generation, key)
    }

    /// Whether a tag that the store returned after the read generation is unchanged, as far as this process knows.
    pub(crate) fn is_tag_current(
        &self,
        generation: ReadGeneration,
        name: &Name,
        tag: &Tag,
    ) -> bool {
        let tag = group(&(name, tag));
        let descriptors = self.descriptors.lock();
        generation.clock > descriptors.tags_dropped.max(descriptors.removed[tag])
            && descriptors.has_kept_manifests(generation, name)
    }

    pub(crate) fn has_kept_manifests(&self, generation: ReadGeneration, name: &Name) -> bool {
        self.descriptors.lock().has_kept_manifests(generation, name)
    }

    pub(crate) fn drop_tag(&self, name: &Name, tag: &Tag) {
        let descriptors = &mut *self.descriptors.lock();
        descriptors.removed[group(&(name, tag))] = descriptors.clock;
        descriptors.clock += 1;
    }

    pub(crate) fn drop_all_tags(&self) {
        let descriptors = &mut *self.descriptors.lock();
        descriptors.tags_dropped = descriptors.clock;
        descriptors.clock += 1;
    }

    /// Inserts content. Returns `false`, and ignores it, if it may have been removed since the generation was taken.
    pub(crate) fn insert(
        &self,
        generation: ReadGeneration,
        key: &CacheKey,
        descriptor: &CachedDescriptor,
    ) -> bool {
        let descriptors = &mut *self.descriptors.lock();
        if !descriptors.is_current(generation, key) {
            return false;
        }
        let weight = key.weight() + descriptor.media_type.len();
        let entries = &mut descriptors.entries;
        entries.insert(key.clone(), descriptor.clone(), weight);
        true
    }

    /// Keeps the content out until each removal that began has ended.
    pub(crate) fn begin_removal(&self, key: &CacheKey) {
        let descriptors = &mut *self.descriptors.lock();
        *descriptors.removing.entry(key.clone()).or_default() += 1;
        if key.kind == ContentKind::Manifest {
            *descriptors.untagging.entry(key.name.clone()).or_default() += 1;
        }
        descriptors.remove(key);
    }

    pub(crate) fn end_removal(&self, key: &CacheKey) {
        let descriptors = &mut *self.descriptors.lock();
        count_down(&mut descriptors.removing, key);
        if key.kind == ContentKind::Manifest {
            count_down(&mut descriptors.untagging, &key.name);
            descriptors.manifest_removed[group(&key.name)] = descriptors.clock;
        }
        descriptors.remove(key);
    }

    pub(crate) fn clear(&self) {
        let descriptors = &mut *self.descriptors.lock();
        descriptors.cleared = descriptors.clock;
        descriptors.clock += 1;
        descriptors.entries.clear();
    }

    pub(crate) fn clear_manifests(&self) {
        self.manifests.lock().clear();
    }

    pub(crate) fn manifest(&self, digest: &Digest) -> Option<TypedManifest> {
        self.manifests.lock().get(digest).cloned()
    }

    /// The caller has checked the bytes against the digest.
    pub(crate) fn insert_manifest(&self, digest: &Digest, bytes: &Bytes) {
        let manifest = TypedManifest {
            // A slice would keep the whole buffer alive.
            bytes: Bytes::copy_from_slice(bytes),
            media_type: Manifest::content_type(bytes),
        };
        let weight = bytes.len() + manifest.media_type.len() + digest.hex().len();
        let manifests = &mut *self.manifests.lock();
        manifests.insert(digest.clone(), manifest, weight);
    }

    pub(crate) fn stats(&self) -> Stats {
        let (descriptors, manifests) = (self.descriptors.lock(), self.manifests.lock());
        Stats {
            bytes: manifests.bytes + descriptors.entries.bytes,
            evictions: manifests.evicted + descriptors.entries.evicted,
        }
    }
}

impl DescriptorCache {
    fn has_kept_manifests(&self, generation: ReadGeneration, name: &Name) -> bool {
        generation.clock > self.cleared.max(self.manifest_removed[group(name)])
            && !self.untagging.contains_key(name)
    }

    fn is_current(&self, generation: ReadGeneration, key: &CacheKey) -> bool {
        generation.clock > self.cleared
            && generation.clock > self.removed[group(key)]
            && !self.removing.contains_key(key)
    }

    fn remove(&mut self, key: &CacheKey) {
        self.removed[group(key)] = self.clock;
        self.clock += 1;
        self.entries.remove(key);
    }
}

fn count_down<K: Hash + Eq>(counts: &mut HashMap<K, usize>, key: &K) {
    if let Some(count) = counts.get_mut(key) {
        *count -= 1;
        if *count == 0 {
            counts.remove(key);
        }
    }
}

pub(crate) fn group(key: &impl Hash) -> usize {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    usize::try_from(hasher.finish() % GROUPS as u64).unwrap_or(0)
}

#[cfg(test)]
mod tests;
