//! Undo lists: the form in which release 1.1.0 reads and writes [notes](ImageNote).
//!
//! ```text
//! /roadstead/retention/removed/[undo-|forget-]<time>-<id>
//!   roadstead removed tags 1
//!   <repository> <tag> <digest> <pushed> <removed> <until> <released>
//! ```
//! Times are milliseconds since 1970, by the clock of the store. `<released>` has digests, separated by commas, or `-`.
//! In a list `undo-`, `<pushed>` after `<removed>` marks the image that a push was about to give the tag.

use std::time::Duration;

use futures::TryStreamExt as _;
use roadstead_machine::Timestamp;
use roadstead_oci::{Digest, Name, Tag};
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{Driver, Put, StoreError, StorePath};

use crate::notes::{ImageNote, NoteKind};
use crate::refusal::{CollectError, CollectRefusal};
use crate::walk::{files_in, side_by_side};

const HEADER: &str = "roadstead removed tags 1\n";

/// Bytes after which another list begins, and the limit of a list: one line has all manifests of an index.
const LIST_SIZE: usize = 1 << 20;
const LIST_LIMIT: usize = 64 << 20;

/// The kind of an undo list. It is part of the file's name, not its content, so that earlier releases read all lists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListKind {
    /// Removals of retention and replication. Afterwards their images may go, also where other untagged ones stay.
    Retention,
    /// Pushes, overwrites and deletions of clients. They keep the bytes of deleted manifests, too.
    Undo,
    /// Images whose undo `history forget` ended, unless pushed later. `pushed` is the command's time, in journal time.
    Forgotten,
}

/// A tag that was removed or moved, or is about to be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemovedTag {
    pub repository: Name,
    pub tag: Tag,
    pub digest: Digest,
    pub pushed: Timestamp,
    pub removed: Timestamp,
    /// Until then, the tag can be restored, and its image stays.
    pub until: Timestamp,
    /// The manifests that may go afterwards: the tag's, those in it, and their referrers. Empty if the image had other tags.
    pub released: Vec<Digest>,
}

/// The list in which release 1.1.0 reads a note. `None` if it does not know this kind of note. It then only keeps more.
fn list_for(note: NoteKind) -> Option<ListKind> {
    match note {
        NoteKind::Loss | NoteKind::MissingTag | NoteKind::Push => Some(ListKind::Undo),
        NoteKind::Removal => Some(ListKind::Retention),
        NoteKind::Forgotten => Some(ListKind::Forgotten),
        NoteKind::DeletedIndex | NoteKind::GivenUp | NoteKind::Collected => None,
    }
}

impl RemovedTag {
    fn of(note: &ImageNote) -> Self {
        let pushed = match note.kind {
            // In an undo list, only the order of `pushed` and `removed` tells a push from a loss.
            NoteKind::Loss | NoteKind::MissingTag => note.pushed.min(note.at),
            NoteKind::Push => note.at.plus(Duration::from_millis(1)),
            NoteKind::Forgotten => note.noted,
            NoteKind::Removal
            | NoteKind::DeletedIndex
            | NoteKind::GivenUp
            | NoteKind::Collected => note.pushed,
        };

        Self {
            repository: note.repository.clone(),
            tag: note.listed_tag(),
            digest: note.digest.clone(),
            pushed,
            removed: note.at,
            until: note.until,
            released: note.parts.clone(),
        }
    }

    fn to_note(&self, list: ListKind) -> ImageNote {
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
            tag: has_tag.then(|| self.tag.clone()),
            pushed: self.pushed,
            until: self.until,
            parts: self.released.clone(),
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

    fn encode(&self) -> String {
        let released: Vec<String> = self.released.iter().map(ToString::to_string).collect();
        let released = match released.as_slice() {
            [] => "-".to_owned(),
            digests => digests.join(","),
        };

        let Self {
            repository,
            tag,
            digest,
            pushed: Timestamp(pushed),
            removed: Timestamp(removed),
            until: Timestamp(until),
            ..
        } = self;
        format!("{repository} {tag} {digest} {pushed} {removed} {until} {released}\n")
    }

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
}

/// An undo list: a file with removed tags.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemovedTagList {
    pub path: StorePath,
    pub kind: ListKind,
    pub tags: Vec<RemovedTag>,
}

impl RemovedTagList {
    /// The paths of all lists.
    pub async fn paths(store: &dyn Driver) -> Result<Vec<StorePath>, StoreError> {
        files_in(store, &own::REMOVED_TAGS).await
    }

    /// Reads a list. `None` if another node has removed it.
    pub async fn read(store: &dyn Driver, path: StorePath) -> Result<Option<Self>, CollectError> {
        let damaged = || CollectRefusal::DamagedList.at(&path);

        let content = match store.get_optional(&path, LIST_LIMIT).await {
            Err(StoreError::TooLarge { .. }) => return Err(damaged()),
            content => content?,
        };
        let Some(content) = content else {
            return Ok(None);
        };

        let tags = Self::decode(&content).ok_or_else(damaged)?;
        let kind = ListKind::of(&path);
        Ok(Some(Self { path, kind, tags }))
    }

    /// `None` for another format, or if any line is damaged.
    fn decode(content: &[u8]) -> Option<Vec<RemovedTag>> {
        let text = std::str::from_utf8(content).ok()?;
        let lines = text.strip_prefix(HEADER)?.lines();
        lines.map(RemovedTag::decode).collect()
    }

    pub fn notes(&self) -> Vec<ImageNote> {
        self.tags
            .iter()
            .map(|entry| entry.to_note(self.kind))
            .collect()
    }

    /// Writes these notes as lists.
    pub async fn write(store: &dyn Driver, notes: &[ImageNote]) -> Result<(), StoreError> {
        for kind in [ListKind::Retention, ListKind::Undo, ListKind::Forgotten] {
            let entries: Vec<_> = notes
                .iter()
                .filter(|note| list_for(note.kind) == Some(kind))
                .map(RemovedTag::of)
                .collect();
            kind.record(store, &entries).await?;
        }
        Ok(())
    }
}

impl ListKind {
    fn prefix(self) -> &'static str {
        match self {
            Self::Retention => "",
            Self::Undo => "undo-",
            Self::Forgotten => "forget-",
        }
    }

    pub fn of(path: &StorePath) -> Self {
        let name = path.name();
        if name.starts_with(Self::Undo.prefix()) {
            Self::Undo
        } else if name.starts_with(Self::Forgotten.prefix()) {
            Self::Forgotten
        } else {
            Self::Retention
        }
    }

    /// Lists tags durably, before they are removed.
    pub async fn record(self, store: &dyn Driver, tags: &[RemovedTag]) -> Result<(), StoreError> {
        if tags.is_empty() {
            return Ok(());
        }

        let mut unlisted = tags.iter().peekable();
        let mut puts = Vec::new();
        while let Some(first) = unlisted.peek() {
            let Timestamp(time) = first.removed;
            let name = format!(
                "{}{time:016}-{}",
                self.prefix(),
                uuid::Uuid::new_v4().simple()
            );

            let mut list = HEADER.to_owned();
            while list.len() <= LIST_SIZE
                && let Some(tag) = unlisted.next()
            {
                list.push_str(&tag.encode());
            }

            puts.push(Put {
                path: own::REMOVED_TAGS.join(&name)?,
                content: list.into(),
            });
        }

        store.put(puts).await
    }
}

/// Reads all lists, in the order of their names.
pub async fn removed_tags(store: &dyn Driver) -> Result<Vec<RemovedTagList>, CollectError> {
    let mut lists = Vec::new();
    let mut former_paths = Vec::new();
    loop {
        let paths = RemovedTagList::paths(store).await?;
        if paths == former_paths {
            return Ok(lists);
        }

        let reads = paths
            .clone()
            .into_iter()
            .map(|path| RemovedTagList::read(store, path));
        let read: Vec<_> = side_by_side(reads).try_collect().await?;
        lists = read.into_iter().flatten().collect();

        // If a list is gone, a leader of 1.1.0 may have merged it into a list that this loop had already read.
        if lists.len() == paths.len() {
            return Ok(lists);
        }
        former_paths = paths;
    }
}
