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
use roadstead_cache::{CacheKey, CachedDescriptor, ReadGeneration};
use roadstead_oci::{Digest, Manifest, Name, Reference};
use roadstead_storage_driver::{OpenFile, layout};

use crate::backend::Backend;
use crate::backend::gc_guard::{GUARD_ATTEMPTS, attempts_exhausted, data, manifest_objects};
use crate::error::RegistryError;
use crate::manifest_reader::{ManifestContent, ManifestReader};
use crate::memory_budget::SMALL;
use crate::missing::Missing;
use crate::referrers::SubjectIndex;
use crate::tags::Tags;
use crate::usage::Quotas;
use checked::CheckedContent;
use delete::Deletions;

/// The manifests of all repositories: `/v2/<name>/manifests/<reference>`.
#[derive(Debug)]
pub struct Manifests {
    backend: Backend,
    pub reader: ManifestReader,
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
            pull_reader: reader.through(backend.reads.clone()),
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
            Reference::Tag(tag) => self.backend.pull_tag(name, tag).await?,
            Reference::Digest(digest) => Some(digest.clone()),
        };
        let requested = requested.ok_or_else(|| unknown(Missing::TagUnknown))?;
        let stored = self.guarded_manifest(name, &requested).await?;
        let stored = stored.map_err(|why| match (why, reference) {
            (Missing::NotInRepository, Reference::Tag(_)) => unknown(Missing::TagWithoutManifest),
            (why, _) => unknown(why),
        })?;
        self.backend.disk.keep(&stored.digest, &stored.content);
        Ok(stored)
    }

    /// Looks a manifest up, safe from the garbage collection.
    async fn guarded_manifest(
        &self,
        name: &Name,
        requested: &Digest,
    ) -> Result<Result<StoredManifest, Missing>, RegistryError> {
        let backend = &self.backend;
        let generation = backend.cache.read_generation();
        if let before @ Some(_) = backend.unguarded_state() {
            let stored = self.stored_manifest(name, requested, generation).await?;
            if backend.unguarded_state() == before {
                return Ok(stored);
            }
        }
        let mut guard = backend.register_lookup(manifest_objects(name, requested));
        for _ in 0..GUARD_ATTEMPTS {
            if !backend.admit(&mut guard).await?.is_empty() {
                return Ok(Err(Missing::BeingCollected));
            }
            let stored = self.stored_manifest(name, requested, guard.read_generation());
            let stored = match stored.await? {
                Ok(stored) => stored,
                missing => return Ok(missing),
            };
            let is_wider = stored.digest != *requested && guard.add_objects([data(&stored.digest)]);
            if !is_wider && backend.is_valid(&guard)? {
                return Ok(Ok(stored));
            }
        }
        Err(attempts_exhausted())
    }

    async fn stored_manifest(
        &self,
        name: &Name,
        requested: &Digest,
        generation: ReadGeneration,
    ) -> Result<Result<StoredManifest, Missing>, RegistryError> {
        let key = CacheKey::manifest(name, requested);
        let known = self.backend.known_to_exist(&key, layout::revision_link);
        if known.await?.is_some() {
            if let Ok(content) = self.sound_content(requested).await? {
                return Ok(Ok(StoredManifest::of(requested.clone(), content)));
            }
            self.backend.forget(&key).await;
        }
        let link = layout::revision_link(name, requested);
        let Some(digest) = self.backend.pull_link(&link, &key, generation).await? else {
            return Ok(Err(Missing::NotInRepository));
        };
        let content = match self.sound_content(&digest).await? {
            Ok(content) => content,
            Err(why) => return Ok(Err(why)),
        };
        let stored = StoredManifest::of(digest, content);
        if stored.digest == *requested {
            let descriptor = CachedDescriptor {
                size: stored.content.len() as u64,
                media_type: stored.media_type.clone(),
            };
            self.backend.cache.insert(generation, &key, &descriptor);
        }
        Ok(Ok(stored))
    }

    /// The bytes of a manifest, if they match its digest.
    async fn sound_content(
        &self,
        digest: &Digest,
    ) -> Result<Result<ManifestContent, Missing>, RegistryError> {
        if self.backend.damage.is_damaged(digest).await? {
            return Ok(Err(Missing::Damaged));
        }
        match self.pull_reader.content(digest).await? {
            Some(content) if content.is_cached() => Ok(Ok(content)),
            Some(content) if content.matches(digest) => {
                if content.len() <= SMALL
                    && let Ok(manifest) = Manifest::parse(&content, None)
                {
                    self.backend.damage.remember_sizes(&manifest);
                }
                Ok(Ok(content))
            }
            Some(_) => Ok(Err(self.backend.confirm_damage(digest).await?)),
            None => Ok(Err(Missing::NoBytes)),
        }
    }

    /// The body for a client, which may read slowly: so a large manifest is streamed from the store.
    pub async fn send(
        &self,
        digest: &Digest,
        content: ManifestContent,
    ) -> Result<ManifestBody, RegistryError> {
        if content.len() <= SMALL || !content.is_stored {
            return Ok(ManifestBody::Whole(content.bytes));
        }
        let opened = self.backend.reads.open(digest, None).await?;
        let checked = CheckedContent::new(opened.object, digest, &self.backend);
        if opened.size != content.len() as u64 {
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
