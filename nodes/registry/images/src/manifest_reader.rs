//! Reading manifests from the cache or the store in bounded memory.

use std::borrow::Cow;
use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;
use futures::TryStreamExt as _;
use roadstead_cache::{Cache, TypedManifest};
use roadstead_oci::{Digest, Manifest, References};
use roadstead_sharing::SharedReads;
use roadstead_storage_driver::{Driver, OpenFile, StoreError, layout};
use roadstead_util::walk_children_first;

use crate::error::RegistryError;
use crate::memory_budget::{MemoryBudget, MemoryPermit, SMALL, Slot};

/// A stored manifest may be larger than the present limit for pushes.
const READ_LIMIT: usize = 64 << 20;

/// KiB of large manifests that are read at a time.
const MANIFESTS_IN_MEMORY: u32 = 8 * 1024;

/// Reads whole manifests. Cheap to clone.
#[derive(Debug, Clone)]
pub struct ManifestReader {
    reads: SharedReads,
    cache: Cache,
    memory: MemoryBudget,
}

/// A manifest in memory, with its share of the memory budget. Large manifests are streamed to clients instead, since a
/// client may read slowly.
#[derive(Debug)]
pub struct ManifestContent {
    pub bytes: Bytes,
    /// A mirror may send a manifest that it could not store.
    pub is_stored: bool,
    /// Known if the manifest comes from the cache.
    media_type: Option<Cow<'static, str>>,
    _permit: Option<MemoryPermit>,
}

impl Deref for ManifestContent {
    type Target = Bytes;

    fn deref(&self) -> &Bytes {
        &self.bytes
    }
}

impl ManifestContent {
    pub fn new(bytes: Bytes, is_stored: bool) -> Self {
        Self {
            bytes,
            is_stored,
            media_type: None,
            _permit: None,
        }
    }

    fn cached(manifest: TypedManifest) -> Self {
        Self {
            media_type: Some(manifest.media_type),
            ..Self::new(manifest.bytes, true)
        }
    }

    /// Whether the bytes match the digest. Cached ones are not hashed again: the cache has verified them.
    pub fn matches(&self, digest: &Digest) -> bool {
        self.is_cached() || Digest::of(digest.algorithm(), &self.bytes) == *digest
    }

    pub fn is_cached(&self) -> bool {
        self.media_type.is_some()
    }

    pub fn media_type(&self) -> Cow<'static, str> {
        let known = self.media_type.clone();
        known.unwrap_or_else(|| Manifest::content_type(&self.bytes))
    }
}

impl ManifestReader {
    pub fn new(store: Arc<dyn Driver>, cache: Cache) -> Self {
        let memory = MemoryBudget::of_kib(MANIFESTS_IN_MEMORY);
        Self {
            reads: SharedReads::direct(store),
            cache,
            memory,
        }
    }

    /// A reader with the same cache and memory budget that reads the store through `reads`.
    #[must_use]
    pub fn through(&self, reads: SharedReads) -> Self {
        Self {
            reads,
            ..self.clone()
        }
    }

    /// A reader without a cache, for work that reads many manifests once.
    pub fn uncached(store: Arc<dyn Driver>) -> Self {
        Self::new(store, Cache::of_manifests(0))
    }

    /// Reads a manifest. Its bytes never change, so a cached copy needs no request to the store.
    pub async fn content(&self, digest: &Digest) -> Result<Option<ManifestContent>, RegistryError> {
        if let Some(cached) = self.cache.manifest(digest) {
            return Ok(Some(ManifestContent::cached(cached)));
        }
        let content = self.bytes(digest).await?;
        if let Some(content) = &content {
            self.cache.insert_manifest(digest, &content.bytes);
        }
        Ok(content)
    }

    /// The bytes for a reader that must not displace what pulls need from the cache. Damaged ones count as missing.
    pub async fn peek(&self, digest: &Digest) -> Result<Option<ManifestContent>, RegistryError> {
        match self.cache.manifest(digest) {
            Some(cached) => Ok(Some(ManifestContent::cached(cached))),
            None => Ok(self.bytes(digest).await?.filter(|it| it.matches(digest))),
        }
    }

    /// The digests that a manifest references. `None` if it is missing or damaged.
    pub async fn references(&self, digest: &Digest) -> Result<Option<References>, RegistryError> {
        Ok(self.peek(digest).await?.map(|it| References::of(&it)))
    }

    /// The digests of a manifest and of all manifests below it. A missing or damaged one counts as having none below it.
    pub async fn tree(&self, root: &Digest) -> Result<Vec<Digest>, RegistryError> {
        let read = |digest: Digest| async move {
            let references = self.references(&digest).await?.unwrap_or_default();
            Ok::<_, RegistryError>((digest, references.manifests))
        };
        let all = walk_children_first(root, read).await?;
        Ok(all.into_iter().rev().collect())
    }

    pub async fn bytes(&self, digest: &Digest) -> Result<Option<ManifestContent>, RegistryError> {
        self.bytes_with_slot(digest, None).await
    }

    /// Reads a manifest, and acquires the slot before a large one.
    pub async fn bytes_with_slot(
        &self,
        digest: &Digest,
        slot: Option<&Slot<'_>>,
    ) -> Result<Option<ManifestContent>, RegistryError> {
        let content = match self.reads.content(digest, SMALL).await {
            Err(StoreError::TooLarge { .. }) => self.read_large(digest, slot).await,
            Ok(bytes) => Ok(ManifestContent::new(bytes, true)),
            Err(error) => Err(error.into()),
        };
        match content {
            Ok(content) => Ok(Some(content)),
            Err(RegistryError::Store(StoreError::NotFound(_))) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Reads in pieces, so that threads that wait for the disk do not each need memory for the whole manifest.
    async fn read_large(
        &self,
        digest: &Digest,
        slot: Option<&Slot<'_>>,
    ) -> Result<ManifestContent, RegistryError> {
        if let Some(slot) = slot {
            slot.acquire().await?;
        }
        let OpenFile { size, object, .. } = self.reads.open(digest, None).await?;
        let length = usize::try_from(size).unwrap_or(usize::MAX);
        if length > READ_LIMIT {
            let (path, limit) = (layout::blob_data(digest), READ_LIMIT);
            return Err(StoreError::TooLarge { path, limit }.into());
        }
        let room = self.memory.wait(size).await?;
        let mut whole = Vec::with_capacity(length);
        let mut pieces = object.read(0..size);
        while let Some(piece) = pieces.try_next().await? {
            whole.extend_from_slice(&piece);
        }
        Ok(ManifestContent {
            _permit: Some(room),
            ..ManifestContent::new(whole.into(), true)
        })
    }
}
