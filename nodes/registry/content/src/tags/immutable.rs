//! Immutable tags: of all pushes of a tag, one chooses its image.
//!
//! The store decides, also between nodes: it creates the tag's file only if none exists, however long a node was paused
//! after it had looked. Each push reads the tag afterwards, and so learns which one succeeded. Where a store cannot
//! create a file only once, pushes wait for each other: those of a process here, those of nodes at a [`CreationLock`].

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

use roadstead_oci::{Digest, Name, Tag};
use roadstead_storage_driver::{Existing, Expected, FencedPut, layout};
use tokio::sync::{Mutex, MutexGuard, OnceCell};

use super::Tags;
use super::creation_lock::CreationLock;
use crate::backend::admission::Admission;
use crate::backend::links::link_to;
use crate::error::RegistryError;

/// Number of locks. Repositories with the same lock wait for each other's pushes of immutable tags.
const STRIPES: usize = 64;

/// Separates the pushes of this process.
#[derive(Debug, Clone)]
pub(crate) struct TagCreations {
    stripes: Arc<[Mutex<()>]>,
    /// The store is tested before the first tag.
    creates_once: Arc<OnceCell<bool>>,
}

impl Default for TagCreations {
    fn default() -> Self {
        Self {
            stripes: (0..STRIPES).map(|_| Mutex::default()).collect(),
            creates_once: Arc::default(),
        }
    }
}

impl TagCreations {
    async fn lock(&self, name: &Name) -> MutexGuard<'_, ()> {
        let mut hasher = DefaultHasher::new();
        name.hash(&mut hasher);
        let stripe = hasher.finish() % STRIPES as u64;
        self.stripes[usize::try_from(stripe).unwrap_or(0)]
            .lock()
            .await
    }
}

impl Tags {
    pub fn is_immutable(&self, name: &Name, tag: &Tag) -> bool {
        self.backend.immutable.contains(name, tag)
    }

    /// Fails if one of these tags is immutable and has another image, or can be restored with another one.
    pub(crate) async fn refuse_replacement(
        &self,
        name: &Name,
        digest: &Digest,
        tags: &[Tag],
    ) -> Result<(), RegistryError> {
        for tag in tags {
            // Retention lists a tag before it removes it: so the lists are read second.
            if self.is_immutable(name, tag) && !self.check_one(name, digest, tag).await? {
                Box::pin(self.refuse_restorable(name, digest, tag)).await?;
            }
        }
        Ok(())
    }

    /// Creates immutable tags, or finds that they have this image.
    pub(super) async fn create(
        &self,
        admission: &Admission,
        (name, digest, tags): (&Name, &Digest, &[Tag]),
    ) -> Result<(), RegistryError> {
        if tags.is_empty() {
            return Ok(());
        }
        let _turn = self.creations.lock(name).await;
        let lock = self.lock_between_nodes(admission, name).await?;
        let free = self.check_free(name, digest, tags).await;
        if free.is_ok() {
            let writes = tags.iter().map(|tag| FencedPut {
                put: link_to(layout::tag_current(name, tag), digest),
                existing: Existing::Keep,
            });
            self.backend
                .write_links(admission, writes.collect())
                .await?;
        }
        if let Some(lock) = lock {
            lock.release().await;
        }
        free?;
        self.check_free(name, digest, tags).await
    }

    pub(super) async fn creates_once(&self) -> Result<bool, RegistryError> {
        let test = || self.backend.store.creates_once();
        Ok(*self.creations.creates_once.get_or_try_init(test).await?)
    }

    /// `None` where the store decides, and for a process that is alone on its store.
    async fn lock_between_nodes(
        &self,
        admission: &Admission,
        name: &Name,
    ) -> Result<Option<CreationLock>, RegistryError> {
        let backend = &self.backend;
        if backend.lease.is_unlimited() || self.creates_once().await? {
            return Ok(None);
        }
        let lock = Box::pin(CreationLock::acquire(backend, name, admission.epoch()?));
        Ok(Some(lock.await?))
    }

    async fn check_free(
        &self,
        name: &Name,
        digest: &Digest,
        tags: &[Tag],
    ) -> Result<(), RegistryError> {
        for tag in tags {
            self.check_one(name, digest, tag).await?;
        }
        Ok(())
    }

    /// Whether the tag exists; fails if it has another image. Removes a torn link, which another registry may leave in a
    /// crash: it counts as absent.
    async fn check_one(
        &self,
        name: &Name,
        digest: &Digest,
        tag: &Tag,
    ) -> Result<bool, RegistryError> {
        let link = layout::tag_current(name, tag);
        let Some((seen, content)) = self.read_version(&link).await? else {
            return Ok(false);
        };
        match layout::link_target(&content) {
            Some(current) if current == *digest => Ok(true),
            Some(_) if Box::pin(self.repair_link(name, tag, Some(digest))).await? => Ok(true),
            Some(current) => Err(RegistryError::TagImmutable {
                name: name.clone(),
                tag: tag.clone(),
                current,
            }),
            None => {
                let torn = Expected::Version(&seen);
                self.backend.store.remove_if(&link, torn).await?;
                Ok(false)
            }
        }
    }
}

#[cfg(test)]
mod tests;
