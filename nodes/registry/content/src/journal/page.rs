//! A page of the history, as the command and the web UI show it. It reads the tags and manifests of its own rows only.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::ops::RangeInclusive;
use std::sync::Arc;

use futures::future::try_join_all;
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name, Reference, References, Tag};
use roadstead_repository::{ImageNote, NoteKind, list_tags};
use roadstead_storage_driver::{StoreError, layout};
use roadstead_webhooks::Actor;

use super::entry::JournalEntry;
use super::rows::{self, Fate, HistoryRow, ReadManifests};
use super::{AT_ONCE, Journal, now};
use crate::changes::{Cause, LinkChange, Origin};
use crate::error::RegistryError;
use crate::manifest_reader::ManifestReader;

#[derive(Debug)]
pub struct HistoryQuery<'a> {
    pub name: &'a Name,
    /// Only the changes of this tag or image.
    pub only: Option<Reference>,
    /// 0, or [`HistoryPage::next`].
    pub from: usize,
    /// The page ends with the action that reaches this number of rows.
    pub rows: usize,
    /// Whether an image's row stands for its platforms and attachments.
    pub is_grouped: bool,
}

impl HistoryQuery<'_> {
    fn tag(&self) -> Option<&Tag> {
        self.only.as_ref()?.tag()
    }

    fn has(&self, change: &JournalEntry) -> bool {
        let Some(Reference::Digest(digest)) = &self.only else {
            return true;
        };
        [change.former(), change.new.as_ref()].contains(&Some(digest))
    }
}

#[derive(Debug)]
pub struct HistoryPage {
    /// The newest first.
    pub rows: Vec<HistoryRow>,
    pub next: Option<usize>,
    /// The times of the last deletion, if it has left the repository without tags.
    pub emptied: Option<RangeInclusive<Timestamp>>,
    /// Of the image that the query names.
    pub fate: Option<Fate>,
    /// The rows do not tell until when their images stay, usually since the repository is too large.
    pub lacks_states: bool,
}

impl Journal {
    pub async fn page(&self, query: &HistoryQuery<'_>) -> Result<HistoryPage, RegistryError> {
        let mut changes = self.read(query.name, query.tag()).await?.changes();
        let emptied = self.emptied(query, &changes).await?;
        let collections = self.collections(query.name).await?;
        add_collected(&mut changes, &collections, query);
        changes.retain(|change| query.has(change));

        let batches = if query.is_grouped {
            rows::batches(&changes)
        } else {
            changes.chunks(1).map(<[_]>::to_vec).collect()
        };
        let (mut rows, mut manifests) = (Vec::new(), ReadManifests::new());
        let from = query.from.min(batches.len());
        let mut end = from;
        while rows.len() < query.rows && end < batches.len() {
            let (start, mut size) = (end, rows.len());
            while size < query.rows && end < batches.len() {
                (size, end) = (size + batches[end].len(), end + 1);
            }
            let some = &batches[start..end];
            let wanted = some.iter().flat_map(|it| needed_manifests(it)).collect();
            self.read_manifests(wanted, &mut manifests).await?;
            rows.extend(some.iter().flat_map(|it| rows::group(it, &manifests)));
        }
        let mut tags = tags_in(&batches[from..end]);
        tags.extend(query.tag().cloned());
        let (mut rows, links) = self.compare(query, tags, &batches[..from], rows).await?;
        let formers = rows.iter().filter_map(|it| it.change.former().cloned());
        let formers = formers.collect();
        self.read_manifests(formers, &mut manifests).await?;
        self.mark(query.name, &mut rows, &links, &manifests).await?;

        let collected: HashMap<_, _> = collections
            .iter()
            .map(|note| (&note.digest, note))
            .collect();
        for row in rows.iter_mut().filter(|row| !row.is_undone) {
            let note = row.change.former().and_then(|digest| collected.get(digest));
            // A change by another program has no time.
            let is_later =
                |note: &&&ImageNote| row.change.time().is_none() || note.noted >= row.change.at;
            row.fate = note.filter(is_later).map(|note| Fate::Collected(note.at));
        }

        Ok(HistoryPage {
            rows,
            next: (end < batches.len()).then_some(end),
            emptied,
            fate: None,
            lacks_states: false,
        })
    }

    /// The oldest first. The history does without them if their file is damaged.
    async fn collections(&self, name: &Name) -> Result<Vec<ImageNote>, StoreError> {
        let mut notes = self
            .notes(name)
            .await
            .or_else(|error| error.into_entry().map(|_damaged| Vec::new()))?;
        notes.retain(|note| note.kind == NoteKind::Collected);
        notes.sort_unstable();
        Ok(notes)
    }

    /// Reads the manifests that are not known yet from the store: a cache may still have a collected manifest.
    async fn read_manifests(
        &self,
        mut wanted: BTreeSet<Digest>,
        manifests: &mut ReadManifests,
    ) -> Result<(), RegistryError> {
        wanted.retain(|it| !manifests.contains_key(it));
        let reader = ManifestReader::uncached(Arc::clone(&self.store));
        let wanted = Vec::from_iter(wanted);
        for digests in wanted.chunks(AT_ONCE) {
            let read = try_join_all(digests.iter().map(|it| reader.references(it))).await?;
            let without_layers = |it| References {
                blobs: Vec::new(),
                ..it
            };
            let read = read.into_iter().map(|it| it.map(without_layers));
            manifests.extend(digests.iter().cloned().zip(read));
        }
        Ok(())
    }

    /// Reads these tags' links, and prepends a row for each that another program changed, unless a `newer` page shows it.
    async fn compare(
        &self,
        query: &HistoryQuery<'_>,
        tags: BTreeSet<Tag>,
        newer: &[Vec<JournalEntry>],
        rows: Vec<HistoryRow>,
    ) -> Result<(Vec<HistoryRow>, Links), StoreError> {
        let (began, tags, mut links) = (now(), Vec::from_iter(tags), Links::new());
        for tags in tags.chunks(AT_ONCE) {
            let read = try_join_all(tags.iter().map(|it| self.link(query.name, it))).await?;
            links.extend(tags.iter().cloned().zip(read));
        }
        // Reads the journal again: only after the links were read does it have the entries of all pushes that they show.
        let (history, newer) = (self.read(query.name, query.tag()).await?, tags_in(newer));
        let own = tags.iter().filter(|it| !newer.contains(it));
        let outside = own.filter_map(|it| history.unexplained(it, links.get(it)?.clone(), began));
        let outside = outside.filter(|it| query.has(it)).map(HistoryRow::new);
        let rows = outside.chain(rows).collect();
        Ok((rows, links))
    }

    async fn link(&self, name: &Name, tag: &Tag) -> Result<Option<Digest>, StoreError> {
        let link = layout::tag_current(name, tag);
        let content = self.store.get_lenient(&link, layout::LINK_LIMIT).await?;
        Ok(content.and_then(|it| layout::link_target(&it)))
    }

    /// Finds out what has become of each row's former image.
    async fn mark(
        &self,
        name: &Name,
        rows: &mut [HistoryRow],
        links: &Links,
        manifests: &ReadManifests,
    ) -> Result<(), StoreError> {
        let (mut deleted, mut revisions) = (Vec::new(), Vec::new());
        for row in rows {
            let Some(former) = row.change.former() else {
                continue;
            };
            row.is_collected = matches!(manifests.get(former), Some(None));
            if let Some(tag) = row.change.tag() {
                row.is_undone = links.get(tag).and_then(Option::as_ref) == Some(former);
            } else {
                revisions.push(layout::revision_link(name, former));
                deleted.push(row);
            }
        }
        let exist = self.store.which_exist(&revisions).await?;
        for (row, exists) in deleted.into_iter().zip(exist) {
            row.is_undone = exists;
        }
        Ok(())
    }

    async fn emptied(
        &self,
        query: &HistoryQuery<'_>,
        changes: &[JournalEntry],
    ) -> Result<Option<RangeInclusive<Timestamp>>, StoreError> {
        // In a large repository, a pause lies between the deletion of the tags and that of the manifests.
        let mut last = Vec::new();
        for action in changes.chunk_by(rows::is_same_action) {
            last.extend(action);
            if action.iter().any(|it| it.tag().is_some()) {
                break;
            }
        }
        let [newest, .., oldest] = last[..] else {
            return Ok(None);
        };
        let is_deletion = query.only.is_none() && last.iter().all(|it| it.new.is_none());
        let is_empty = is_deletion && !self.has_tags(query.name).await?;
        Ok(is_empty.then_some(oldest.at..=newest.at))
    }

    pub async fn has_tags(&self, name: &Name) -> Result<bool, StoreError> {
        Ok(!list_tags(&*self.store, name, None, 1).await?.is_empty())
    }
}

/// Adds a row for each collected image that has no other one. A platform gets one only if the query names it.
fn add_collected(
    changes: &mut Vec<JournalEntry>,
    collections: &[ImageNote],
    query: &HistoryQuery<'_>,
) {
    if query.tag().is_some() {
        return;
    }
    let mut shown: BTreeSet<_> = changes
        .iter()
        .filter_map(JournalEntry::former)
        .cloned()
        .collect();
    if query.only.is_none() {
        shown.extend(collections.iter().flat_map(|note| note.parts.clone()));
    }

    let mut origin = Origin::of(Cause::Collection);
    *origin.actor = Actor::default();
    for note in collections
        .iter()
        .filter(|note| !shown.contains(&note.digest))
    {
        let change = LinkChange::new(Reference::Digest(note.digest.clone()), None, None);
        changes.push(JournalEntry::new(&origin, change, note.noted, note.noted));
    }
    changes.sort_by_key(|change| Reverse(change.at));
}

/// The present image of each tag that was read.
type Links = HashMap<Tag, Option<Digest>>;

fn tags_in(batches: &[Vec<JournalEntry>]) -> BTreeSet<Tag> {
    let changes = batches.iter().flatten();
    changes.filter_map(JournalEntry::tag).cloned().collect()
}

/// The manifests that tell which changes of a batch belong together.
fn needed_manifests(batch: &[JournalEntry]) -> Vec<Digest> {
    let has_parts = batch.len() > 1 && batch.iter().any(rows::may_be_part);
    let images = batch.iter().filter(|_| has_parts).filter_map(rows::image);
    images.cloned().collect()
}
