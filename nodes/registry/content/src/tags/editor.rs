//! Writes and removes the links of tags, each after its intent.

use futures::future::join_all;
use roadstead_images::RegistryError;
use roadstead_journal::{Intent, LinkChange};
use roadstead_oci::{Digest, Name, Reference, Tag};
use roadstead_storage_driver::{
    Existing, Expected, FencedPut, FileVersion, StoreError, StorePath, layout,
};

use super::removal_fence::RemovalFence;
use crate::backend::Backend;
use crate::backend::gc_guard::GcGuard;
use crate::backend::links::link_to;
use crate::cache_invalidation::AnnouncedRemoval;

/// The outcome of removing one tag. A failed removal has a change, too, since it may still take effect.
struct TagRemoval {
    /// `None` if the tag no longer had the expected version.
    change: Option<LinkChange>,
    result: Result<(), StoreError>,
}

/// Writes and removes the tags of one repository.
#[derive(derive_more::Debug)]
#[debug("TagEditor({name})")]
pub struct TagEditor<'a> {
    backend: &'a Backend,
    name: &'a Name,
    pub(crate) announced: Option<AnnouncedRemoval>,
    /// The lease under which tags may be removed.
    pub(super) epoch: Option<u64>,
    pub(crate) intent: Intent,
    /// The changes of the running edit, in the order of their webhook events.
    pub(crate) changes: Vec<LinkChange>,
    /// None of the tags existed when the push began.
    pub(super) are_new: bool,
}

impl<'a> TagEditor<'a> {
    pub(super) fn new(backend: &'a Backend, name: &'a Name, intent: Intent) -> Self {
        Self {
            backend,
            name,
            announced: None,
            epoch: None,
            intent,
            changes: Vec::new(),
            are_new: false,
        }
    }

    /// Returns the intent, the changes that were attempted, and whether all their tags are new.
    pub(super) fn end(self) -> (Intent, Vec<LinkChange>, bool) {
        (self.intent, self.changes, self.are_new)
    }

    pub fn changes(&self) -> &[LinkChange] {
        &self.changes
    }

    /// Records changes durably before they are made. Each method that changes a link does so itself; an edit that calls this
    /// earlier, beside its reads, saves that round trip.
    pub async fn record(&mut self, changes: Vec<LinkChange>) -> Result<(), StoreError> {
        let epoch = self.epoch.unwrap_or_default();
        let in_store = self.backend.collection.store_epoch(epoch);
        Box::pin(self.intent.record(changes, in_store)).await
    }

    /// Reports a change that writes no tag, such as the deletion of a manifest.
    pub fn report(&mut self, change: LinkChange) {
        self.changes.push(change);
    }

    /// Adds the unconfirmed change of a push, unless an earlier attempt has.
    pub(crate) fn attempt(&mut self, change: LinkChange) {
        if self.attempted(&change).is_none() {
            self.changes.push(LinkChange {
                is_confirmed: false,
                ..change
            });
        }
    }

    fn attempted(&self, change: &LinkChange) -> Option<&LinkChange> {
        let mut attempts = self.changes.iter();
        attempts.find(|attempt| attempt.reference == change.reference)
    }

    /// Replaces the attempts of a push by its changes.
    pub(crate) fn confirm(&mut self, mut changes: Vec<LinkChange>) {
        for change in changes.iter_mut().filter(|change| change.old == change.new) {
            // A push that has started over may have read its own first write.
            if let Some(first) = self.attempted(change) {
                change.old.clone_from(&first.old);
            }
        }
        self.changes = changes;
    }

    /// Points tags to a manifest, and adds the manifest to the history that the CNCF layout keeps of each tag in `indexed`.
    /// The changes stay unconfirmed: a push may have to start over, so it confirms them at its end.
    pub(super) async fn write(
        &mut self,
        guard: &GcGuard,
        digest: &Digest,
        moves: Vec<(LinkChange, Existing)>,
        indexed: &[Tag],
    ) -> Result<(), RegistryError> {
        self.record(changes_in(&moves)).await?;
        let mut writes = Vec::new();

        // The garbage collection removes a tag's index entry together with its manifest: so an interrupted push leaves
        // no entry without a manifest.
        for tag in indexed {
            writes.push(link_to(layout::tag_index(self.name, tag, digest), digest).into());
        }

        for (change, existing) in moves {
            let Some(tag) = change.tag() else { continue };
            let put = link_to(layout::tag_current(self.name, &tag), digest);
            writes.push(FencedPut { put, existing });
            self.attempt(change);
        }

        self.backend.write_links(guard, writes).await
    }

    /// Removes the fenced tags that still have these versions, concurrently. A tag that was written since it was read stays:
    /// it counts as pushed after its removal.
    pub async fn remove(
        &mut self,
        fence: &RemovalFence,
        tags: Vec<(LinkChange, FileVersion)>,
    ) -> Result<(), RegistryError> {
        self.record(changes_in(&tags)).await?;

        let mut removals = Vec::new();
        for (change, seen) in tags {
            if let Some(tag) = change.tag() {
                removals.push(self.remove_one(fence, tag, change, seen));
            }
        }
        let finished = join_all(removals).await;

        // Records all changes before it returns the first error.
        let mut result = Ok(());
        for removal in finished {
            self.changes.extend(removal.change);
            result = result.and(removal.result);
        }
        Ok(result?)
    }

    async fn remove_one(
        &self,
        fence: &RemovalFence,
        tag: Tag,
        mut change: LinkChange,
        seen: FileVersion,
    ) -> TagRemoval {
        let removed = fence.send(self.remove_link(&tag, &seen)).await;
        change.is_confirmed = removed.is_ok();

        match removed {
            Ok(true) => TagRemoval {
                change: Some(change),
                result: self.remove_history(&tag).await,
            },
            Ok(false) => TagRemoval {
                change: None,
                result: Ok(()),
            },
            Err(error) => TagRemoval {
                change: Some(change),
                result: Err(error),
            },
        }
    }

    /// Removes a link without recording a change. Call it directly only for a damaged link, which counts as absent.
    pub(super) async fn remove_link(
        &self,
        tag: &Tag,
        seen: &FileVersion,
    ) -> Result<bool, StoreError> {
        let store = &self.backend.store;
        let link = layout::tag_current(self.name, tag);
        store
            .remove_if_held(&link, Expected::Version(seen), &|| self.has_lease())
            .await
    }

    fn has_lease(&self) -> bool {
        let lease = &self.backend.lease;
        lease.is_single_registry() || self.epoch.is_some() && lease.epoch() == self.epoch
    }

    /// Removes the history that the CNCF registry keeps of each tag. Without the tag it is unused; a concurrent push of
    /// the tag may lose a part of it.
    async fn remove_history(&self, tag: &Tag) -> Result<(), StoreError> {
        let store = &self.backend.store;
        let history = layout::tag_indexes(self.name, tag);
        store.remove_if_exists(&history).await?;
        store.prune(&layout::tag(self.name, tag)).await
    }

    /// Removes those of the fenced tags that point to this digest, with one sync for all. Returns the others.
    pub(crate) async fn remove_holding(
        &mut self,
        fence: &RemovalFence,
        digest: &Digest,
        tags: &[Tag],
    ) -> Result<Vec<Tag>, StoreError> {
        let changes: Vec<_> = tags.iter().map(|tag| untagging(tag, digest)).collect();
        self.record(changes.clone()).await?;

        let store = &self.backend.store;
        let name = self.name;
        let directories: Vec<_> = tags.iter().map(|tag| layout::tag(name, tag)).collect();
        let content = digest.as_str().as_bytes();
        let mut removed = vec![false; tags.len()];
        let is_held = || self.has_lease();
        let removal = store.remove_each_if(
            &directories,
            layout::CURRENT_LINK,
            content,
            layout::INDEXES,
            &is_held,
            &mut removed,
        );
        let removal = fence.send(removal).await;

        let mut others = Vec::new();
        for (mut change, is_removed) in changes.into_iter().zip(removed) {
            if removal.is_ok() && !is_removed {
                others.extend(change.tag());
                continue;
            }
            change.is_confirmed = is_removed;
            self.changes.push(change);
        }
        removal.map(|()| others)
    }
}

/// The removal of a tag from this image.
pub(crate) fn untagging(tag: &Tag, digest: &Digest) -> LinkChange {
    LinkChange::new(Reference::Tag(tag.clone()), Some(digest.clone()), None)
}

fn changes_in<T>(writes: &[(LinkChange, T)]) -> Vec<LinkChange> {
    writes.iter().map(|(change, _)| change.clone()).collect()
}

/// The path of each tag's `current` link, which holds its digest.
pub(super) fn currents(name: &Name, tags: &[Tag]) -> Vec<StorePath> {
    tags.iter()
        .map(|tag| layout::tag_current(name, tag))
        .collect()
}
