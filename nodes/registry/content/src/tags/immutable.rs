//! Immutable tags: only the first push of such a tag sets its image.
//!
//! The store decides, also between nodes: it creates the tag's file only if none exists, however long a node was paused
//! after it had looked. Each push reads the tag afterwards, and so learns which one succeeded. Where a store cannot
//! create a file only once, pushes wait for each other: those of a process here, those of nodes at a [`CreationLock`].

use std::sync::Arc;

use roadstead_images::RegistryError;
use roadstead_journal::LinkChange;
use roadstead_oci::{Digest, Name, Tag};
use roadstead_repository::list_tags;
use roadstead_storage_driver::Existing;
use tokio::sync::OnceCell;

use super::Tags;
use super::creation_lock::CreationLock;
use super::editor::TagEditor;
use crate::backend::gc_guard::GcGuard;
use crate::stripes::StripedLocks;

/// The tags that a push must not give another image.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Immutability {
    /// The immutable tags, and those that can be restored with another image. The push is refused before it stores anything.
    #[default]
    Enforced,
    /// The immutable tags that exist when the push writes them.
    EnforcedByStore,
    /// Any tag that exists, whether or not a rule names it.
    AllTags,
    Ignored,
}

/// Makes the pushes of this process take turns in creating immutable tags.
#[derive(Debug, Clone, Default)]
pub(crate) struct TagCreations {
    repositories: Arc<StripedLocks>,
    tags: Arc<StripedLocks>,
    /// Whether the store can create a file only if it is absent. Tested before the first tag is created.
    creates_once: Arc<OnceCell<bool>>,
}

impl Tags {
    pub fn is_immutable(&self, name: &Name, tag: &Tag) -> bool {
        self.backend.rules.immutable.get().contains(name, tag)
    }

    /// Fails if one of these tags is immutable and has another image, or can be restored with another one.
    pub(crate) async fn refuse_replacement(
        &self,
        name: &Name,
        digest: &Digest,
        tags: &[Tag],
    ) -> Result<(), RegistryError> {
        for tag in tags {
            // Retention notes a tag before it removes it: so the notes are read after the tag.
            if self.is_immutable(name, tag) && !self.check_one(None, name, digest, tag).await? {
                Box::pin(self.refuse_restorable(name, digest, tag)).await?;
            }
        }
        Ok(())
    }

    /// Creates immutable tags, or finds that they have this image.
    pub(super) async fn create(
        &self,
        editor: &mut TagEditor<'_>,
        guard: &GcGuard,
        name: &Name,
        digest: &Digest,
        changes: &[LinkChange],
    ) -> Result<(), RegistryError> {
        let tags: &[Tag] = &changes
            .iter()
            .filter_map(LinkChange::tag)
            .collect::<Vec<_>>();
        if tags.is_empty() {
            return Ok(());
        }
        // Nodes need no lock if the store has conditional writes, or if this process is alone on its store.
        let is_decided = self.backend.lease.is_single_registry() || self.creates_once().await?;
        // A single tag waits only for pushes that may create the same one, so a restoration creates many at a time.
        let (all, own) = (self.creations.repositories.of(name), &self.creations.tags);
        let _turn = match tags {
            [tag] if is_decided => (Some(all.read().await), own.of(&(name, tag)).write().await),
            _ => (None, all.write().await),
        };
        let lock = if is_decided {
            None
        } else {
            let epoch = guard.epoch()?;
            Some(Box::pin(CreationLock::acquire(&self.backend, name, epoch)).await?)
        };
        let free = self.check_free(editor, name, digest, tags).await;
        if free.is_ok() {
            let links = changes
                .iter()
                .map(|change| (change.clone(), Existing::Keep));
            let links = links.collect();
            editor.write(guard, digest, links, &[]).await?;
        }
        if let Some(lock) = lock {
            lock.release().await;
        }
        free?;
        self.check_free(editor, name, digest, tags).await
    }

    pub(super) async fn creates_once(&self) -> Result<bool, RegistryError> {
        let test = || self.backend.store.creates_once();
        Ok(*self.creations.creates_once.get_or_try_init(test).await?)
    }

    async fn check_free(
        &self,
        editor: &TagEditor<'_>,
        name: &Name,
        digest: &Digest,
        tags: &[Tag],
    ) -> Result<(), RegistryError> {
        for tag in tags {
            self.check_one(Some(editor), name, digest, tag).await?;
        }
        Ok(())
    }

    /// Whether the tag exists; fails if it has another image. A torn link, which another registry may leave in a crash,
    /// counts as absent: an editor removes it.
    async fn check_one(
        &self,
        editor: Option<&TagEditor<'_>>,
        name: &Name,
        digest: &Digest,
        tag: &Tag,
    ) -> Result<bool, RegistryError> {
        let Some((seen, current)) = self.read_version(name, tag).await? else {
            return Ok(false);
        };
        match current {
            Some(current) if current == *digest => Ok(true),
            Some(_) if Box::pin(self.repair_link(name, tag, Some(digest))).await? => Ok(true),
            Some(current) => Err(RegistryError::TagImmutable {
                name: name.clone(),
                tag: tag.clone(),
                current,
            }),
            None => {
                if let Some(editor) = editor {
                    editor.remove_link(tag, &seen).await?;
                }
                Ok(false)
            }
        }
    }
}

/// Protects immutable tags from deletion. A mirror's tags follow the mirrored registry, but `deletable: false` still
/// binds clients there, since the image may have been pushed earlier.
impl Tags {
    /// Whether a deletion of the tag is refused, or needs a warning.
    pub fn is_protected(&self, name: &Name, tag: &Tag) -> bool {
        self.backend.rules.immutable.get().is_undeletable(name, tag)
            || (self.is_immutable(name, tag) && !self.backend.is_mirrored(name))
    }

    /// As `check_deletable`, for a tag that is removed with its manifest. Mirrors are exempt, since they must evict.
    pub(crate) fn check_removable(&self, name: &Name, tag: &Tag) -> Result<(), RegistryError> {
        if self.backend.is_mirrored(name) {
            return Ok(());
        }
        self.check_deletable(name, tag)
    }

    /// Fails for a tag of a rule with `deletable: false`.
    pub fn check_deletable(&self, name: &Name, tag: &Tag) -> Result<(), RegistryError> {
        if self.backend.rules.immutable.get().is_undeletable(name, tag) {
            let (name, tag) = (name.clone(), tag.clone());
            return Err(RegistryError::TagUndeletable { name, tag });
        }
        Ok(())
    }

    /// The immutable tags that the repository has.
    pub async fn immutable_tags(&self, name: &Name) -> Result<Vec<Tag>, RegistryError> {
        if !self.backend.rules.immutable.get().has_repository(name) {
            return Ok(Vec::new());
        }
        let mut tags = list_tags(&*self.backend.store, name, None, usize::MAX).await?;
        tags.retain(|tag| self.is_protected(name, tag));
        Ok(tags)
    }
}

#[cfg(test)]
mod tests;
