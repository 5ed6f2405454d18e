//! Deleting manifests with their tags. Only links are removed: the garbage collection removes the bytes.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use roadstead_cache::CacheKey;
use roadstead_oci::{Digest, Name, Tag};
use roadstead_repository::read_tags;
use roadstead_storage_driver::{Expected, StorePath, layout};
use tokio::sync::{RwLock, RwLockReadGuard};

use super::Manifests;
use crate::backend::ContentChange;
use crate::backend::admission::revision;
use crate::backend::removal::end_announced_removal;
use crate::cache_invalidation::AnnouncedRemoval;
use crate::error::RegistryError;
use crate::missing::Missing;

/// Number of locks. Repositories with the same lock wait for each other's deletions.
const STRIPES: usize = 256;

/// Separates the deletion of a manifest from pushes to its repository: the deletion finds its tags by reading them, and
/// a tag that moved meanwhile must stay. That is enough within one process; in a cluster the metadata service fences
/// the removal.
///
/// Reading all tags takes long and no lock: each tag is read again under the lock before it is removed, and pushes
/// report the tags that they set meanwhile.
#[derive(Debug)]
pub(crate) struct Deletions {
    locks: Box<[RwLock<()>]>,
    under_way: Mutex<Vec<Arc<Deletion>>>,
}

/// A deletion in progress.
#[derive(Debug)]
struct Deletion {
    name: Name,
    digest: Digest,
    /// Tags that pushes pointed to the manifest since the deletion began.
    tagged: Mutex<Vec<Tag>>,
    /// Tags that the deletion removed.
    untagged: Mutex<Vec<Tag>>,
}

impl Default for Deletions {
    fn default() -> Self {
        Self {
            locks: (0..STRIPES).map(|_| RwLock::new(())).collect(),
            under_way: Mutex::default(),
        }
    }
}

impl Deletions {
    fn of(&self, name: &Name) -> &RwLock<()> {
        let mut hasher = DefaultHasher::new();
        name.hash(&mut hasher);
        let stripe = hasher.finish() % STRIPES as u64;
        &self.locks[usize::try_from(stripe).unwrap_or(0)]
    }

    /// Locks the repository against the deletion of manifests.
    pub(crate) async fn hold_off(&self, name: &Name) -> RwLockReadGuard<'_, ()> {
        self.of(name).read().await
    }

    /// Reports tags that a push pointed to a manifest. The caller holds the lock of [`hold_off`](Self::hold_off).
    pub(crate) fn report_tags(&self, name: &Name, digest: &Digest, tags: &[Tag]) {
        for deletion in lock(&self.under_way).iter() {
            if deletion.name == *name && deletion.digest == *digest {
                lock(&deletion.tagged).extend_from_slice(tags);
            }
        }
    }

    fn begin(&self, name: &Name, digest: &Digest) -> DeletionGuard<'_> {
        let deletion = Arc::new(Deletion {
            name: name.clone(),
            digest: digest.clone(),
            tagged: Mutex::default(),
            untagged: Mutex::default(),
        });
        lock(&self.under_way).push(Arc::clone(&deletion));
        DeletionGuard {
            deletions: self,
            deletion,
        }
    }
}

/// Receives the reports of pushes until it is dropped.
struct DeletionGuard<'a> {
    deletions: &'a Deletions,
    deletion: Arc<Deletion>,
}

impl Drop for DeletionGuard<'_> {
    fn drop(&mut self) {
        lock(&self.deletions.under_way).retain(|other| !Arc::ptr_eq(other, &self.deletion));
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

/// Tags that are removed in one step.
const STEP: usize = 1000;

impl Manifests {
    /// Removes a manifest from the repository, and the tags that point to it. `untagged` gets the removed tags, even if
    /// the deletion fails.
    ///
    /// The tags go first: an interrupted deletion can be repeated.
    pub async fn delete(
        &self,
        name: &Name,
        digest: &Digest,
        untagged: &mut Vec<Tag>,
    ) -> Result<(), RegistryError> {
        self.check_deletable(name, digest).await?;
        let removed = self.remove(name, digest, untagged).await?;
        removed
            .ok_or_else(|| RegistryError::manifest_unknown(name, digest, Missing::NotInRepository))
    }

    /// Removes a manifest and its tags, whether clients may delete or not. `None` if the manifest does not exist.
    pub async fn remove(
        &self,
        name: &Name,
        digest: &Digest,
        untagged: &mut Vec<Tag>,
    ) -> Result<Option<()>, RegistryError> {
        let announced = self
            .backend
            .announce_removal(revision(name, digest))
            .await?;
        let under_way = self.deletions.begin(name, digest);
        let removed = self.delete_links(&under_way.deletion, announced.as_ref());
        let removed = removed.await;
        let before = untagged.len();
        untagged.append(&mut lock(&under_way.deletion.untagged));
        drop(under_way);
        self.tags.report_removed(name, &untagged[before..]).await;
        let manifest = (!matches!(removed, Ok(None))).then_some(digest);
        let change = ContentChange::Deleted(manifest, &untagged[before..]);
        self.backend.report_change(name, change).await;
        end_announced_removal(announced, removed).await
    }

    /// `None` if the manifest does not exist.
    async fn delete_links(
        &self,
        deletion: &Deletion,
        announced: Option<&AnnouncedRemoval>,
    ) -> Result<Option<()>, RegistryError> {
        let Deletion { name, digest, .. } = deletion;
        let link = layout::revision_link(name, digest);
        if !self.backend.exists(&link).await? {
            return Ok(None);
        }
        self.remove_tags(deletion).await?;
        let locked = self.deletions.of(name).write().await;
        let pushed_since = std::mem::take(&mut *lock(&deletion.tagged));
        for tag in pushed_since {
            self.remove_unmoved_tag(deletion, &tag).await?;
        }
        let key = CacheKey::manifest(name, digest);
        let directory = layout::revision(name, digest);
        let removed = self.backend.remove_cached(&key, &directory, announced);
        let removed = removed.await?;
        drop(locked);
        if removed.is_some() && !self.backend.lease.is_unlimited() {
            // Other nodes may have tagged the manifest since it was listed. A push that comes now finds it deleted.
            self.remove_tags(deletion).await?;
        }
        Ok(removed)
    }

    /// Reads all tags and removes those that point to the manifest, in steps: a push to the repository waits for one
    /// step at most.
    async fn remove_tags(&self, deletion: &Deletion) -> Result<(), RegistryError> {
        let Deletion { name, digest, .. } = deletion;
        let mut tags = read_tags(&*self.backend.store, name).await?;
        tags.retain(|entry| entry.target.as_ref() == Some(digest));
        let mut tags: Vec<Tag> = tags.into_iter().filter_map(|it| it.tag()).collect();
        tags.sort_unstable();
        for batch in tags.chunks(STEP) {
            let _locked = self.deletions.of(name).write().await;
            self.remove_unmoved_tags(deletion, batch).await?;
        }
        Ok(())
    }

    async fn remove_unmoved_tags(
        &self,
        deletion: &Deletion,
        tags: &[Tag],
    ) -> Result<(), RegistryError> {
        let Deletion { name, digest, .. } = deletion;
        for tag in tags {
            // It may have been pushed since the deletion was admitted.
            self.tags.check_removable(name, tag)?;
        }
        let directories = tags.iter().map(|tag| layout::tag(name, tag));
        let directories: Vec<StorePath> = directories.collect();
        let content = digest.to_string();
        let (file, beside) = (layout::CURRENT_LINK, layout::INDEXES);
        let removed =
            self.backend
                .store
                .remove_each_if(&directories, file, content.as_bytes(), beside);
        for (tag, removed) in tags.iter().zip(removed.await?) {
            if removed {
                lock(&deletion.untagged).push(tag.clone());
            } else {
                // The tag moved, or has the digest in another spelling.
                self.remove_unmoved_tag(deletion, tag).await?;
            }
        }
        Ok(())
    }

    /// Removes a tag unless it has moved: the store compares it again when it removes it.
    async fn remove_unmoved_tag(
        &self,
        deletion: &Deletion,
        tag: &Tag,
    ) -> Result<(), RegistryError> {
        let Deletion { name, digest, .. } = deletion;
        let link = layout::tag_current(name, tag);
        let Some((seen, content)) = self.tags.read_version(&link).await? else {
            return Ok(());
        };
        if layout::link_target(&content).as_ref() != Some(digest) {
            return Ok(());
        }
        self.tags.check_removable(name, tag)?;
        let seen = Expected::Version(&seen);
        if self.backend.store.remove_if(&link, seen).await? {
            lock(&deletion.untagged).push(tag.clone());
            self.tags.remove_history(name, tag).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
