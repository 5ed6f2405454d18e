//! One listing of the journals of all repositories, for collections and reports that cover the whole store.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures::TryStreamExt as _;
use parking_lot::Mutex;
use roadstead_oci::{Digest, Name};
use roadstead_repository::walk::side_by_side;
use roadstead_repository::{
    CollectError, ConvertedNotes, HoldRecords, ImageNote, Inventory, MirrorScope, RepositoryView,
};
use roadstead_storage_driver::{Driver, StoreError, StorePath};

use crate::Journal;
use crate::batches::{KnownBatches, changes_in};
use crate::change::ChangeContext;
use crate::entry::JournalEntry;
use crate::files::{JournalFiles, directory};
use crate::history::History;
use crate::intents;
use crate::segments::Wanted;

/// Release 1.1.0 stored only the hash of a name. If such a repository is gone, reports show its hash below this prefix.
const UNNAMED: &str = "unknown-repository";

/// Whether this name stands for a journal without one. A listing knows it only once it has read all names.
pub(crate) fn is_unnamed(name: &Name) -> bool {
    name.as_str().starts_with(UNNAMED)
}

#[derive(Debug)]
pub struct JournalListing {
    /// The entries that are not compacted yet.
    pending: HashMap<Name, Vec<JournalEntry>>,
    /// The notes that are in no file of the journal: the unsaved and the converted ones, and those of changes without an entry yet.
    unsaved_notes: HashMap<Name, Vec<ImageNote>>,
    converted: Arc<ConvertedNotes>,
    own_clock_ahead: Duration,
    files: BTreeMap<StorePath, JournalFiles>,
    /// The directories for which a name below [`UNNAMED`] stands.
    unnamed: Mutex<HashMap<Name, StorePath>>,
}

impl JournalListing {
    /// `own` is the journal of this process, which may have unsaved changes.
    pub async fn read(store: &dyn Driver, own: Option<&Journal>) -> Result<Self, StoreError> {
        let converted = match own {
            Some(journal) => journal.converted().await?,
            None => Arc::new(Box::pin(ConvertedNotes::read(store)).await?),
        };
        let kept = own.map_or_default(|journal| journal.unsaved_notes.lock().clone());
        let mut unsaved_notes = HashMap::<Name, Vec<ImageNote>>::new();
        for note in kept.into_iter().chain(converted.notes.iter().cloned()) {
            unsaved_notes
                .entry(note.repository.clone())
                .or_default()
                .push(note);
        }

        // Intents, queue, batches, segments: in any other order, a change that moves on meanwhile could be missed.
        let unfinished = Box::pin(intents::read_all(store)).await?;
        let queued = own.map_or_default(|journal| journal.queue.edits());
        let unknown = KnownBatches::default();
        let known = own.map_or(&unknown, |journal| &journal.known);
        let batches = known.read(store, None, usize::MAX).await?;
        let mut pending = HashMap::<Name, Vec<JournalEntry>>::new();
        for edit in queued.iter().chain(changes_in(&batches)) {
            pending
                .entry(edit.repository.clone())
                .or_default()
                .extend_from_slice(&edit.entries);
        }

        let has_entry = |context: &ChangeContext| {
            let mut entries = pending.get(&context.repository).into_iter().flatten();
            entries.any(|entry| entry.is_of(context))
        };
        let unfinished = unfinished
            .iter()
            .filter(|record| !has_entry(&record.context));
        for note in Box::pin(intents::coming_losses(store, unfinished.collect())).await? {
            let notes = unsaved_notes.entry(note.repository.clone()).or_default();
            notes.push(note);
        }

        Ok(Self {
            pending,
            unsaved_notes,
            converted,
            own_clock_ahead: own.map_or_default(Journal::own_clock_ahead),
            files: JournalFiles::list_all(store).await?,
            unnamed: Mutex::default(),
        })
    }

    pub fn is_empty(&self) -> bool {
        self.pending.is_empty()
            && self.unsaved_notes.is_empty()
            && self.files.is_empty()
            && self.converted.check_complete().is_ok()
    }

    fn files_of(&self, name: &Name) -> Option<&JournalFiles> {
        self.files.get(&directory(name).ok()?)
    }

    pub async fn history(&self, store: &dyn Driver, name: &Name) -> Result<History, StoreError> {
        let mut entries = self.pending.get(name).cloned().unwrap_or_default();
        let unnamed = self
            .unnamed
            .lock()
            .get(name)
            .and_then(|directory| self.files.get(directory));
        let journals: Vec<_> = self
            .files_of(name)
            .into_iter()
            .chain(unnamed)
            .cloned()
            .collect();
        for files in journals {
            entries.extend(files.read_segments(store, None, Wanted::All).await?.entries);
        }
        Ok(History::new(name, entries))
    }

    pub async fn notes(
        &self,
        store: &dyn Driver,
        name: &Name,
    ) -> Result<Vec<ImageNote>, CollectError> {
        self.converted.check_complete()?;

        let mut notes = self.unsaved_notes.get(name).cloned().unwrap_or_default();
        if let Some(files) = self.files_of(name) {
            notes.extend(files.clone().read_notes(store).await?);
        }
        Ok(notes)
    }

    /// The wanted notes of all repositories, with the ends that apply now.
    pub async fn all_notes(
        &self,
        store: &dyn Driver,
        records: &HoldRecords,
        is_wanted: &(dyn Fn(&ImageNote) -> bool + Sync),
    ) -> Result<Vec<ImageNote>, CollectError> {
        self.converted.check_complete()?;

        let mut wanted = Vec::new();
        let mut unsaved: BTreeMap<_, _> = self.unsaved_notes.iter().collect();

        let with_notes = self.files.values().filter(|files| !files.notes.is_empty());
        let reads: Vec<_> = with_notes
            .map(|files| files.clone().read_notes(store))
            .collect();
        let mut reads = side_by_side(reads.into_iter());
        while let Some(mut notes) = reads.try_next().await? {
            let more = notes
                .first()
                .and_then(|note| unsaved.remove(&note.repository));
            notes.extend(more.into_iter().flatten().cloned());
            wanted.extend(
                records
                    .with_present_ends(notes)
                    .into_iter()
                    .filter(is_wanted),
            );
        }

        for notes in unsaved.into_values().cloned() {
            wanted.extend(
                records
                    .with_present_ends(notes)
                    .into_iter()
                    .filter(is_wanted),
            );
        }
        Ok(wanted)
    }

    /// The manifests that clients have deleted, and whose undo period runs.
    pub async fn deleted_within_undo(
        &self,
        store: &dyn Driver,
        records: &HoldRecords,
    ) -> Result<Vec<Digest>, CollectError> {
        let names = self
            .other_names(store, &BTreeSet::new(), Some(records))
            .await?;
        let mut reads = side_by_side(names.into_iter().map(|name| async move {
            let mut notes = self.notes(store, &name).await?;
            notes.extend(self.history(store, &name).await?.undo_notes());
            Ok::<_, CollectError>(records.with_present_ends(notes))
        }));

        let mut deleted = Vec::new();
        while let Some(mut notes) = reads.try_next().await? {
            notes.retain(|note| note.is_deletion() && records.now < note.until);
            deleted.extend(notes.into_iter().map(|note| note.digest));
        }
        Ok(deleted)
    }

    /// Whether a running period may keep an image to which the repository has no link. The names of the files tell, so a report
    /// need not read each journal.
    pub fn may_keep_deleted(&self, name: &Name, records: &HoldRecords) -> bool {
        self.unsaved_notes.contains_key(name) || has_period(self.files_of(name), records)
    }

    /// Any entry may name a tag that the storage has lost.
    fn has_journal(&self, name: &Name) -> bool {
        self.unsaved_notes.contains_key(name)
            || self.pending.contains_key(name)
            || self.files_of(name).is_some()
    }

    /// The repositories that have a journal, beside the `known` ones. With `records`, only those that
    /// [may keep a deleted image](Self::may_keep_deleted).
    pub async fn other_names(
        &self,
        store: &dyn Driver,
        known: &BTreeSet<Name>,
        records: Option<&HoldRecords>,
    ) -> Result<BTreeSet<Name>, CollectError> {
        let mut names: BTreeSet<_> = self.pending.keys().cloned().collect();
        if let Some(records) = records {
            names.retain(|name| self.may_keep_deleted(name, records));
        }
        names.extend(self.unsaved_notes.keys().cloned());

        let named: HashSet<_> = known.iter().chain(&names).flat_map(directory).collect();
        let reads: Vec<_> = self
            .files
            .values()
            .filter(|files| {
                !named.contains(&files.directory)
                    && records.is_none_or(|records| has_period(Some(files), records))
            })
            .map(|files| self.name_of(store, files))
            .collect();
        let read: Vec<_> = side_by_side(reads.into_iter()).try_collect().await?;

        names.extend(read.into_iter().flatten());
        Ok(&names - known)
    }

    /// The repositories that have a journal. It walks the store only if a journal lacks its name.
    pub(crate) async fn journal_names(
        &self,
        store: &dyn Driver,
    ) -> Result<BTreeSet<Name>, CollectError> {
        let names = self.other_names(store, &BTreeSet::new(), None).await?;
        if self.unnamed.lock().is_empty() {
            return Ok(names);
        }
        self.all_names(store).await
    }

    async fn name_of(
        &self,
        store: &dyn Driver,
        files: &JournalFiles,
    ) -> Result<Option<Name>, CollectError> {
        if let Some(name) = files
            .clone()
            .read_segments(store, None, Wanted::All)
            .await?
            .repository
        {
            return Ok(Some(name));
        }
        if let Some(note) = files.clone().read_notes(store).await?.pop() {
            return Ok(Some(note.repository));
        }

        let name = format!("{UNNAMED}/{}", files.directory.name())
            .parse::<Name>()
            .ok();
        self.unnamed
            .lock()
            .extend(name.clone().map(|name| (name, files.directory.clone())));
        Ok(name)
    }

    /// Gives all views their dates. Adds a view for each repository that is gone while its journal keeps an image.
    pub async fn add_to(
        &self,
        store: &dyn Driver,
        records: &HoldRecords,
        mirrors: &MirrorScope,
        inventory: &mut Inventory,
        views: &mut Vec<RepositoryView>,
    ) -> Result<(), CollectError> {
        self.converted.check_complete()?;

        let known = views.iter().filter_map(|view| view.name.clone()).collect();
        let absent = self.other_names(store, &known, None).await?;
        views.extend(
            absent
                .iter()
                .filter(|name| !mirrors.contains(name))
                .map(RepositoryView::absent),
        );

        let mut concerned = Vec::new();
        for view in views.iter_mut() {
            let Some(name) = view.name.clone() else {
                continue;
            };
            let may_have_lost = !view.is_mirror && self.has_journal(&name);
            if may_have_lost || view.without_tag().next().is_some() {
                concerned.push(Box::pin(async move {
                    let history = self.history(store, &name).await?;
                    let facts = history.facts(view, self.notes(store, &name).await?);
                    Ok::<_, CollectError>((view, facts))
                }));
            }
        }

        let mut reads = side_by_side(concerned.into_iter());
        let mut refuses_writes = None;
        while let Some((view, mut facts)) = reads.try_next().await? {
            // A bucket that refuses writes takes deletions without their entries, and they have to free it.
            // No deletion removes a whole repository.
            if !view.is_absent && facts.has_vanished_tags(view) {
                if refuses_writes.is_none() {
                    let written = store.check_writes().await;
                    refuses_writes = Some(written.is_err_and(|error| error.is_write_refused()));
                }
                facts.may_lack_deletions = refuses_writes == Some(true);
            }
            facts.own_clock_ahead = self.own_clock_ahead;
            records.add_to(view, &mut inventory.digests, facts);
        }
        drop(reads);

        views.retain(|view| !view.is_absent || !view.roots.undoable.is_empty());
        Ok(())
    }
}

fn has_period(files: Option<&JournalFiles>, records: &HoldRecords) -> bool {
    let mut notes = files.into_iter().flat_map(|files| &files.notes);
    !records.undo.history.present().is_zero()
        || notes.any(|file| {
            file.until > Some(records.now)
                || file.written.plus(records.undo.retention.present()) > records.now
        })
}
