//! Undo lists: the form in which releases up to 1.1.0 stored [notes](ImageNote). A node of 1.2.0 may write one beside its notes.
//!
//! ```text
//! /roadstead/retention/removed/[undo-|forget-]<time>-<id>
//!   roadstead removed tags 1
//!   <repository> <tag> <digest> <pushed> <removed> <until> <released>
//! ```
//! Times are milliseconds since 1970, by the clock of the store. `<released>` has digests, separated by commas, or `-`.
//! In a list `undo-`, `<pushed>` after `<removed>` marks the image that a push was about to give the tag.

use std::collections::HashMap;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _};
use roadstead_machine::Timestamp;
use roadstead_oci::{Digest, Name, Tag};
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{Driver, StoreError, StorePath};

use super::NoteFiles;
use crate::notes::{ImageNote, NoteKind};
use crate::walk::{files_in, side_by_side};

const HEADER: &str = "roadstead removed tags 1\n";

/// Lists were split after a megabyte, but one line has all manifests of an index.
const LIST_LIMIT: usize = 64 << 20;

/// Removes no list before all notes are durable, since a line of `history forget` ends lines of other lists.
pub(super) async fn move_to_journal(
    store: &dyn Driver,
    journal: &impl NoteFiles,
) -> Result<(), StoreError> {
    let lists = UndoLists::read(store).await?;
    if lists.readable.is_empty() {
        return Ok(());
    }

    let repositories = lists
        .notes
        .chunk_by(|one, next| one.repository == next.repository);
    let writes: Vec<_> = repositories
        .map(|notes| store_new_notes(journal, notes))
        .collect();
    side_by_side(writes.into_iter()).try_collect::<()>().await?;

    store.remove_files(&lists.readable).await?;
    tracing::info!(
        lists = lists.readable.len(),
        "moved the undo lists of an earlier release into the history"
    );
    Ok(())
}

/// Stores those notes of one repository that its journal lacks.
async fn store_new_notes(journal: &impl NoteFiles, listed: &[ImageNote]) -> Result<(), StoreError> {
    // Beside a damaged file of notes, all count as new: a duplicate does no harm.
    let stored = journal.stored(&listed[0].repository).await;
    let stored = stored.or_else(|error| error.into_entry().map(|_damaged| Vec::new()))?;

    let mut stored_ends = HashMap::<NoteIdentity<'_>, Timestamp>::new();
    for note in &stored {
        let end = stored_ends.entry(NoteIdentity::of(note)).or_default();
        *end = note.until.max(*end);
    }

    let is_new = |note: &&ImageNote| stored_ends.get(&NoteIdentity::of(note)) < Some(&note.until);
    let new: Vec<ImageNote> = listed.iter().filter(is_new).cloned().collect();
    if new.is_empty() {
        return Ok(());
    }
    journal.store(&new).await
}

/// The fields of a note that its line in a list repeats unchanged.
#[derive(PartialEq, Eq, Hash)]
struct NoteIdentity<'a> {
    kind: NoteKind,
    tag: Option<&'a Tag>,
    digest: &'a Digest,
    at: Timestamp,
    parts: &'a [Digest],
}

impl<'a> NoteIdentity<'a> {
    fn of(note: &'a ImageNote) -> Self {
        Self {
            // A list has a missing tag as a loss.
            kind: match note.kind {
                NoteKind::MissingTag => NoteKind::Loss,
                kind => kind,
            },
            tag: note.tag.as_ref(),
            digest: &note.digest,
            at: note.at,
            parts: &note.parts,
        }
    }
}

/// All lists of a storage.
#[derive(Default)]
pub(super) struct UndoLists {
    /// The lines of the readable lists, sorted by repository.
    pub(super) notes: Vec<ImageNote>,
    readable: Vec<StorePath>,
    pub(super) unreadable: Vec<StorePath>,
}

impl UndoLists {
    pub(super) async fn read(store: &dyn Driver) -> Result<Self, StoreError> {
        let paths = files_in(store, &own::REMOVED_TAGS).await?;
        let mut reads = side_by_side(paths.into_iter().map(|path| async move {
            let content = store.get_optional(&path, LIST_LIMIT).await;
            (path, content)
        }));

        let mut lists = Self::default();
        while let Some((path, content)) = reads.next().await {
            let notes = match content {
                Ok(Some(content)) => decode(ListKind::of(&path), &content),
                // Another node has moved it to the journal.
                Ok(None) => continue,
                Err(StoreError::TooLarge { .. }) => None,
                Err(error) => return Err(error),
            };

            if let Some(notes) = notes {
                lists.notes.extend(notes);
                lists.readable.push(path);
            } else {
                lists.unreadable.push(path);
            }
        }

        lists.notes.sort_unstable();
        lists.notes.dedup();
        Ok(lists)
    }
}

/// `None` for another format, or if any line is damaged.
fn decode(kind: ListKind, content: &[u8]) -> Option<Vec<ImageNote>> {
    let text = std::str::from_utf8(content).ok()?;
    let lines = text.strip_prefix(HEADER)?.lines();
    lines
        .map(|line| Some(RemovedTag::decode(line)?.into_note(kind)))
        .collect()
}

/// The kind of a list is part of its file's name.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ListKind {
    /// Removals of retention and replication.
    Retention,
    /// Pushes, overwrites and deletions of clients.
    Undo,
    /// Images whose undo `history forget` ended. `pushed` is the command's time, in journal time.
    Forgotten,
}

impl ListKind {
    fn of(path: &StorePath) -> Self {
        let name = path.name();
        if name.starts_with("undo-") {
            Self::Undo
        } else if name.starts_with("forget-") {
            Self::Forgotten
        } else {
            Self::Retention
        }
    }
}

/// A line of a list.
struct RemovedTag {
    repository: Name,
    tag: Tag,
    digest: Digest,
    pushed: Timestamp,
    removed: Timestamp,
    /// Until then, the tag can be restored, and its image stays.
    until: Timestamp,
    /// The manifests that may go afterwards: the tag's, those in it, and their referrers. Empty if the image had other tags.
    released: Vec<Digest>,
}

impl RemovedTag {
    fn decode(line: &str) -> Option<Self> {
        let time = |text: &str| text.parse().ok().map(Timestamp);

        let mut fields = line.split(' ');
        let entry = Self {
            repository: fields.next()?.parse().ok()?,
            tag: fields.next()?.parse().ok()?,
            digest: fields.next()?.parse().ok()?,
            pushed: time(fields.next()?)?,
            removed: time(fields.next()?)?,
            until: time(fields.next()?)?,
            released: Self::decode_released(fields.next()?)?,
        };
        if fields.next().is_some() {
            return None;
        }
        Some(entry)
    }

    fn decode_released(field: &str) -> Option<Vec<Digest>> {
        if field == "-" {
            return Some(Vec::new());
        }
        field
            .split(',')
            .map(|digest| digest.parse::<Digest>().ok())
            .collect()
    }

    fn into_note(self, list: ListKind) -> ImageNote {
        let is_push = list == ListKind::Undo && self.pushed > self.removed;
        let kind = match list {
            ListKind::Retention => NoteKind::Removal,
            ListKind::Undo if is_push => NoteKind::Push,
            ListKind::Undo => NoteKind::Loss,
            ListKind::Forgotten => NoteKind::Forgotten,
        };
        let noted = match list {
            ListKind::Undo if is_push => self.removed,
            ListKind::Retention | ListKind::Undo => self.latest_removal(),
            ListKind::Forgotten => self.pushed,
        };

        // Each line needs a tag, so an image without one is listed under a name made of its digest.
        let has_tag = self.tag != ImageNote::name_of_untagged(&self.digest);
        ImageNote {
            noted,
            tag: has_tag.then_some(self.tag),
            pushed: self.pushed,
            until: self.until,
            parts: self.released,
            ..ImageNote::new(kind, &self.repository, &self.digest, self.removed)
        }
    }

    /// The latest time at which the removal may have happened.
    fn latest_removal(&self) -> Timestamp {
        // A bucket has told the time in whole seconds, so the entries of that second may lie before the removal.
        let Timestamp(millis) = self.removed;
        if millis.is_multiple_of(1000) {
            self.removed.plus(Duration::from_secs(1))
        } else {
            self.removed
        }
    }
}
