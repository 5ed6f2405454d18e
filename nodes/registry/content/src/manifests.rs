//! Manifests: found by tag or digest, pushed and deleted.

mod checked;
mod children;
mod delete;
mod delete_repository;
pub(crate) mod push;
pub(crate) mod restore;
mod undeletable;

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::try_join;
use roadstead_cache::{CacheKey, CachedDescriptor, ReadGeneration};
use roadstead_images::{ManifestContent, ManifestReader, Missing, RegistryError, SMALL};
use roadstead_oci::{Digest, Manifest, Name, Reference};
use roadstead_quotas::Quotas;
use roadstead_storage_driver::{OpenFile, layout};

use crate::backend::Backend;
use crate::backend::gc_guard::{GUARD_ATTEMPTS, attempts_exhausted, data, manifest_objects};
use crate::backend::read_ahead::{LinkTarget, read_ahead};
use crate::referrers::SubjectIndex;
use crate::tags::Tags;
use checked::CheckedContent;
use delete::Deletions;

/// The manifests of all repositories: `/v2/<name>/manifests/<reference>`.
#[derive(Debug)]
pub struct Manifests {
    backend: Backend,
    pub reader: ManifestReader,
    /// The reader for pulls: equal reads at the same time share one request to the bucket.
    pull_reader: ManifestReader,
    tags: Tags,
    /// Records the subject of each manifest that is pushed.
    referrers: Arc<SubjectIndex>,
    quotas: Arc<Quotas>,
    deletions: Deletions,
}

/// A stored manifest, with the exact bytes of its push.
#[derive(Debug)]
pub struct StoredManifest {
    pub digest: Digest,
    pub media_type: Cow<'static, str>,
    pub content: ManifestContent,
}

/// The body of a response.
#[derive(Debug)]
pub enum ManifestBody {
    Whole(Bytes),
    Stream(OpenFile),
}

impl StoredManifest {
    /// A manifest that a mirror has fetched.
    pub fn fetched(digest: Digest, bytes: Bytes, is_stored: bool) -> Self {
        Self::of(digest, ManifestContent::new(bytes, is_stored))
    }

    fn of(digest: Digest, content: ManifestContent) -> Self {
        let media_type = content.media_type();
        Self {
            digest,
            media_type,
            content,
        }
    }
}

impl Manifests {
    pub(crate) fn new(
        backend: Backend,
        reader: ManifestReader,
        tags: Tags,
        referrers: Arc<SubjectIndex>,
        quotas: Arc<Quotas>,
    ) -> Self {
        Self {
            pull_reader: reader.through(backend.caches.reads.clone()),
            backend,
            reader,
            tags,
            referrers,
            quotas,
            deletions: Deletions::default(),
        }
    }

    pub async fn find(
        &self,
        name: &Name,
        reference: &Reference,
    ) -> Result<StoredManifest, RegistryError> {
        let unknown = |why| RegistryError::manifest_unknown(name, reference, why);
        let requested = match reference {
            Reference::Tag(tag) if self.backend.store.kind().is_bucket() => {
                // After a pause in the requests, the records of damage must be read again. That shares the tag's round trip.
                let catching_up = self.backend.health.damage.catch_up().map(Ok);
                let (digest, ()) = try_join(self.backend.pull_tag(name, tag), catching_up).await?;
                digest
            }
            Reference::Tag(tag) => self.backend.pull_tag(name, tag).await?,
            Reference::Digest(digest) => Some(digest.clone()),
        };
        let requested = requested.ok_or_else(|| unknown(Missing::TagUnknown))?;

        // A client may name any digest, such as that of a large layer in another repository. So only a tag's is read ahead.
        let reads_ahead =
            matches!(reference, Reference::Tag(_)) && self.backend.store.kind().is_bucket();
        let stored = self.guarded_manifest(name, &requested, reads_ahead).await?;
        let stored = stored.map_err(|why| match (why, reference) {
            (Missing::NotInRepository, Reference::Tag(_)) => unknown(Missing::TagWithoutManifest),
            (why, _) => unknown(why),
        })?;

        self.backend
            .caches
            .disk
            .keep(&stored.digest, &stored.content);
        Ok(stored)
    }

    /// Looks a manifest up, and makes sure that no garbage collection was removing it meanwhile.
    async fn guarded_manifest(
        &self,
        name: &Name,
        requested: &Digest,
        reads_ahead: bool,
    ) -> Result<Result<StoredManifest, Missing>, RegistryError> {
        let backend = &self.backend;
        let generation = backend.caches.lookups.read_generation();

        // The fast path needs no guard: no collection has selected anything for removal, and that stays so during the lookup.
        if let Some(state_before) = backend.unguarded_state() {
            let stored = self
                .stored_manifest(name, requested, reads_ahead, generation)
                .await?;
            if backend.unguarded_state() == Some(state_before) {
                return Ok(stored);
            }
        }

        let mut guard = backend.register_lookup(manifest_objects(name, requested));
        for _ in 0..GUARD_ATTEMPTS {
            let is_being_collected = !backend.admit(&mut guard).await?.is_empty();
            if is_being_collected {
                return Ok(Err(Missing::BeingCollected));
            }

            let lookup =
                self.stored_manifest(name, requested, reads_ahead, guard.read_generation());
            let stored = match lookup.await? {
                Ok(stored) => stored,
                Err(why) => return Ok(Err(why)),
            };

            // The link may point to another digest. The guard must then be admitted for that content, too.
            let needs_admission =
                stored.digest != *requested && guard.add_objects([data(&stored.digest)]);
            if !needs_admission && backend.is_valid(&guard)? {
                return Ok(Ok(stored));
            }
        }
        Err(attempts_exhausted())
    }

    /// Reads a manifest of the repository. The inner error says why the client is told that it is missing.
    async fn stored_manifest(
        &self,
        name: &Name,
        requested: &Digest,
        reads_ahead: bool,
        generation: ReadGeneration,
    ) -> Result<Result<StoredManifest, Missing>, RegistryError> {
        let key = CacheKey::manifest(name, requested);
        let known = self.backend.known_to_exist(&key, layout::revision_link);
        if known.await?.is_some() {
            if let Ok(content) = self.verified_content(requested).await? {
                return Ok(Ok(StoredManifest::of(requested.clone(), content)));
            }
            // The cache lists a manifest whose bytes are missing or damaged. Drop the entry, and ask the store.
            self.backend.forget(&key).await;
        }

        let link = layout::revision_link(name, requested);
        let reading = self.backend.pull_link(&link, &key, generation);
        let found = if reads_ahead {
            let content = async { Ok(self.verified_content(requested).await?.ok()) };
            Box::pin(read_ahead(reading, requested, content)).await?
        } else {
            reading.await?.map(LinkTarget::unread)
        };
        let Some(LinkTarget { digest, content }) = found else {
            return Ok(Err(Missing::NotInRepository));
        };

        let content = match content {
            Some(content) => Ok(content),
            None => self.verified_content(&digest).await?,
        };
        let content = match content {
            Ok(content) => content,
            Err(why) => return Ok(Err(why)),
        };

        let stored = StoredManifest::of(digest, content);
        if stored.digest == *requested {
            let descriptor = CachedDescriptor {
                size: stored.content.len() as u64,
                media_type: stored.media_type.clone(),
            };
            self.backend
                .caches
                .lookups
                .insert(generation, &key, &descriptor);
        }
        Ok(Ok(stored))
    }

    /// The bytes of a manifest, if they match its digest.
    async fn verified_content(
        &self,
        digest: &Digest,
    ) -> Result<Result<ManifestContent, Missing>, RegistryError> {
        if self.backend.health.damage.is_damaged(digest).await? {
            return Ok(Err(Missing::Damaged));
        }

        match self.pull_reader.content(digest).await? {
            Some(content) if content.is_cached() => Ok(Ok(content)),
            Some(content) if content.matches(digest) => {
                if content.len() <= SMALL
                    && let Ok(manifest) = Manifest::parse(&content, None)
                {
                    self.backend.health.damage.remember_sizes(&manifest);
                }
                Ok(Ok(content))
            }
            Some(_mismatching) => Ok(Err(self.backend.confirm_damage(digest).await?)),
            None => Ok(Err(Missing::NoBytes)),
        }
    }

    /// The body of a response. A large manifest is streamed from the store, so that a slow client does not hold it in memory.
    pub async fn send(
        &self,
        digest: &Digest,
        content: ManifestContent,
    ) -> Result<ManifestBody, RegistryError> {
        if content.len() <= SMALL || !content.is_stored {
            return Ok(ManifestBody::Whole(content.bytes));
        }

        let opened = self.backend.caches.reads.open(digest, None).await?;
        let checked = CheckedContent::new(opened.object, digest, &self.backend);
        if opened.size != content.len() as u64 {
            // The stored file differs from the verified bytes. Have it checked for damage, and send the bytes from memory.
            checked.examine();
            return Ok(ManifestBody::Whole(content.bytes));
        }

        Ok(ManifestBody::Stream(OpenFile {
            object: Box::new(checked),
            ..opened
        }))
    }
}

#[cfg(test)]
mod tests;
