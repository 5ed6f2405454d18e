//! Tags: listed in byte order, a page at a time, and deleted.

mod creation_lock;
pub(crate) mod editor;
pub(crate) mod immutable;
pub(crate) mod moves;
pub(crate) mod removal_fence;
mod repair;
pub(crate) mod repetitions;
mod restorable;
pub(crate) mod writer;

use roadstead_cache::TagChange;
use roadstead_images::{Missing, Page, RegistryError};
use roadstead_journal::LinkChange;
use roadstead_oci::{Digest, Name, Reference, Tag};
use roadstead_repository::list_tags;
use roadstead_storage_driver::{FileVersion, StoreError, layout};

use crate::backend::Backend;
use crate::changes::{Origin, TagUpdate};
use immutable::TagCreations;
use removal_fence::FencedTags;
use writer::TagEdit;

/// Tags that a request lists before it needs a slot.
const SHORT_LIST: usize = 1000;

/// The tags of all repositories: `/v2/<name>/tags/list`.
#[derive(Debug, Clone)]
pub struct Tags {
    backend: Backend,
    creations: TagCreations,
    fenced: FencedTags,
}

impl Tags {
    pub(crate) fn new(backend: Backend) -> Self {
        Self {
            backend,
            creations: TagCreations::default(),
            fenced: FencedTags::default(),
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

    /// Removes a tag, unless it points to another manifest than the `expected` one, and returns whether it did. The
    /// manifest stays, with its other tags.
    pub async fn delete(
        &self,
        name: &Name,
        tag: &Tag,
        expected: Option<&Digest>,
        origin: &Origin,
    ) -> Result<bool, RegistryError> {
        self.backend.check_deletion()?;
        self.check_deletable(name, tag)?;
        self.remove(name, tag, expected, origin).await
    }

    /// As [`delete`](Self::delete), also where clients may not delete.
    pub async fn remove(
        &self,
        name: &Name,
        tag: &Tag,
        expected: Option<&Digest>,
        origin: &Origin,
    ) -> Result<bool, RegistryError> {
        let epoch = self.backend.lease.epoch();
        let began = self.backend.journal.now();
        let Some((seen, old)) = self.read_version(name, tag).await? else {
            // An earlier attempt may have ended before it reported the removal.
            self.backend
                .caches
                .lookups
                .drop_tag(name, tag, TagChange::Removed);
            return Err(RegistryError::manifest_unknown(
                name,
                tag,
                Missing::TagUnknown,
            ));
        };
        if expected.is_some() && expected != old.as_ref() {
            return Ok(false);
        }
        let change = LinkChange::new(Reference::Tag(tag.clone()), old.clone(), None);
        let mut update = TagUpdate::new(name, origin);
        update.announced = old;
        update.epoch = epoch;
        let edit = TagEdit::new(move |editor| {
            Box::pin(async move {
                // The history must see that a push since the read has overlapped the deletion.
                editor.intent.context.began = began;

                let fencing = self.fence(name, std::slice::from_ref(tag));
                let (fence, recorded) = tokio::join!(fencing, editor.record(vec![change.clone()]));
                let fence = fence?;
                recorded?;

                editor.remove(&fence, vec![(change.clone(), seen)]).await?;
                // Reports the deletion even if a push has moved the tag meanwhile: that push counts as the later request.
                editor.changes = vec![change];
                Ok(())
            })
        });
        self.apply(update, vec![edit]).await.map(|_| true)
    }

    /// Reads a tag's version, then its digest, so that a removal fails if the tag moves in between. A damaged link has
    /// no digest.
    pub async fn read_version(
        &self,
        name: &Name,
        tag: &Tag,
    ) -> Result<Option<(FileVersion, Option<Digest>)>, RegistryError> {
        let (store, link) = (&self.backend.store, layout::tag_current(name, tag));
        let seen = store.versions(std::slice::from_ref(&link)).await?.pop();
        let digest = match store.get(&link, layout::LINK_LIMIT).await {
            Ok(content) => layout::link_target(&content),
            Err(StoreError::TooLarge { .. }) => None,
            Err(StoreError::NotFound(_)) => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        Ok(seen.map(|seen| (seen, digest)))
    }

    /// Fails if the repository has no `_manifests` directory: it never had a manifest, or was deleted.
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
