//! Deleting manifests with their tags. Only links are removed: the garbage collection removes the bytes.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use roadstead_cache::CacheKey;
use roadstead_images::{Missing, RegistryError};
use roadstead_journal::{Cause, Journal, LinkChange};
use roadstead_oci::{Child, Digest, Manifest, Name, Reference, Tag};
use roadstead_repository::{ImageNote, NoteKind, TagEntry, read_tags, store_time};
use roadstead_storage_driver::layout;

use super::Manifests;
use crate::changes::{Origin, TagUpdate};
use crate::stripes::StripedLocks;
use crate::tags::editor::{TagEditor, untagging};
use crate::tags::removal_fence::RemovalFence;
use crate::tags::writer::TagEdit;

/// Separates the deletion of a manifest from pushes to its repository: the deletion finds its tags by reading them, and
/// a tag that moved meanwhile must stay. That is enough within one process; in a cluster the metadata service fences
/// the removal.
///
/// Reading all tags takes long and no lock: each tag is read again under the lock before it is removed, and pushes
/// report the tags that they set meanwhile.
#[derive(Debug, Default)]
pub(crate) struct Deletions {
    /// Pushes take a repository's lock shared, and deletions exclusively.
    pub(super) locks: StripedLocks,
    under_way: Mutex<Vec<Weak<Deletion>>>,
}

#[derive(Debug)]
struct Deletion {
    name: Name,
    digest: Digest,
    /// Tags that pushes pointed to the manifest since the deletion began.
    tagged: Mutex<Vec<Tag>>,
}

impl Deletions {
    /// Reports tags that a push pointed to a manifest. The caller holds the lock of the repository.
    pub(crate) fn report_tags(&self, name: &Name, digest: &Digest, tags: &[Tag]) {
        for deletion in self.under_way.lock().iter().filter_map(Weak::upgrade) {
            if deletion.name == *name && deletion.digest == *digest {
                deletion.tagged.lock().extend_from_slice(tags);
            }
        }
    }

    /// The deletion receives the reports of pushes until it is dropped.
    fn begin(&self, name: &Name, digest: &Digest) -> Arc<Deletion> {
        let deletion = Arc::new(Deletion {
            name: name.clone(),
            digest: digest.clone(),
            tagged: Mutex::default(),
        });
        let mut under_way = self.under_way.lock();
        under_way.retain(|it| it.strong_count() > 0);
        under_way.push(Arc::downgrade(&deletion));
        deletion
    }
}

/// The manifests to delete, in order, and the tags that the repository had when they were chosen.
type DeletionPlan<'a> = (&'a [Digest], &'a BTreeMap<String, Digest>);

/// Tags that are removed in one step.
const STEP: usize = 1000;

impl Manifests {
    /// Removes a manifest from the repository, and the tags that point to it.
    ///
    /// The tags go first: an interrupted deletion can be repeated.
    pub async fn delete(
        &self,
        name: &Name,
        digest: &Digest,
        origin: &Origin,
    ) -> Result<Vec<LinkChange>, RegistryError> {
        self.check_deletable(name, digest).await?;
        let changes = self.remove(name, digest, origin, None).await?;
        Some(changes)
            .filter(|it| it.iter().any(|change| change.tag().is_none()))
            .ok_or_else(|| RegistryError::manifest_unknown(name, digest, Missing::NotInRepository))
    }

    /// Removes a manifest and its tags, whether clients may delete or not. A missing manifest is no error.
    /// With a plan, it fails if a tag that was pushed since leads to any of the plan's manifests.
    pub async fn remove(
        &self,
        name: &Name,
        digest: &Digest,
        origin: &Origin,
        plan: Option<DeletionPlan<'_>>,
    ) -> Result<Vec<LinkChange>, RegistryError> {
        let mut update = TagUpdate::new(name, origin);
        update.announced = Some(digest.clone());
        let edit = TagEdit::new(move |editor| {
            Box::pin(async move {
                let under_way = self.deletions.begin(name, digest);
                let link = layout::revision_link(name, digest);
                let Some(file) = self.backend.store.stat_optional(&link).await? else {
                    return Ok(());
                };
                editor.intent.context.pushed = file.modified.map(Into::into);
                let tags = read_tags(&*self.backend.store, name).await?;
                for tag in &tags {
                    if let (Some((planned, known)), Some(target)) = (plan, &tag.target)
                        && known.get(&tag.name) != Some(target)
                        && let tree = self.reader.tree(target).await?
                        && tree.iter().any(|it| planned.contains(it))
                    {
                        return Err(RegistryError::Busy(
                            "the deletion has stopped, since a client pushed a tag that needs these images",
                        ));
                    }
                }

                let noting = Box::pin(self.note_platforms(name, digest));
                let (parts, has_layers) = tokio::join!(noting, self.has_layers(name, digest));
                let mut change = LinkChange::new(Reference::Digest(digest.clone()), None, None);
                change.parts = parts;
                change.is_complete = has_layers == Some(true);

                let tags = tags_of(tags, digest);
                let untaggings = tags.iter().map(|tag| untagging(tag, digest));
                let all = std::iter::once(change.clone()).chain(untaggings);
                editor.record(all.collect()).await?;

                let removed = self.delete_links(editor, &under_way, tags).await;
                change.is_confirmed = removed.is_ok();
                match (&removed, origin.cause) {
                    (Ok(None), _) => {}
                    // As in the CNCF registry, the event of the manifest comes before those of its tags.
                    (_, Cause::Deletion) => editor.changes.insert(0, change),
                    _ => editor.report(change),
                }
                removed.map(drop)
            })
        });
        self.tags.apply(update, vec![edit]).await
    }

    /// Finishes an interrupted deletion: removes the tags that lead to a manifest without a link.
    ///
    /// An immutable tag stays. A push that brings its image back does not write it again, so nothing would fence its removal.
    pub(crate) async fn remove_dangling_tags(
        &self,
        name: &Name,
        digest: &Digest,
        origin: &Origin,
    ) -> Result<(), RegistryError> {
        let mut tags = tags_of(read_tags(&*self.backend.store, name).await?, digest);
        tags.retain(|tag| !self.tags.is_immutable(name, tag));

        for batch in tags.chunks(STEP) {
            let mut update = TagUpdate::new(name, origin);
            update.announced = Some(digest.clone());
            let edit = TagEdit::new(move |editor| {
                Box::pin(self.remove_if_dangling(editor, name, digest, batch))
            });
            self.tags.apply(update, vec![edit]).await?;
        }
        Ok(())
    }

    /// A push links its manifest before it writes a tag. So if the link is absent after the versions of the tags were read, any
    /// push of the image changes a version, or waits at the fence.
    async fn remove_if_dangling(
        &self,
        editor: &mut TagEditor<'_>,
        name: &Name,
        digest: &Digest,
        tags: &[Tag],
    ) -> Result<(), RegistryError> {
        let fence = Box::pin(self.tags.fence(name, tags)).await?;

        let mut dangling = Vec::new();
        for tag in tags {
            if let Some((seen, Some(image))) = self.tags.read_version(name, tag).await?
                && image == *digest
            {
                dangling.push((untagging(tag, digest), seen));
            }
        }

        let link = layout::revision_link(name, digest);
        if self.backend.exists(&link).await? {
            return Ok(());
        }
        tracing::debug!(target: "recovery", "removing the tags that an interrupted deletion has left");
        editor.remove(&fence, dangling).await
    }

    /// Notes which platforms an index had, before it is deleted, and returns them. Without the note they are only kept for longer,
    /// so no failure stops the deletion.
    async fn note_platforms(&self, name: &Name, index: &Digest) -> Vec<Digest> {
        let mut parts = self.reader.tree(index).await.unwrap_or_default();
        parts.retain(|part| part != index);
        if parts.is_empty() || self.backend.is_mirrored(name) {
            return Vec::new();
        }

        let store = &*self.backend.store;
        let links: Vec<_> = parts
            .iter()
            .map(|part| layout::revision_link(name, part))
            .collect();
        let Ok((exist, now)) = tokio::try_join!(store.which_exist(&links), store_time(store))
        else {
            return Vec::new();
        };
        let mut exist = exist.into_iter();
        parts.retain(|_| exist.next() == Some(true));

        let notes = [ImageNote {
            parts: parts.clone(),
            ..ImageNote::new(NoteKind::DeletedIndex, name, index, now.into())
        }];
        if !parts.is_empty() && Journal::save_notes(store, &notes).await.is_err() {
            self.backend.journal.keep_unsaved(notes.into());
        }
        parts
    }

    /// Whether the repository links all the manifest's layers: a restoration may then relink them, with no push on record.
    async fn has_layers(&self, name: &Name, digest: &Digest) -> Option<bool> {
        if self.backend.is_mirrored(name) {
            return None;
        }
        let manifest = Manifest::parse(&self.reader.peek(digest).await.ok()??, None).ok()?;
        let mut links = Vec::new();
        for child in manifest.children() {
            if let Child::Blob(layer) = child {
                links.push(layout::layer_link(name, &layer.digest));
            }
        }
        let exist = self.backend.store.which_exist(&links).await.ok()?;
        Some(!exist.contains(&false))
    }

    /// `None` if the manifest does not exist.
    async fn delete_links(
        &self,
        editor: &mut TagEditor<'_>,
        deletion: &Deletion,
        tags: Vec<Tag>,
    ) -> Result<Option<()>, RegistryError> {
        let Deletion { name, digest, .. } = deletion;
        self.remove_tags(editor, deletion, tags).await?;
        let locked = self.deletions.locks.of(name).write().await;
        if self.backend.lease.is_single_registry() {
            let pushed_since = std::mem::take(&mut *deletion.tagged.lock());
            let fence = self.tags.fence_in_process(name, &pushed_since);
            self.remove_unmoved(editor, &fence, deletion, pushed_since)
                .await?;
        }
        let key = CacheKey::manifest(name, digest);
        let (directory, announced) = (layout::revision(name, digest), editor.announced.as_ref());
        let removed = self.backend.remove_cached(&key, &directory, announced);
        let removed = removed.await?;
        drop(locked);
        if removed.is_some() && !self.backend.lease.is_single_registry() {
            // Any node may have tagged the manifest since it was listed. A push that comes now finds it deleted.
            let tags = read_tags(&*self.backend.store, name).await?;
            self.remove_tags(editor, deletion, tags_of(tags, digest))
                .await?;
        }
        Ok(removed)
    }

    /// Removes the tags that point to the manifest, in steps: a push to the repository waits for one step at most.
    async fn remove_tags(
        &self,
        editor: &mut TagEditor<'_>,
        deletion: &Deletion,
        tags: Vec<Tag>,
    ) -> Result<(), RegistryError> {
        let Deletion { name, digest, .. } = deletion;
        for (batch, done) in tags.chunks(STEP).zip((0_usize..).step_by(STEP)) {
            if tags.len() > STEP {
                tracing::info!(repository = %name, %digest, tags = tags.len(), done, "deleting an image with many tags");
            }
            let fence = Box::pin(self.tags.fence(name, batch)).await?;
            let _locked = self.deletions.locks.of(name).write().await;
            for tag in batch {
                // Checks again: an undeletable tag may have been pushed since the deletion was admitted.
                self.tags.check_removable(name, tag)?;
            }
            // The tags that this leaves have moved, or their links spell the digest differently.
            let others = editor.remove_holding(&fence, digest, batch).await?;
            self.remove_unmoved(editor, &fence, deletion, others)
                .await?;
        }
        Ok(())
    }

    /// Removes tags unless they have moved: the store compares each again when it removes it.
    async fn remove_unmoved(
        &self,
        editor: &mut TagEditor<'_>,
        fence: &RemovalFence,
        deletion: &Deletion,
        tags: Vec<Tag>,
    ) -> Result<(), RegistryError> {
        let Deletion { name, digest, .. } = deletion;
        for tag in tags {
            let found = self.tags.read_version(name, &tag).await?;
            if let Some((seen, old)) = found.filter(|it| it.1.as_ref() == Some(digest)) {
                self.tags.check_removable(name, &tag)?;
                let change = LinkChange::new(Reference::Tag(tag), old, None);
                editor.remove(fence, vec![(change, seen)]).await?;
            }
        }
        Ok(())
    }
}

/// The tags of one image, sorted.
fn tags_of(mut entries: Vec<TagEntry>, digest: &Digest) -> Vec<Tag> {
    entries.retain(|entry| entry.target.as_ref() == Some(digest));
    let mut tags: Vec<Tag> = entries.iter().filter_map(TagEntry::tag).collect();
    tags.sort_unstable();
    tags
}

#[cfg(test)]
mod tests;
