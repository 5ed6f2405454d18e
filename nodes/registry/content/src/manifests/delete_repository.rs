//! Deleting a repository: all its tags, and then all its manifests.

use futures::{StreamExt as _, stream};
use roadstead_oci::{Algorithm, Digest, Name, Tag};
use roadstead_storage_driver::{Optional as _, ScanContent, layout};

use super::Manifests;
use crate::error::RegistryError;

/// Names that are read together, and deletions at a time: most of their time is spent waiting for the disk.
const PAGE: usize = 1000;
const AT_ONCE: usize = 8;

/// The tags and manifests that a deletion has removed so far.
#[derive(Debug, Default)]
pub struct DeletedContent {
    pub tags: Vec<Tag>,
    pub manifests: Vec<Digest>,
}

impl Manifests {
    /// Removes each tag and each manifest as a request of its own would, so that the same fences hold for concurrent
    /// pushes. Ends early when a tag appears after the tags were removed, and when `is_stopping`; the call can be
    /// repeated.
    pub async fn delete_repository(
        &self,
        name: &Name,
        deleted: &mut DeletedContent,
        is_stopping: &(dyn Fn() -> bool + Send + Sync),
    ) -> Result<(), RegistryError> {
        self.backend.check_deletion()?;
        if let Some(tag) = self.tags.undeletable_tags(name).await?.first() {
            self.tags.check_deletable(name, tag)?;
        }
        self.delete_tags(name, deleted, is_stopping).await?;
        for algorithm in Algorithm::ALL {
            self.delete_manifests(name, algorithm, deleted, is_stopping)
                .await?;
        }
        // Only empty directories go: with them, the repository disappears from the catalog.
        self.backend.store.prune(&layout::manifests(name)).await?;
        Ok(())
    }

    async fn delete_tags(
        &self,
        name: &Name,
        deleted: &mut DeletedContent,
        is_stopping: &(dyn Fn() -> bool + Send + Sync),
    ) -> Result<(), RegistryError> {
        let mut after: Option<Tag> = None;
        loop {
            let after_text = after.as_ref().map(Tag::as_str);
            let page = self.tags.list(name, after_text, PAGE).await?;
            after = page.items.last().cloned();
            let mut deletions = stream::iter(page.items)
                .map(|tag| async move {
                    let result = self.tags.delete(name, &tag).await;
                    (tag, result)
                })
                .buffer_unordered(AT_ONCE);
            while let Some((tag, result)) = deletions.next().await {
                match result {
                    Ok(()) => deleted.tags.push(tag),
                    // Another request was faster.
                    Err(RegistryError::ManifestUnknown { .. }) => {}
                    Err(error) => return Err(error),
                }
                check_running(is_stopping)?;
            }
            if !page.more {
                return Ok(());
            }
        }
    }

    /// A new tag was not among those to delete, and any manifest may be a part of its image.
    async fn remove_unless_pushed(
        &self,
        name: &Name,
        digest: &Digest,
        untagged: &mut Vec<Tag>,
    ) -> Result<Option<()>, RegistryError> {
        let (store, directory) = (&self.backend.store, layout::tags(name));
        let tags = store
            .scan(&directory, layout::CURRENT_LINK, ScanContent::Nothing)
            .await?;
        if tags
            .iter()
            .any(|it| it.file.is_some() && it.name.parse::<Tag>().is_ok())
        {
            return Err(RegistryError::Busy(
                "the deletion has stopped, since a client pushed a tag to the repository",
            ));
        }
        self.remove(name, digest, untagged).await
    }

    async fn delete_manifests(
        &self,
        name: &Name,
        algorithm: Algorithm,
        deleted: &mut DeletedContent,
        is_stopping: &(dyn Fn() -> bool + Send + Sync),
    ) -> Result<(), RegistryError> {
        let Ok(directory) = layout::revisions(name).join(algorithm.as_str()) else {
            return Ok(());
        };
        let mut after: Option<String> = None;
        loop {
            let store = &self.backend.store;
            let page = store.list(&directory, after.as_deref(), PAGE).await;
            let page = page.optional()?.unwrap_or_default();
            let Some(last) = page.last() else {
                return Ok(());
            };
            after = Some(last.name.clone());
            let digests = page.into_iter();
            let digests =
                digests.filter_map(|entry| Digest::from_parts(algorithm, &entry.name).ok());
            let mut deletions = stream::iter(digests)
                .map(|digest| async move {
                    let mut untagged = Vec::new();
                    let result = self
                        .remove_unless_pushed(name, &digest, &mut untagged)
                        .await;
                    (digest, untagged, result)
                })
                .buffer_unordered(AT_ONCE);
            while let Some((digest, mut untagged, result)) = deletions.next().await {
                deleted.tags.append(&mut untagged);
                if result?.is_some() {
                    deleted.manifests.push(digest);
                }
                check_running(is_stopping)?;
            }
        }
    }
}

fn check_running(is_stopping: &(dyn Fn() -> bool + Send + Sync)) -> Result<(), RegistryError> {
    if is_stopping() {
        return Err(RegistryError::Busy("the registry is stopping"));
    }
    Ok(())
}
