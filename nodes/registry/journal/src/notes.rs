//! The files with a repository's [notes](ImageNote), beside its segments.
//!
//! ```text
//! /roadstead/journal/<SHA-256 of the name>/<milliseconds>-<id>-notes-<number>-<last end of an undo>      a note in each line
//! ```
//! Like a segment, such a file never changes.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_machine::Timestamp;
use roadstead_oci::{Digest, Name};
use roadstead_repository::{
    CollectError, CollectRefusal, ImageNote, NoteFiles as _, NoteKind, list_revisions, read_tags,
    store_time,
};
use roadstead_storage_driver::{Driver, StoreError, StorePath};

use crate::entry::JournalEntry;
use crate::files::{JournalFile, JournalFiles, LIMIT, directory, new_name};
use crate::history::{KEPT_FOR, STATES_OF_REPOSITORY};
use crate::{AT_ONCE, Journal};

/// A note outlasts its purpose by this time. Meanwhile retention takes it as the trace of an image whose signatures are left.
const AFTERWARDS: Duration = Duration::from_hours(7 * 24);

/// A run removes a tag within this time after its note.
const LONGEST_REMOVAL: Duration = Duration::from_hours(1);

/// Notes that stay in memory while the storage is full.
const MOST_UNSAVED: usize = 200_000;

impl Journal {
    /// Stores notes durably.
    pub async fn save_notes(store: &dyn Driver, notes: &[ImageNote]) -> Result<(), StoreError> {
        let mut repositories = BTreeMap::<Name, Vec<ImageNote>>::new();
        for note in notes {
            repositories
                .entry(note.repository.clone())
                .or_default()
                .push(note.clone());
        }

        let writes = stream::iter(repositories)
            .map(|(name, notes)| async move { write(store, &directory(&name)?, &notes).await });
        writes.buffer_unordered(AT_ONCE).try_collect().await
    }

    /// Keeps notes that a full storage has refused. They count for this process, which saves them with a later compaction.
    pub fn keep_unsaved(&self, notes: Vec<ImageNote>) {
        let mut unsaved = self.unsaved_notes.lock();
        let room = MOST_UNSAVED.saturating_sub(unsaved.len());
        unsaved.extend(notes.into_iter().take(room));
    }

    pub(crate) async fn save_kept_notes(&self) -> Result<(), StoreError> {
        let notes = self.unsaved_notes.lock().clone();
        Self::save_notes(&*self.store, &notes).await?;

        let mut unsaved = self.unsaved_notes.lock();
        if unsaved.starts_with(&notes) {
            unsaved.drain(..notes.len());
        }
        Ok(())
    }

    /// The notes of a repository, as they were written.
    pub async fn notes(&self, name: &Name) -> Result<Vec<ImageNote>, CollectError> {
        let mut notes: Vec<_> = self
            .unsaved_notes
            .lock()
            .iter()
            .filter(|note| note.repository == *name)
            .cloned()
            .collect();

        let converted = self.converted().await?;
        let of_repository = converted
            .notes
            .iter()
            .filter(|note| note.repository == *name);
        notes.extend(of_repository.cloned());

        notes.extend(self.stored(name).await?);
        Ok(notes)
    }

    /// Drops the notes of missing tags that have returned, so that a later loss gets a period of its own.
    pub async fn drop_notes_of_returned(
        store: &dyn Driver,
        name: &Name,
    ) -> Result<(), CollectError> {
        let files = JournalFiles::list(store, directory(name)?).await?;
        let paths = JournalFile::paths(&files.notes);
        let mut notes = match load(store, &paths).await {
            // A merge was faster. The next collection or search finds the notes again.
            Err(CollectError::Store(StoreError::NotFound(_))) => return Ok(()),
            loaded => loaded?,
        };
        if !notes.iter().any(|note| note.kind == NoteKind::MissingTag) {
            return Ok(());
        }

        let present = PresentLinks::read(store, name).await?;
        let count = notes.len();
        notes.retain(|note| note.kind != NoteKind::MissingTag || !present.has_tag_of(note));
        if notes.len() < count {
            write(store, &files.directory, &notes).await?;
            store.remove_files(&paths).await?;
        }
        Ok(())
    }

    /// `entries` are those of the same merge, before it drops any.
    pub(crate) async fn merge_notes(
        &self,
        files: &JournalFiles,
        entries: &[JournalEntry],
        is_due: bool,
    ) -> Result<(), StoreError> {
        let merged = JournalFile::to_merge(&files.notes, 0, is_due);
        if merged.is_empty() || (merged.len() == 1 && !is_due) {
            return Ok(());
        }

        let store = &*self.store;
        let mut notes = match load(store, &merged).await {
            // Another merge was faster, or a file is damaged. Collections name such a file.
            Err(CollectError::Store(StoreError::NotFound(_)) | CollectError::Refused { .. }) => {
                return Ok(());
            }
            Err(CollectError::Store(error)) => return Err(error),
            Ok(notes) => notes,
        };

        notes.extend(later_pushes(&notes, entries));
        notes.sort_unstable();
        notes.dedup();

        // A look at the repository costs two listings, so it is taken once a day at most.
        let day = |time: Timestamp| time.0 / 86_400_000;
        let is_first_today = files
            .notes
            .iter()
            .any(|file| day(file.written) < day(crate::now()));
        if let Some(first) = notes
            .first()
            .filter(|_| is_first_today && merged.len() == files.notes.len())
        {
            let present = PresentLinks::read(store, &first.repository).await?;
            prune(
                &mut notes,
                &present,
                store_time(store).await?.into(),
                self.longest_undo(),
            );
        }

        write(store, &files.directory, &notes).await?;
        store.remove_files(&merged).await
    }
}

impl JournalFiles {
    pub(crate) async fn read_notes(
        mut self,
        store: &dyn Driver,
    ) -> Result<Vec<ImageNote>, CollectError> {
        loop {
            match load(store, &JournalFile::paths(&self.notes)).await {
                Err(CollectError::Store(StoreError::NotFound(file))) => {
                    self = self.list_again(store, file).await?;
                }
                read => return read,
            }
        }
    }
}

async fn write(
    store: &dyn Driver,
    directory: &StorePath,
    notes: &[ImageNote],
) -> Result<(), StoreError> {
    let Some(Timestamp(until)) = notes.iter().map(|note| note.until).max() else {
        return Ok(());
    };
    let lines = notes.iter().flat_map(serde_json::to_string);
    let content: String = lines.map(|line| line + "\n").collect();

    let path = directory.join(&format!("{}-notes-{}-{until}", new_name(), notes.len()))?;
    store.put_one(&path, content.into()).await
}

/// Unlike a damaged entry, a damaged note is an error: it may be all that keeps an image.
async fn load(store: &dyn Driver, paths: &[StorePath]) -> Result<Vec<ImageNote>, CollectError> {
    let mut notes = Vec::new();
    for (path, content) in paths.iter().zip(store.get_each(paths, LIMIT).await?) {
        let content = content?;
        let read: Result<Vec<ImageNote>, _> = serde_json::Deserializer::from_slice(&content)
            .into_iter()
            .collect();
        let expected = JournalFile::parse(path.clone()).map(|file| file.lines);
        match read {
            Ok(read) if Some(read.len()) == expected => notes.extend(read),
            _ => return Err(CollectRefusal::DamagedList.at(path)),
        }
    }
    Ok(notes)
}

/// The manifests about which this note decides until they are collected.
fn awaited(note: &ImageNote) -> &[Digest] {
    match note.kind {
        NoteKind::Removal | NoteKind::DeletedIndex => &note.parts,
        NoteKind::Forgotten | NoteKind::GivenUp => std::slice::from_ref(&note.digest),
        NoteKind::Loss | NoteKind::Push | NoteKind::MissingTag | NoteKind::Collected => &[],
    }
}

/// A push ends the removal of its manifest. After a copy of the storage only the journal shows that, and the note of the removal
/// may outlast the entry of the push.
fn later_pushes(notes: &[ImageNote], entries: &[JournalEntry]) -> Vec<ImageNote> {
    let mut last_notes = HashMap::<&Digest, &ImageNote>::new();
    for note in notes {
        let pushed = (note.kind == NoteKind::Push).then_some(&note.digest);
        for digest in awaited(note).iter().chain(pushed) {
            let last = last_notes.entry(digest).or_insert(note);
            *last = std::cmp::max_by_key(*last, note, |note| note.noted);
        }
    }

    let pushes = entries.iter().filter_map(|entry| {
        let digest = entry.new.as_ref()?;
        let last = last_notes
            .get(digest)
            .filter(|last| last.kind != NoteKind::Push && last.noted < entry.at)?;
        Some(ImageNote {
            noted: entry.at,
            ..ImageNote::new(NoteKind::Push, &last.repository, digest, entry.at)
        })
    });
    pushes.collect()
}

#[derive(Debug, Default)]
pub(crate) struct PresentLinks {
    pub(crate) manifests: HashSet<Digest>,
    pub(crate) tags: HashMap<String, Digest>,
}

impl PresentLinks {
    async fn read(store: &dyn Driver, name: &Name) -> Result<Self, StoreError> {
        let tags = read_tags(store, name).await?.into_iter();
        Ok(Self {
            tags: tags
                .filter_map(|tag| Some((tag.name, tag.target?)))
                .collect(),
            manifests: list_revisions(store, name).await?,
        })
    }

    /// Whether the tag has the image again, or still, as after an interrupted run.
    fn has_tag_of(&self, note: &ImageNote) -> bool {
        note.tag
            .as_ref()
            .and_then(|tag| self.tags.get(tag.as_str()))
            == Some(&note.digest)
    }
}

/// Drops the notes that have served their purpose. `notes` are all those of a repository, the oldest first.
pub(crate) fn prune(
    notes: &mut Vec<ImageNote>,
    present: &PresentLinks,
    now: Timestamp,
    undo: Duration,
) {
    let long_ago = now.minus(AFTERWARDS);
    let collections = || notes.iter().filter(|note| note.kind == NoteKind::Collected);
    let excess = collections()
        .nth_back(STATES_OF_REPOSITORY)
        .map(|note| note.at);
    let oldest_collection = now.minus(KEPT_FOR).max(excess.unwrap_or_default());

    let mut open = present.manifests.clone();
    open.extend(
        collections()
            .filter(|note| note.at > long_ago)
            .map(|note| note.digest.clone()),
    );
    let awaited_by_any: HashSet<_> = notes.iter().flat_map(awaited).cloned().collect();

    notes.retain(|note| {
        let end = note.until.max(note.since.plus(undo));
        let is_awaiting = awaited(note).iter().any(|digest| open.contains(digest));
        match note.kind {
            NoteKind::Collected => note.at > oldest_collection,
            NoteKind::Push => end > long_ago || awaited_by_any.contains(&note.digest),
            // Otherwise a later overwrite would lose its image without a rule or `--delete-untagged`.
            _ if present.has_tag_of(note) => end.max(note.at.plus(LONGEST_REMOVAL)) > now,
            // Another repository may have the bytes of a leaked image for ever. A missing tag would be noticed again.
            NoteKind::Forgotten | NoteKind::MissingTag => true,
            NoteKind::GivenUp => is_awaiting || end > long_ago.minus(KEPT_FOR),
            NoteKind::Loss | NoteKind::Removal | NoteKind::DeletedIndex => {
                is_awaiting || end > long_ago
            }
        }
    });
}
