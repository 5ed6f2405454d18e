//! The only writer and remover of tags.
//!
//! [`Tags::apply`] lends a [`TagEditor`] to edits. Nothing else can create one, and the editor records each link that it
//! touches: so no change misses a cache, the journal, a listener, a webhook or the audit log.

use futures::future::{BoxFuture, join_all};
use roadstead_cache::TagChange;
use roadstead_metadata_client::relay_tags;
use roadstead_oci::{Algorithm, Digest, Name, Reference, Tag};
use roadstead_storage_driver::{
    Existing, Expected, FencedPut, FileVersion, StoreError, StorePath, layout,
};

use super::Tags;
use crate::backend::Backend;
use crate::backend::gc_guard::{GcGuard, revision};
use crate::backend::links::link_to;
use crate::backend::removal::end_announced_removal;
use crate::cache_invalidation::AnnouncedRemoval;
use crate::changes::{Cause, ContentChange, LinkChange, TagUpdate};
use crate::error::RegistryError;
use crate::journal::now;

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
        let (backend, name) = (&self.backend, update.name);
        // 1. The notes. A collection reads them after the tags, so it finds each image in one of the two.
        Box::pin(backend.write_notes(update.undo)).await?;
        // 2. The announcement of a removal. From here on no node serves these tags from its cache, so a push that finds
        //    one missing need not wait for other nodes.
        let announced = match &update.announced {
            Some(digest) => Box::pin(backend.announce_removal(revision(name, digest))).await?,
            None => None,
        };
        let mut editor = TagEditor {
            backend,
            name,
            announced,
            changes: Vec::new(),
            are_new: false,
        };
        let (mut confirmed, mut result) = (Vec::new(), Ok(()));
        for TagEdit(edit) in edits {
            // 3. The links.
            let began = now();
            result = edit(&mut editor).await;
            let mut changes = std::mem::take(&mut editor.changes);
            // 4. The caches. Afterwards no node answers with the former digests.
            Box::pin(self.invalidate(name, &changes, editor.are_new)).await;
            // 5. The journal, and the listeners: last-known content, the web UI.
            let change = ContentChange::Tags(&update, &changes);
            let is_mirrored = backend.mirrored.contains(name);
            let has_entry = |it: &LinkChange| self.has_entry(&update, it);
            let saving = backend
                .journal
                .record((&update, &changes), began, is_mirrored, has_entry);
            tokio::join!(Box::pin(saving), backend.listeners.notify(change));
            // 6. The webhooks. A receiver that pulls at once sees the change at each node.
            changes.retain(|it| it.is_confirmed);
            Box::pin(update.send_webhooks(backend.notifier.as_ref(), &changes)).await;
            // 7. The audit log, at up to 10,000 lines a second: its queue drops what the output does not take in time.
            for (index, change) in changes.into_iter().enumerate() {
                if index > 0 && index % 500 == 0 {
                    Box::pin(tokio::time::sleep(std::time::Duration::from_millis(50))).await;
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

    /// Whether a change enters the history. A repeated push does, unless immutable; of a mirror, only changed tags do.
    fn has_entry(&self, update: &TagUpdate<'_>, change: &LinkChange) -> bool {
        let is_own = !matches!(update.origin.cause, Cause::Mirror | Cause::Eviction);
        let counts =
            |tag| change.old != change.new || (is_own && !self.is_immutable(update.name, &tag));
        change.is_confirmed && change.tag().map_or(is_own, counts)
    }

    /// Drops the tags from all nodes' caches, even unchanged ones: an earlier attempt may have ended before this step.
    async fn invalidate(&self, name: &Name, changes: &[LinkChange], are_new: bool) {
        let backend = &self.backend;
        let tags: Vec<Tag> = changes.iter().filter_map(LinkChange::tag).collect();
        let written = changes.iter().find(|it| it.new.is_some());
        let change = written.map_or(TagChange::Removed, |_| TagChange::Written);
        for tag in &tags {
            backend.cache.drop_tag(name, tag, change);
        }
        if tags.is_empty() || !backend.cache.has_leases() || backend.lease.is_unlimited() {
            return;
        }
        // No node has a new tag in its cache, unless the store lacks conditional writes: then two pushes may create it.
        if !(are_new && self.creates_once().await.unwrap_or(false)) {
            relay_tags(&*backend.metadata, name, &tags, written.is_none()).await;
        }
    }

    /// A digest that no manifest has. Announcing its removal tells other nodes that any tag of the repository may go.
    pub fn any_manifest() -> Digest {
        Digest::of(Algorithm::Sha256, b"")
    }

    /// The digest to announce before a job removes tags. `None` if nodes cache no tags.
    pub fn any_tags(&self) -> Option<Digest> {
        self.backend.cache.has_leases().then(Self::any_manifest)
    }
}

/// Writes and removes the tags of one repository.
#[derive(derive_more::Debug)]
#[debug("TagEditor({name})")]
pub struct TagEditor<'a> {
    backend: &'a Backend,
    name: &'a Name,
    pub(crate) announced: Option<AnnouncedRemoval>,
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

    /// Points tags to a manifest, and adds it to the history of those in `indexed`. The edit confirms the changes, since
    /// a push may have to be repeated.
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

    /// Removes the tags that still have these versions, concurrently. A tag that was written since it was read stays: it
    /// counts as pushed after its removal, even if it points to the same manifest.
    pub async fn remove(
        &mut self,
        tags: Vec<(LinkChange, FileVersion)>,
    ) -> Result<(), RegistryError> {
        let mut removals = Vec::new();
        for (change, seen) in tags {
            removals.extend(change.tag().map(|tag| self.remove_one(tag, change, seen)));
        }
        let (changes, results): (Vec<_>, Vec<_>) = join_all(removals).await.into_iter().unzip();
        self.changes.extend(changes.into_iter().flatten());
        Ok(results.into_iter().collect::<Result<(), _>>()?)
    }

    async fn remove_one(
        &self,
        tag: Tag,
        mut change: LinkChange,
        seen: FileVersion,
    ) -> (Option<LinkChange>, Result<(), StoreError>) {
        let removed = self.remove_link(&tag, &seen).await;
        change.is_confirmed = removed.is_ok();
        match removed {
            Ok(true) => (Some(change), self.remove_history(&tag).await),
            Ok(false) => (None, Ok(())),
            Err(error) => (Some(change), Err(error)),
        }
    }

    /// Removes a link without recording a change. Call it directly only for a damaged link, which counts as absent.
    pub(super) async fn remove_link(
        &self,
        tag: &Tag,
        seen: &FileVersion,
    ) -> Result<bool, StoreError> {
        let (store, link) = (&self.backend.store, layout::tag_current(self.name, tag));
        store.remove_if(&link, Expected::Version(seen)).await
    }

    /// Removes the history that the CNCF registry keeps of each tag. Without the tag it is unused; a concurrent push of
    /// the tag may lose a part of it.
    async fn remove_history(&self, tag: &Tag) -> Result<(), StoreError> {
        let (store, history) = (&self.backend.store, layout::tag_indexes(self.name, tag));
        store.remove_if_exists(&history).await?;
        store.prune(&layout::tag(self.name, tag)).await
    }

    /// Removes the tags that hold this digest, with one sync for all. Returns the others.
    pub(crate) async fn remove_holding(
        &mut self,
        digest: &Digest,
        tags: &[Tag],
    ) -> Result<Vec<Tag>, StoreError> {
        let (store, name) = (&self.backend.store, self.name);
        let directories: Vec<_> = tags.iter().map(|tag| layout::tag(name, tag)).collect();
        let (file, content) = (layout::CURRENT_LINK, digest.as_str().as_bytes());
        let (mut removed, mut read) = (vec![false; tags.len()], Vec::new());
        let removal = store
            .remove_each_if(&directories, file, content, layout::INDEXES, &mut removed)
            .await;
        if removal.is_err() {
            // A failed request may have removed its tag, which a repeated deletion would not find and report.
            let (links, limit) = (currents(name, tags), layout::LINK_LIMIT);
            read = store.get_each(&links, limit).await.unwrap_or_default();
        }
        let mut others = Vec::new();
        for (at, (tag, is_removed)) in tags.iter().cloned().zip(removed).enumerate() {
            if removal.is_ok() && !is_removed {
                others.push(tag);
                continue;
            }
            let is_gone = matches!(read.get(at), Some(Err(StoreError::NotFound(_))));
            let mut change = LinkChange::new(Reference::Tag(tag), Some(digest.clone()), None);
            change.is_confirmed = is_removed || is_gone;
            self.changes.push(change);
        }
        removal.map(|()| others)
    }
}

pub(super) fn currents(name: &Name, tags: &[Tag]) -> Vec<StorePath> {
    let links = tags.iter().map(|tag| layout::tag_current(name, tag));
    links.collect()
}
