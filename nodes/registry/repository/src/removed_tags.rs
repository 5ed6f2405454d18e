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

impl RemovedTag {
    /// `None` if release 1.1.0 does not know this kind of note. It then only keeps more.
    fn of(note: &ImageNote) -> Option<(ListKind, Self)> {
        let (kind, pushed) = match note.kind {
            NoteKind::Loss | NoteKind::MissingTag => (ListKind::Undo, note.pushed.min(note.at)),
            NoteKind::Push => (ListKind::Undo, note.at.plus(Duration::from_millis(1))),
            NoteKind::Removal => (ListKind::Retention, note.pushed),
            NoteKind::Forgotten => (ListKind::Forgotten, note.noted),
            NoteKind::DeletedIndex | NoteKind::GivenUp | NoteKind::Collected => return None,
        };
        let entry = Self {
            repository: note.repository.clone(),
            tag: note.listed_tag(),
            digest: note.digest.clone(),
            pushed,
            removed: note.at,
            until: note.until,
            released: note.parts.clone(),
        };
        Some((kind, entry))
    }

    fn to_note(&self, list: ListKind) -> ImageNote {
        // A bucket has told the time in whole seconds, so the entries of that second may lie before the removal.
        let is_rounded = self.removed.0.is_multiple_of(1000);
        let latest = self
            .removed
            .plus(Duration::from_secs(u64::from(is_rounded)));
        let (kind, noted) = match list {
            ListKind::Retention => (NoteKind::Removal, latest),
            ListKind::Undo if self.pushed > self.removed => (NoteKind::Push, self.removed),
            ListKind::Undo => (NoteKind::Loss, latest),
            ListKind::Forgotten => (NoteKind::Forgotten, self.pushed),
        };
        ImageNote {
            noted,
            tag: Some(self.tag.clone())
                .filter(|tag| *tag != ImageNote::name_of_untagged(&self.digest)),
            pushed: self.pushed,
            until: self.until,
            parts: self.released.clone(),
            ..ImageNote::new(kind, &self.repository, &self.digest, self.removed)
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
        let mut fields = line.split(' ');
        let mut next = || fields.next();
        let time = |text: Option<&str>| text?.parse().ok().map(Timestamp);
        let read = Self {
            repository: next()?.parse().ok()?,
            tag: next()?.parse().ok()?,
            digest: next()?.parse().ok()?,
            pushed: time(next())?,
            removed: time(next())?,
            until: time(next())?,
            released: match next()? {
                "-" => Vec::new(),
                digests => {
                    let digests = digests.split(',').map(str::parse::<Digest>);
                    digests.collect::<Result<Vec<_>, _>>().ok()?
                }
            },
        };
        next().is_none().then_some(read)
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
        let lines = std::str::from_utf8(&content).ok();
        let lines = lines.and_then(|text| text.strip_prefix(HEADER));
        let tags = lines.ok_or_else(damaged)?.lines().map(RemovedTag::decode);
        let tags = tags.collect::<Option<_>>().ok_or_else(damaged)?;
        let kind = ListKind::of(&path);
        Ok(Some(Self { path, kind, tags }))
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
            let entries = notes.iter().filter_map(RemovedTag::of);
            let entries: Vec<_> = entries
                .filter_map(|(own, entry)| (own == kind).then_some(entry))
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
        let mut kinds = [Self::Undo, Self::Forgotten].into_iter();
        let kind = kinds.find(|it| path.name().starts_with(it.prefix()));
        kind.unwrap_or(Self::Retention)
    }

    /// Lists tags durably, before they are removed.
    pub async fn record(self, store: &dyn Driver, tags: &[RemovedTag]) -> Result<(), StoreError> {
        let (mut tags, mut puts) = (tags.iter().peekable(), Vec::new());
        while let Some(time) = tags.peek().map(|it| it.removed.0) {
            let name = format!(
                "{}{time:016}-{}",
                self.prefix(),
                uuid::Uuid::new_v4().simple()
            );
            let mut list = HEADER.to_owned();
            while let Some(tag) = tags.next_if(|_| list.len() <= LIST_SIZE) {
                list.push_str(&tag.encode());
            }
            let (path, content) = (own::REMOVED_TAGS.join(&name)?, list.into());
            puts.push(Put { path, content });
        }
        if puts.is_empty() {
            return Ok(());
        }
        store.put(puts).await
    }
}

/// Reads all lists, in the order of their names.
pub async fn removed_tags(store: &dyn Driver) -> Result<Vec<RemovedTagList>, CollectError> {
    let mut lists = Vec::new();
    let mut before = Vec::new();
    loop {
        let paths = RemovedTagList::paths(store).await?;
        if paths == before {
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
        before = paths;
    }
}
