//! The deletions and other changes at this site, by the records and by the pending changes.

use std::collections::HashSet;
use std::sync::Arc;

use roadstead_journal::{Batch, Journal, PendingAction, changes_in};
use roadstead_oci::{Name, Reference, Tag};
use roadstead_repository::{CollectError, ImageNote};
use roadstead_storage_driver::{Driver, StoreError};

use crate::backlog::AwaitedImage;
use crate::record::Key;
use crate::records::Records;
use crate::version::Target;

/// Knows the tags and manifests that were deleted at this site, the tags that retention has removed, and the
/// manifests that were collected after `history forget`.
#[derive(Debug, Clone)]
pub(crate) struct Deletions {
    pub(crate) records: Records,
    pub(crate) journal: Arc<Journal>,
}

impl Deletions {
    pub(crate) fn for_command(store: &Arc<dyn Driver>, journal: &Arc<Journal>) -> Self {
        Self {
            records: Records::new(Arc::clone(store)),
            journal: Arc::clone(journal),
        }
    }

    /// One answer for each reference. Reads the pending changes before the records: in the other order, it would miss a
    /// change that the leader records and removes in between.
    pub(crate) async fn are_deleted(
        &self,
        name: &Name,
        references: &[Reference],
    ) -> Result<Vec<bool>, StoreError> {
        let files = self.journal.batches(Some(name)).await?;
        self.records.refresh().await?;

        let mut answers = Vec::new();
        let mut notes = None;
        for reference in references {
            let key = Key::from(reference.clone());
            let record = self.records.get(name, &key).fulfilled(None);

            let is_removed = record.state.target == Target::Removed
                || is_pending(&files, name, &key, &PendingAction::Removed);

            let is_deleted = match key.digest() {
                _ if record.state.target == Target::Deleted => true,
                _ if is_pending(&files, name, &key, &PendingAction::Deleted) => true,
                Some(digest) if is_removed => {
                    if notes.is_none() {
                        notes = Some(self.notes(name).await?);
                    }
                    notes.iter().flatten().any(|note| {
                        note.kind.ends_undo()
                            && note.digest == *digest
                            && !record.is_pushed_since(note)
                    })
                }
                _ => is_removed,
            };
            answers.push(is_deleted);
        }
        Ok(answers)
    }

    async fn notes(&self, name: &Name) -> Result<Vec<ImageNote>, StoreError> {
        match Box::pin(self.journal.notes(name)).await {
            Ok(notes) => Ok(notes),
            Err(CollectError::Store(error)) => Err(error),
            Err(damaged) => Err(StoreError::other(
                format!("reading the history of {name}"),
                damaged,
            )),
        }
    }

    /// The tags that have not changed here since the leader decided to take their images.
    pub(crate) async fn unchanged(
        &self,
        name: &Name,
        mut awaited: Vec<(Tag, AwaitedImage)>,
    ) -> Result<Vec<Tag>, StoreError> {
        let files = self.journal.batches(Some(name)).await?;
        self.records.refresh().await?;

        let edits = changes_in(&files).filter(|edit| edit.repository == *name);
        let pending: HashSet<&str> = edits
            .flat_map(|edit| &edit.keys)
            .map(String::as_str)
            .collect();
        awaited.retain(|(tag, image)| {
            let record = self.records.get(name, &Key::Tag(tag.clone()));
            !pending.contains(tag.as_str()) && image.holds_for(&record)
        });
        Ok(awaited.into_iter().map(|(tag, _)| tag).collect())
    }
}

fn is_pending(files: &[Batch], name: &Name, key: &Key, action: &PendingAction) -> bool {
    let key = key.to_string();
    changes_in(files)
        .any(|edit| edit.repository == *name && edit.action == *action && edit.keys.contains(&key))
}
