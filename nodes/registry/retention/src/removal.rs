//! Removes tags, after it has noted them for a later restoration.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, SystemTime};

use futures::future::try_join_all;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_admin::{RetentionReply, TagSelection};
use roadstead_content::{Cause, LinkChange, Origin, RegistryError, TagEdit, TagEditor, TagUpdate};
use roadstead_images::RepositoryImages;
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name, Reference, Tag};
use roadstead_repository::{ImageNote, NoteKind, store_time};
use roadstead_storage_driver::{FileVersion, layout};
use roadstead_tag_rules::{Decision, RemoveReason, TaggedImage};
use roadstead_util::counted;

use crate::deletions::Deletions;
use crate::leftovers::UntaggedDecision;
use crate::planner::{RepositoryDecisions, TagToRemove};
use crate::run::RetentionOutput;
use crate::{AT_ONCE, INTERRUPTED, Retention};

/// Tags that are noted, announced, and then removed, together.
const BATCH: usize = 1000;

/// Manifests of an index that replication remembers: thirty platforms with their attestations.
const PARTS: usize = 64;

/// Some stores report the time of a file in whole seconds in one answer and in milliseconds in another.
const TIME_STEP: Duration = Duration::from_secs(1);

/// The tag of an attachment that goes because the registry lacks its subject.
struct DetachedTag<'a> {
    attachment: &'a TaggedImage,
    subject: &'a Digest,
}

/// An image without a tag that a run leaves to the garbage collection.
struct UntaggedRemoval<'a> {
    decision: &'a UntaggedDecision,
    reason: &'a str,
}

impl Retention {
    /// Removes the tags that are due, and returns their number. A tag that was pushed since it was read stays.
    pub(crate) async fn remove_tags(
        &self,
        decided: &RepositoryDecisions,
        print: RetentionOutput<'_>,
    ) -> Result<usize, RegistryError> {
        let name = &decided.name;
        let to_remove: Vec<TagToRemove<'_>> = decided.removed().collect();
        if to_remove.is_empty() {
            return Ok(0);
        }

        let kept: HashSet<&Digest> = decided
            .images
            .iter()
            .filter(|(_, decision)| matches!(decision, Decision::Keep(_)))
            .map(|(image, _)| &image.digest)
            .collect();
        let graph = self.content.image_reader().read_untagged(name).await?;

        let without_undo = Box::pin(self.attachments_of_collected(name, &to_remove)).await?;
        if !without_undo.is_empty() {
            let count = counted(without_undo.len(), "tag", "tags");
            print(RetentionReply::Warning(format!(
                "{name}: unlike other removed tags, the signatures and attachments of collected images cannot be restored ({count})"
            )));
        }

        let mut undo_starts = Box::pin(self.attachments_of_deleted(name, &to_remove)).await?;
        // An undo that began at the earliest possible time is already over.
        undo_starts.extend(without_undo.into_iter().map(|tag| (tag, Timestamp(0))));

        let mut removed = 0;
        for batch in to_remove.chunks(BATCH) {
            let notes = self
                .notes_for(name, batch, &kept, &undo_starts, &graph)
                .await?;
            removed += match self.remove_batch(name, batch, &notes, print).await {
                // With `undo: 0s`, tags go even if a full storage refuses their notes.
                Err(error) if self.goes_on_unlisted(name, &error, print) => {
                    self.remove_batch(name, batch, &[], print).await?
                }
                count => count?,
            };

            if self.interrupted.is_cancelled() {
                return Err(INTERRUPTED);
            }
        }
        Ok(removed)
    }

    /// The tags of attachments whose image a collection has taken from this repository. They have shared its undo.
    ///
    /// An image that was neither collected nor deleted here may still be on its way. So its attachments get an undo of their own.
    async fn attachments_of_collected(
        &self,
        name: &Name,
        to_remove: &[TagToRemove<'_>],
    ) -> Result<HashSet<Tag>, RegistryError> {
        let mut detached = Vec::new();
        for (attachment, reason) in to_remove {
            if let RemoveReason::Detached(subject) = reason {
                detached.push(DetachedTag {
                    attachment,
                    subject,
                });
            }
        }
        if detached.is_empty() || self.undo_period().is_zero() {
            return Ok(HashSet::new());
        }

        let mut last_collected = HashMap::<Digest, Timestamp>::new();
        for note in self.content.backend.journal.notes(name).await? {
            if note.kind == NoteKind::Collected {
                let last = last_collected.entry(note.digest).or_default();
                *last = note.at.max(*last);
            }
        }

        // An attachment that was pushed after the collection has not shared the image's undo.
        detached.retain(|tag| {
            match (tag.attachment.last_push(), last_collected.get(tag.subject)) {
                (Some(pushed), Some(collected)) => Timestamp::from(pushed) < *collected,
                _ => false,
            }
        });

        // An image that was pushed and deleted again since then has its bytes, and can be restored.
        let paths: Vec<_> = detached
            .iter()
            .map(|tag| layout::blob_data(tag.subject))
            .collect();
        let are_stored = self.store().which_exist(&paths).await?;

        let tags = detached
            .into_iter()
            .zip(are_stored)
            .filter(|(_, is_stored)| !is_stored)
            .map(|(tag, _)| tag.attachment.tag.clone());
        Ok(tags.collect())
    }

    /// The tags of attachments whose image a client has deleted from this repository, each with the time of that deletion.
    async fn attachments_of_deleted(
        &self,
        name: &Name,
        to_remove: &[TagToRemove<'_>],
    ) -> Result<HashMap<Tag, Timestamp>, RegistryError> {
        let has_detached = to_remove
            .iter()
            .any(|(_, reason)| matches!(reason, RemoveReason::Detached(_)));
        if !has_detached {
            return Ok(HashMap::new());
        }

        let deletions = self.read_deletions(name).await?;
        let mut starts = HashMap::new();
        for (attachment, reason) in to_remove {
            if let RemoveReason::Detached(subject) = reason
                && let Some(deleted) = deletions.of_subject(subject, attachment.last_push())
            {
                starts.insert(attachment.tag.clone(), deleted);
            }
        }
        Ok(starts)
    }

    async fn read_deletions(&self, name: &Name) -> Result<Deletions, RegistryError> {
        let history = self.content.backend.journal.read(name, None).await?;
        Ok(Deletions::find(&history.entries))
    }

    fn undo_period(&self) -> Duration {
        self.settings()
            .map_or(Duration::ZERO, |settings| settings.undo)
    }

    /// Writes the notes, and then removes the tags. Returns the number of removed tags.
    async fn remove_batch(
        &self,
        name: &Name,
        batch: &[TagToRemove<'_>],
        notes: &[ImageNote],
        print: RetentionOutput<'_>,
    ) -> Result<usize, RegistryError> {
        let tags = &self.content.tags;
        let mut origin = Origin::of(Cause::Retention);
        origin.ends_removals = true;

        let mut update = TagUpdate::new(name, &origin);
        update.undo = notes;
        update.announced = tags.any_tags();

        let mut edits = Vec::new();
        for together in batch.chunks(AT_ONCE) {
            edits.push(TagEdit::new(move |editor| {
                Box::pin(self.remove_printed(editor, name, together, print))
            }));
        }

        Ok(tags.apply(update, edits).await?.len())
    }

    /// Each removal is printed, also if another one fails.
    async fn remove_printed(
        &self,
        editor: &mut TagEditor<'_>,
        name: &Name,
        to_remove: &[TagToRemove<'_>],
        print: RetentionOutput<'_>,
    ) -> Result<(), RegistryError> {
        // A failure would leave the removal announced to other nodes.
        let Ok(marked) = self.unless_interrupted(self.marked.read()).await else {
            return Ok(());
        };

        let unmarked = self.unmarked(name, to_remove, &marked).await?;
        let tags: Vec<Tag> = unmarked
            .iter()
            .map(|(image, _)| image.tag.clone())
            .collect();
        let fence = Box::pin(self.content.tags.fence(name, &tags)).await?;

        let unmoved = try_join_all(unmarked.iter().map(|tag| self.unmoved(name, *tag))).await?;
        let result = editor
            .remove(&fence, unmoved.into_iter().flatten().collect())
            .await;

        for change in editor.changes().iter().filter(|change| change.is_confirmed) {
            self.metrics.removed();
            if let Reference::Tag(tag) = &change.reference {
                let reason = change.reason.clone().unwrap_or_default();
                print(RetentionReply::Removed(TagSelection::of(name, tag), reason));
            }
        }
        result
    }

    /// The notes by which these tags can be restored. A tag that is not in `undo_starts` gets a whole undo period from now.
    async fn notes_for(
        &self,
        repository: &Name,
        to_remove: &[TagToRemove<'_>],
        kept: &HashSet<&Digest>,
        undo_starts: &HashMap<Tag, Timestamp>,
        graph: &RepositoryImages,
    ) -> Result<Vec<ImageNote>, RegistryError> {
        let removed = Timestamp::from(store_time(self.store()).await?);
        let undo = self.undo_period();

        let notes = to_remove.iter().map(|(image, _)| async move {
            // An image that keeps another tag is not released.
            let released = if kept.contains(&image.digest) {
                Vec::new()
            } else {
                let tree = self.content.manifests.reader.tree(&image.digest).await?;
                graph.below(tree)
            };

            // Readers add the period to this time, so an undo that is over began one period ago.
            let since = match undo_starts.get(&image.tag) {
                Some(start) => removed.minus(undo).max(*start).min(removed),
                None => removed,
            };
            let note = ImageNote {
                tag: Some(image.tag.clone()),
                pushed: Timestamp::from(image.last_push().unwrap_or(SystemTime::UNIX_EPOCH)),
                since,
                parts: released,
                ..ImageNote::new(NoteKind::Removal, repository, &image.digest, removed)
            };
            Ok::<_, RegistryError>(note.with_undo(undo))
        });
        let notes: Vec<_> = notes.collect();

        stream::iter(notes).buffered(AT_ONCE).try_collect().await
    }

    /// The removal of a tag, unless it was pushed since it was read. The store compares it again when it removes it.
    async fn unmoved(
        &self,
        name: &Name,
        (image, reason): TagToRemove<'_>,
    ) -> Result<Option<(LinkChange, FileVersion)>, RegistryError> {
        let Some((version, digest)) = self.content.tags.read_version(name, &image.tag).await?
        else {
            return Ok(None);
        };

        // A push of the same image changes only the time of the link.
        let link = layout::tag_current(name, &image.tag);
        let modified = self.store().modified(&link).await?;
        let is_newer = match (modified, image.file.or(image.pushed)) {
            (Some(now), Some(before)) => now > before + TIME_STEP,
            // Gone, or of unknown age.
            _ => true,
        };
        if is_newer || digest.as_ref() != Some(&image.digest) {
            tracing::debug!(target: "recovery", "retention spared a tag that has changed");
            return Ok(None);
        }

        let mut change = LinkChange::new(Reference::Tag(image.tag.clone()), digest, None);
        change.reason = Some(reason.to_string());

        // The use of a manifest in an unreadable index keeps only itself.
        if self.config().replication.is_some()
            && let Ok(tree) = self.content.manifests.reader.tree(&image.digest).await
        {
            let parts = tree.into_iter().filter(|part| *part != image.digest);
            change.parts = parts.take(PARTS).collect();
        }
        Ok(Some((change, version)))
    }
}

/// Leaves manifests without a tag to the garbage collection, after `undo`.
impl Retention {
    /// No new period begins: an image's undo counts from the loss of its tag, and a referrer's from the deletion of its subject.
    /// Only if the journal lacks that, it counts from now.
    pub(crate) async fn release_untagged(
        &self,
        name: &Name,
        decided: &[UntaggedDecision],
        print: RetentionOutput<'_>,
    ) -> Result<(), RegistryError> {
        let mut to_remove = Vec::new();
        for decision in decided {
            if let Some(reason) = &decision.removal {
                to_remove.push(UntaggedRemoval { decision, reason });
            }
        }
        if to_remove.is_empty() {
            return Ok(());
        }

        let has_referrers = to_remove
            .iter()
            .any(|removal| !removal.decision.image.subjects.is_empty());
        let deletions = if has_referrers {
            Box::pin(self.read_deletions(name)).await?
        } else {
            Deletions::default()
        };

        let removed = Timestamp::from(store_time(self.store()).await?);
        let undo = self.undo_period();
        let notes = to_remove.iter().map(|UntaggedRemoval { decision, .. }| {
            let image = &decision.image;
            let since = image.state.since.max(deletions.of_all_subjects(image));
            let note = ImageNote {
                pushed: Timestamp::from(image.pushed.unwrap_or(SystemTime::UNIX_EPOCH)),
                since: since.unwrap_or(removed).min(removed),
                parts: decision.manifests.clone(),
                ..ImageNote::new(NoteKind::Removal, name, &image.digest, removed)
            };
            note.with_undo(undo)
        });
        let notes: Vec<_> = notes.collect();

        let listed = self.content.backend.write_notes(&notes).await;
        match listed.map_err(RegistryError::from) {
            Err(error) if self.goes_on_unlisted(name, &error, print) => return Ok(()),
            listed => listed?,
        }
        self.content.quotas.images_released(name).await;

        for UntaggedRemoval { decision, reason } in to_remove {
            let tag = decision.tag();
            let digest = &decision.image.digest;
            tracing::info!(audit = "retention", repository = %name, %tag, %digest, %reason, "retention: removed an untagged image");

            let selection = TagSelection::of(name, &tag);
            print(RetentionReply::UntaggedRemoved(
                selection,
                digest.clone(),
                reason.to_owned(),
            ));
        }
        Ok(())
    }
}
