//! Tags: listed in byte order, a page at a time, and deleted.

mod changes;
mod creation_lock;
pub(crate) mod immutable;
pub(crate) mod moves;
mod repair;
mod restorable;
mod undeletable;

use bytes::Bytes;
use roadstead_cache::TagChange;
use roadstead_oci::{Digest, Name, Tag};
use roadstead_repository::list_tags;
use roadstead_storage_driver::{Expected, FileVersion, StoreError, StorePath, layout};

use crate::backend::admission::revision;
use crate::backend::removal::end_announced_removal;
use crate::backend::{Backend, ContentChange};
use crate::error::RegistryError;
use crate::missing::Missing;
use immutable::TagCreations;
use restorable::RestorableTags;

/// Tags that a request lists before it needs a slot.
const SHORT_LIST: usize = 1000;

/// A page of a list.
#[derive(Debug, PartialEq, Eq)]
pub struct Page<T> {
    pub items: Vec<T>,
    pub more: bool,
}

impl<T> Default for Page<T> {
    fn default() -> Self {
        Self {
            items: Vec::new(),
            more: false,
        }
    }
}

impl<T> Page<T> {
    /// Makes a page of `limit` items, out of up to `limit + 1`.
    pub fn cut(mut items: Vec<T>, limit: usize) -> Self {
        let more = items.len() > limit;
        items.truncate(limit);
        Self { items, more }
    }
}

/// The tags of all repositories: `/v2/<name>/tags/list`.
#[derive(Debug, Clone)]
pub struct Tags {
    backend: Backend,
    creations: TagCreations,
    restorable: RestorableTags,
}

impl Tags {
    pub(crate) fn new(backend: Backend) -> Self {
        Self {
            backend,
            creations: TagCreations::default(),
            restorable: RestorableTags::default(),
        }
    }

    /// At most `limit` tags after `last`.
    pub async fn list(
        &self,
        name: &Name,
        last: Option<&str>,
        limit: usize,
    ) -> Result<Page<Tag>, RegistryError> {
        let wanted = if limit == 0 {
            0
        } else {
            limit.saturating_add(1)
        };
        let (store, slot) = (&*self.backend.store, self.backend.slots.long_list());
        let mut tags = list_tags(store, name, last, wanted.min(SHORT_LIST + 1)).await?;
        if tags.is_empty() {
            self.check_repository(name).await?;
        } else if tags.len() > SHORT_LIST && tags.len() < wanted {
            slot.acquire().await?;
            let after = tags.last().map(Tag::as_str);
            let rest = list_tags(store, name, after, wanted - tags.len()).await?;
            tags.extend(rest);
        }
        Ok(Page::cut(tags, limit))
    }

    /// Removes a tag. The manifest stays, with its other tags.
    pub async fn delete(&self, name: &Name, tag: &Tag) -> Result<(), RegistryError> {
        self.delete_if(name, tag, |_target| true).await.map(drop)
    }

    /// Removes a tag if it still points to this manifest, and returns whether it did.
    pub async fn delete_unmoved(
        &self,
        name: &Name,
        tag: &Tag,
        digest: &Digest,
    ) -> Result<bool, RegistryError> {
        self.delete_if(name, tag, |target| target == Some(digest))
            .await
    }

    async fn delete_if(
        &self,
        name: &Name,
        tag: &Tag,
        is_meant: impl FnOnce(Option<&Digest>) -> bool + Send,
    ) -> Result<bool, RegistryError> {
        self.backend.check_deletion()?;
        self.check_deletable(name, tag)?;
        let link = layout::tag_current(name, tag);
        let Some((seen, content)) = self.read_version(&link).await? else {
            // An earlier attempt may have ended before it reported the removal.
            self.backend.cache.drop_tag(name, tag, TagChange::Removed);
            return Err(RegistryError::manifest_unknown(
                name,
                tag,
                Missing::TagUnknown,
            ));
        };
        let target = layout::link_target(&content);
        if !is_meant(target.as_ref()) {
            return Ok(false);
        }
        let announced = match target {
            Some(digest) => {
                self.backend
                    .announce_removal(revision(name, &digest))
                    .await?
            }
            None => None,
        };
        let removed = async {
            // A tag that moved since it was read was pushed after this deletion, even if it points to the same
            // manifest.
            if self
                .backend
                .store
                .remove_if(&link, Expected::Version(&seen))
                .await?
            {
                self.remove_history(name, tag).await?;
            }
            Ok(())
        };
        let removed = removed.await;
        let tags = std::slice::from_ref(tag);
        self.report_removed(name, tags).await;
        self.backend
            .report_change(name, ContentChange::Deleted(None, tags))
            .await;
        end_announced_removal(announced, removed).await?;
        Ok(true)
    }

    /// Removes the history that the CNCF registry keeps of each tag. Without the tag it is unused; a concurrent push of
    /// the tag may lose a part of it.
    pub async fn remove_history(&self, name: &Name, tag: &Tag) -> Result<(), RegistryError> {
        let history = layout::tag_indexes(name, tag);
        self.backend.store.remove_if_exists(&history).await?;
        Ok(self.backend.store.prune(&layout::tag(name, tag)).await?)
    }

    /// The version of a tag, and then its content: if it moves in between, its removal fails.
    pub async fn read_version(
        &self,
        link: &StorePath,
    ) -> Result<Option<(FileVersion, Bytes)>, RegistryError> {
        let seen = self
            .backend
            .store
            .versions(std::slice::from_ref(link))
            .await?;
        match self.backend.store.get(link, layout::LINK_LIMIT).await {
            Ok(content) => Ok(seen.into_iter().next().map(|seen| (seen, content))),
            // It holds no digest, like an empty one.
            Err(StoreError::TooLarge { .. }) => {
                Ok(seen.into_iter().next().map(|seen| (seen, Bytes::new())))
            }
            Err(StoreError::NotFound(_)) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Fails if the repository never had a manifest.
    pub(crate) async fn check_repository(&self, name: &Name) -> Result<(), RegistryError> {
        if self.backend.exists(&layout::manifests(name)).await? {
            Ok(())
        } else {
            Err(RegistryError::NameUnknown(name.clone()))
        }
    }
}

#[cfg(test)]
mod tests;
