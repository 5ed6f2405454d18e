//! The only writer and remover of tags.
//!
//! [`Tags::apply`] lends a [`TagEditor`] to edits. Nothing else can create one, and the editor records each link that it
//! touches: so no change misses a cache, the journal, a listener, a webhook or the audit log.

use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use roadstead_cache::TagChange;
use roadstead_metadata_client::relay_tags;
use roadstead_oci::{Algorithm, Digest, Name, Reference, Tag};
use roadstead_storage_driver::{
    Existing, Expected, FencedPut, FileVersion, StoreError, StorePath, layout,
};

use super::Tags;
use super::removal_fence::RemovalFence;
use crate::backend::Backend;
use crate::backend::gc_guard::{GcGuard, revision};
use crate::backend::links::link_to;
use crate::backend::removal::end_announced_removal;
use crate::cache_invalidation::AnnouncedRemoval;
use crate::changes::{Cause, ContentChange, LinkChange, TagUpdate};
use crate::error::RegistryError;
use crate::journal::now;

/// The audit log pauses after this many lines, which limits it to 10,000 lines a second. Its queue would otherwise drop the
/// lines that the output does not take in time.
const AUDIT_BURST: usize = 500;
const AUDIT_PAUSE: Duration = Duration::from_millis(50);

type Editing<'e> = BoxFuture<'e, Result<(), RegistryError>>;

/// Writes or removes tags, with the checks, locks and repetitions that its cause needs.
#[derive(derive_more::Debug)]
#[debug("TagEdit")]
pub struct TagEdit<'a>(Box<dyn for<'e> FnOnce(&'e mut TagEditor<'a>) -> Editing<'e> + Send + 'a>);

impl<'a> TagEdit<'a> {
    pub fn new(
        edit: impl for<'e> FnOnce(&'e mut TagEditor<'a>) -> Editing<'e> + Send + 'a,
    ) -> Self {
        Self(Box::new(edit))
    }
}

impl Tags {
    /// Carries out edits one after the other, until one fails. Each is reported before the next begins, also after its
    /// failure. Returns the confirmed changes.
    pub async fn apply<'a>(
        &'a self,
        update: TagUpdate<'a>,
        edits: Vec<TagEdit<'a>>,
    ) -> Result<Vec<LinkChange>, RegistryError> {
        let backend = &self.backend;
        let name = update.name;
        let epoch = update.epoch.or_else(|| backend.lease.epoch());

        // 1. The notes for an undo. A garbage collection reads the tags first and the notes second, so it finds an image that
        //    loses its tag in one of the two, and keeps it.
        Box::pin(backend.write_notes(update.undo)).await?;

        // 2. The announcement of a removal. From here on no node serves these tags from its cache, so a push that finds
        //    one missing need not wait for other nodes.
        let announced = match &update.announced {
            Some(digest) => {
                Box::pin(backend.announce_removal(vec![revision(name, digest)])).await?
            }
            None => None,
        };

        let mut editor = TagEditor {
            backend,
            name,
            announced,
            epoch,
            changes: Vec::new(),
            are_new: false,
        };
        let mut confirmed = Vec::new();
        let mut result = Ok(());
        for TagEdit(edit) in edits {
            // 3. The links.
            let began = now();
            result = edit(&mut editor).await;
            let mut changes = std::mem::take(&mut editor.changes);

            // 4. The caches. Afterwards no node answers with the former digests.
            Box::pin(self.invalidate(&update, &changes, editor.are_new)).await;

            // 5. The journal, and the listeners: last-known content, the web UI.
            let change = ContentChange::Tags(&update, &changes);
            let is_mirrored = backend.is_mirrored(name);
            let has_entry = |change: &LinkChange| self.has_entry(&update, change);
            let saving = backend
                .journal
                .record(&update, &changes, began, is_mirrored, has_entry);
            tokio::join!(Box::pin(saving), backend.listeners.notify(change));

            // 6. The webhooks. A receiver that pulls at once sees the change at each node.
            changes.retain(|change| change.is_confirmed);
            Box::pin(update.send_webhooks(backend.notifier.as_ref(), &changes)).await;

            // 7. The audit log.
            for (index, change) in changes.into_iter().enumerate() {
                if index > 0 && index % AUDIT_BURST == 0 {
                    Box::pin(tokio::time::sleep(AUDIT_PAUSE)).await;
                }
                update.audit(&change);
                confirmed.push(change);
            }

            if let Err(error) = &result {
                backend.write_failed(error);
                break;
            }
        }

        // 8. The end of the removal, for listeners that save many at once, and for the other nodes.
        if matches!(update.origin.cause, Cause::Retention | Cause::PeerDeletion) {
            backend.listeners.notify(ContentChange::RemovalsEnded).await;
        }
        Box::pin(end_announced_removal(editor.announced, result)).await?;
        Ok(confirmed)
    }

    /// Whether a change gets an entry in the history.
    fn has_entry(&self, update: &TagUpdate<'_>, change: &LinkChange) -> bool {
        if !change.is_confirmed {
            return false;
        }

        let is_by_mirror = matches!(update.origin.cause, Cause::Mirror | Cause::Eviction);
        let Some(tag) = change.tag() else {
            return !is_by_mirror;
        };
        if change.old != change.new {
            return true;
        }

        // The same image was pushed again. The entry gives retention the tag's new push time.
        !is_by_mirror && !self.is_immutable(update.name, &tag)
    }

    /// Drops the tags from all nodes' caches, even unchanged ones: an earlier attempt may have ended before this step.
    async fn invalidate(&self, update: &TagUpdate<'_>, changes: &[LinkChange], are_new: bool) {
        let backend = &self.backend;
        let name = update.name;
        let tags: Vec<Tag> = changes.iter().filter_map(LinkChange::tag).collect();
        let is_removal = changes.iter().all(|change| change.new.is_none());
        let change = if is_removal {
            TagChange::Removed
        } else {
            TagChange::Written
        };
        for tag in &tags {
            backend.caches.lookups.drop_tag(name, tag, change);
        }

        if tags.is_empty()
            || !backend.caches.lookups.has_leases()
            || backend.lease.is_single_registry()
        {
            return;
        }

        // The announcement of a manifest has taken its tags from all caches. A job announces no real manifest, and last-known
        // content learns of that only at the end of a long batch, so its tags are still relayed.
        let announced = update.announced.as_ref();
        if is_removal && announced.is_some_and(|digest| *digest != Self::any_manifest()) {
            return;
        }

        // No node has a new tag in its cache, unless the store lacks conditional writes: then two pushes may create it.
        let are_uncached = are_new && self.creates_once().await.unwrap_or(false);
        if !are_uncached {
            relay_tags(&*backend.metadata, name, &tags, is_removal).await;
        }
    }

    /// A digest that no manifest has. Announcing its removal tells other nodes that any tag of the repository may be removed.
    pub fn any_manifest() -> Digest {
        Digest::of(Algorithm::Sha256, b"")
    }

    /// The digest to announce before a job removes tags. `None` if nodes cache no tags.
    pub fn any_tags(&self) -> Option<Digest> {
        self.backend
            .caches
            .lookups
            .has_leases()
            .then(Self::any_manifest)
    }
}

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
    epoch: Option<u64>,
    /// The changes of the running edit, in the order of their webhook events.
    pub(crate) changes: Vec<LinkChange>,
    /// None of the tags existed when the push began.
    pub(super) are_new: bool,
}

impl TagEditor<'_> {
    pub fn changes(&self) -> &[LinkChange] {
        &self.changes
    }

    /// Reports a change that writes no tag, such as the deletion of a manifest.
    pub fn report(&mut self, change: LinkChange) {
        self.changes.push(change);
    }

    /// Points tags to a manifest, and adds the manifest to the history that the CNCF layout keeps of each tag in `indexed`.
    /// The changes are recorded as unconfirmed: a push may have to start over, so it confirms them at its end.
    pub(super) async fn write(
        &mut self,
        guard: &GcGuard,
        digest: &Digest,
        tags: Vec<(Tag, Existing)>,
        indexed: &[Tag],
    ) -> Result<(), RegistryError> {
        let mut writes = Vec::new();

        // The garbage collection removes a tag's index entry together with its manifest: so an interrupted push leaves
        // no entry without a manifest.
        for tag in indexed {
            writes.push(link_to(layout::tag_index(self.name, tag, digest), digest).into());
        }

        for (tag, existing) in tags {
            let put = link_to(layout::tag_current(self.name, &tag), digest);
            writes.push(FencedPut { put, existing });
            self.changes.push(LinkChange {
                is_confirmed: false,
                ..LinkChange::new(Reference::Tag(tag), None, Some(digest.clone()))
            });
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

        // The store may have removed a tag although it reported a failure. If the client retries, that tag is already gone, and
        // would never be reported. So read the links again.
        let links_after_failure = if removal.is_err() {
            tracing::debug!(target: "recovery", "reading tags again after a failed removal");
            let links = currents(name, tags);
            store
                .get_each(&links, layout::LINK_LIMIT)
                .await
                .unwrap_or_default()
        } else {
            Vec::new()
        };

        let mut others = Vec::new();
        for (index, (tag, is_removed)) in tags.iter().cloned().zip(removed).enumerate() {
            if removal.is_ok() && !is_removed {
                others.push(tag);
                continue;
            }

            let is_gone = matches!(
                links_after_failure.get(index),
                Some(Err(StoreError::NotFound(_)))
            );
            let mut change = LinkChange::new(Reference::Tag(tag), Some(digest.clone()), None);
            change.is_confirmed = is_removed || is_gone;
            self.changes.push(change);
        }
        removal.map(|()| others)
    }
}

/// The path of each tag's `current` link, which holds its digest.
pub(super) fn currents(name: &Name, tags: &[Tag]) -> Vec<StorePath> {
    tags.iter()
        .map(|tag| layout::tag_current(name, tag))
        .collect()
}
