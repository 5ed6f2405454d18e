//! Finds the deletions that can still be undone, and the repositories that are gone.

use std::collections::{BTreeSet, HashMap};

use futures::FutureExt as _;
use roadstead_journal::{Deletion, JournalEntry};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name};
use roadstead_repository::NoteKind;
use roadstead_storage_driver::{StorePath, layout};
use roadstead_util::{ITEMS_AT_ONCE, run_side_by_side};

use crate::catalog::RepositoryNames;
use crate::error::RegistryError;
use crate::reader::ImageReader;

/// Entries whose files are looked for together. One that can be restored ends the search.
const ASKED_AT_ONCE: usize = 16;

#[derive(Debug, Default)]
pub struct UndoableDeletions {
    /// The newest first.
    pub deletions: Vec<Deletion>,
    /// The time from which further deletions were not examined.
    pub older: Option<Timestamp>,
}

impl ImageReader {
    /// Examines up to `limit` deletions that ended until this time, and returns those whose undo would restore something.
    pub async fn undoable_deletions(
        &self,
        name: &Name,
        until: Option<Timestamp>,
        limit: usize,
    ) -> Result<UndoableDeletions, RegistryError> {
        let mut deletions = self.journal.read(name, None).await?.deletions();
        deletions.retain(|deletion| until.is_none_or(|until| *deletion.times.end() <= until));
        if deletions.is_empty() {
            return Ok(UndoableDeletions::default());
        }

        let ends = self.ends_of_undo(name).await?;
        for deletion in &mut deletions {
            deletion.outstanding.retain(|entry| {
                let end = entry.former().and_then(|digest| ends.get(digest));
                end.is_none_or(|end| *end < entry.at)
            });
        }
        deletions.retain(|deletion| !deletion.outstanding.is_empty());

        let older = deletions.get(limit).map(|next| *next.times.end());
        deletions.truncate(limit);

        let checks = deletions.into_iter().map(|deletion| async move {
            let is_undoable = self.can_restore_any(name, &deletion.outstanding).await?;
            Ok::<_, RegistryError>(is_undoable.then_some(deletion))
        });
        let checked = run_side_by_side(ITEMS_AT_ONCE, checks).boxed().await?;
        Ok(UndoableDeletions {
            deletions: checked.into_iter().flatten().collect(),
            older,
        })
    }

    /// When each image was last collected or given up. If the notes are damaged, the files of the images decide alone.
    async fn ends_of_undo(&self, name: &Name) -> Result<HashMap<Digest, Timestamp>, RegistryError> {
        let notes = self.journal.notes(name).await;
        let notes = notes.or_else(|error| error.into_entry().map(|_damaged| Vec::new()))?;

        let mut ends = HashMap::<Digest, Timestamp>::new();
        for note in notes {
            if matches!(
                note.kind,
                NoteKind::Collected | NoteKind::Forgotten | NoteKind::GivenUp
            ) {
                let end = ends.entry(note.digest).or_default();
                *end = note.noted.max(*end);
            }
        }
        Ok(ends)
    }

    /// Whether one of these links is missing, while the storage has its manifest.
    async fn can_restore_any(
        &self,
        name: &Name,
        entries: &[JournalEntry],
    ) -> Result<bool, RegistryError> {
        for some in entries.chunks(ASKED_AT_ONCE) {
            let mut paths = Vec::<StorePath>::new();
            for entry in some {
                let Some(digest) = entry.former() else {
                    continue;
                };
                paths.push(match entry.tag() {
                    Some(tag) => layout::tag_current(name, tag),
                    None => layout::revision_link(name, digest),
                });
                paths.push(layout::blob_data(digest));
            }

            let exist = self.store.which_exist(&paths).await?;
            if exist.as_chunks().0.contains(&[false, true]) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The repositories that have a history, and are no longer in the catalog.
    pub async fn deleted_repositories(&self) -> Result<BTreeSet<Name>, RegistryError> {
        let store = &*self.store;
        let mut present = BTreeSet::new();
        let mut catalog = RepositoryNames::new(None, "");
        while let Some(batch) = catalog.next_batch(store, &|_: &Name| true).await? {
            present.extend(batch);
        }

        let journals = self.journals().await?;
        Ok(journals.other_names(store, &present, None).await?)
    }
}
