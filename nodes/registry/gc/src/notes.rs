//! What a collection enters in the journal: the images that it has removed, and the missing tags that it has noticed.
//!
//! No failed write stops the collection: the note waits in memory, and a missing tag is noticed again.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fmt::Display;

use futures::TryStreamExt as _;
use roadstead_journal::{Journal, JournalListing};
use roadstead_oci::{Digest, Name};
use roadstead_repository::walk::{read_link, side_by_side};
use roadstead_repository::{ImageNote, Inventory, NoteKind, store_time};
use roadstead_storage_driver::{Driver, StoreError, layout};

use crate::plan::MarkResult;

#[derive(Clone, Copy)]
pub(crate) struct NoteWriter<'a> {
    pub(crate) store: &'a dyn Driver,
    /// The journal of this process, which keeps the notes that the storage does not take.
    pub(crate) journal: Option<&'a Journal>,
}

/// The repositories from which each manifest was deleted. A collection sees such a manifest only as a blob.
pub(crate) type DeletedManifests = HashMap<Digest, BTreeSet<Name>>;

impl NoteWriter<'_> {
    /// Finds the deleted manifests among these blobs. Their layers go with them, so only `repositories` that lose links are read.
    pub(crate) async fn find_deleted(
        self,
        repositories: BTreeSet<Name>,
        blobs: &HashSet<&Digest>,
    ) -> DeletedManifests {
        let mut deleted = DeletedManifests::new();
        if repositories.is_empty() || blobs.is_empty() {
            return deleted;
        }

        let reading = async {
            let journals = &JournalListing::read(self.store, self.journal).await?;
            let reads = repositories
                .into_iter()
                .map(|name| async move { journals.history(self.store, &name).await });
            let mut reads = side_by_side(reads);
            while let Some(history) = reads.try_next().await? {
                let deletions = history.entries.iter().filter(|entry| entry.tag().is_none());
                for digest in deletions
                    .filter_map(|entry| entry.former().filter(|digest| blobs.contains(digest)))
                {
                    deleted
                        .entry(digest.clone())
                        .or_default()
                        .insert(history.name.clone());
                }
            }
            Ok::<_, StoreError>(())
        };
        warn(Box::pin(reading).await);
        deleted
    }

    /// Records that these manifests were removed. Fails only if the storage does not tell its time.
    pub(crate) async fn collected(
        self,
        inventory: &Inventory,
        manifests: &BTreeSet<(Name, Digest)>,
    ) -> Result<(), StoreError> {
        if manifests.is_empty() {
            return Ok(());
        }
        let now = store_time(self.store).await?.into();

        let mut notes = Vec::new();
        for (name, digest) in manifests {
            let mut note = ImageNote::new(NoteKind::Collected, name, digest, now);
            if let Some(id) = inventory.digests.find(digest) {
                note.parts = inventory
                    .refs(id)
                    .manifests()
                    .iter()
                    .map(|part| inventory.digest(*part))
                    .collect();
            }
            notes.push(note);
        }
        self.save(notes).await;
        Ok(())
    }

    /// Records the missing tags, which starts their period, and ends that of tags that have returned. Reads each tag again first: a
    /// client may have been pushing it during the mark.
    pub(crate) async fn missing_tags(self, marked: &MarkResult) {
        for name in &marked.returned {
            warn(Box::pin(Journal::drop_notes_of_returned(self.store, name)).await);
        }

        let mut missing = Vec::new();
        for note in marked
            .missing_tags
            .iter()
            .filter(|note| note.since < note.until)
        {
            let Some(tag) = &note.tag else { continue };
            let link = read_link(self.store, &layout::tag_current(&note.repository, tag)).await;
            if link.is_ok_and(|digest| digest.as_ref() != Some(&note.digest)) {
                missing.push(note.clone());
            }
        }

        for notes in missing.chunk_by(|one, next| one.repository == next.repository) {
            tracing::warn!(
                repository = %notes[0].repository,
                tags = notes.len(),
                "garbage collection: tags are missing or have moved, and the history does not say why; the images of missing tags stay for at least seven days, and `roadstead history` lists them"
            );
        }
        if let Some(journal) = self.journal.filter(|_| !missing.is_empty()) {
            journal.request_search();
        }
        self.save(missing).await;
    }

    async fn save(self, notes: Vec<ImageNote>) {
        let saved = Box::pin(Journal::save_notes(self.store, &notes)).await;
        match (saved, self.journal) {
            (Err(error), Some(journal)) => {
                journal.keep_unsaved(notes);
                if !error.is_write_refused() {
                    warn(Err(error));
                }
            }
            (saved, _) => warn(saved),
        }
    }
}

pub(crate) fn warn(result: Result<(), impl Display>) {
    if let Err(error) = result {
        tracing::warn!(%error, "garbage collection: could not update the history, which may lack the date of a removal");
    }
}
