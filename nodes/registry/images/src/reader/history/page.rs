//! A page of the history, as the command and the web UI show it. It reads the tags and manifests of its own rows only.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use futures::future::try_join_all;
use roadstead_journal::{Cause, Journal, JournalEntry, LinkChange};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name, Reference, References, Tag};
use roadstead_repository::{ImageNote, NoteKind};
use roadstead_storage_driver::{Driver, StoreError, layout};

use super::rows::{self, Fate, HistoryRow, ReadManifests};
use crate::error::RegistryError;
use crate::manifest_reader::ManifestReader;

/// Files that are read at a time.
const AT_ONCE: usize = 16;

#[derive(Debug)]
pub struct HistoryQuery<'a> {
    pub name: &'a Name,
    /// Only the changes of this tag or image.
    pub only: Option<Reference>,
    pub filter: ChangeFilter,
    /// 0, or [`HistoryPage::next`].
    pub from: usize,
    /// The page ends with the action that reaches this number of rows.
    pub rows: usize,
    /// Whether an image's row stands for its platforms and attachments.
    pub is_grouped: bool,
}

/// Selects changes by their actor and their time; by default, all.
#[derive(Debug, Clone, Default)]
pub struct ChangeFilter {
    /// A user, or the name of an access token.
    pub user: Option<String>,
    pub since: Option<Timestamp>,
}

impl ChangeFilter {
    pub fn has(&self, change: &JournalEntry) -> bool {
        // Providers of single sign-on differ in the capitals of an address.
        let is_by = |user: &String| {
            let mut names = change.user.iter().chain(&change.token);
            names.any(|name| name.eq_ignore_ascii_case(user))
        };
        self.user.as_ref().is_none_or(is_by) && self.since.is_none_or(|since| change.at >= since)
    }
}

impl HistoryQuery<'_> {
    fn tag(&self) -> Option<&Tag> {
        self.only.as_ref()?.tag()
    }

    fn has(&self, change: &JournalEntry) -> bool {
        let is_of_image = match &self.only {
            Some(Reference::Digest(digest)) => {
                change.former() == Some(digest) || change.new.as_ref() == Some(digest)
            }
            _ => true,
        };
        is_of_image && self.filter.has(change)
    }
}

#[derive(Debug)]
pub struct HistoryPage {
    /// The newest first.
    pub rows: Vec<HistoryRow>,
    pub next: Option<usize>,
    /// Of the image that the query names.
    pub fate: Option<Fate>,
    /// The rows do not tell until when their images stay, usually since the repository is too large.
    pub lacks_states: bool,
}

impl HistoryPage {
    /// Keeps only the deletions of tags and the changes that led to their present images, without any other digest.
    pub fn hide_former_images(&mut self) {
        self.rows.retain(|row| {
            let is_deletion = row.change.tag().is_some() && row.change.new.is_none();
            is_deletion || row.is_present
        });
        for row in &mut self.rows {
            row.change.old = None;
            row.is_collected = false;
            row.fate = None;
        }
        self.fate = None;
        self.lacks_states = false;
    }
}

/// The rows of a page, without the fates of their images.
pub async fn history_page(
    store: &Arc<dyn Driver>,
    journal: &Journal,
    query: &HistoryQuery<'_>,
) -> Result<HistoryPage, RegistryError> {
    PageReader { store, journal }.page(query).await
}

struct PageReader<'a> {
    store: &'a Arc<dyn Driver>,
    journal: &'a Journal,
}

impl PageReader<'_> {
    async fn page(&self, query: &HistoryQuery<'_>) -> Result<HistoryPage, RegistryError> {
        let mut changes = self.journal.read(query.name, query.tag()).await?.changes();

        let collections = self.collections(query.name).await?;
        add_collected(&mut changes, &collections, query);
        changes.retain(|change| query.has(change));

        let batches = if query.is_grouped {
            rows::batches(&changes)
        } else {
            changes.chunks(1).map(<[_]>::to_vec).collect()
        };

        // Grouping may turn many changes into one row, so a page can take several rounds to fill.
        let from = query.from.min(batches.len());
        let mut end = from;
        let mut rows = Vec::new();
        let mut manifests = ReadManifests::new();
        while rows.len() < query.rows && end < batches.len() {
            let round = first_batches(&batches[end..], query.rows - rows.len());
            end += round.len();

            let wanted = round
                .iter()
                .flat_map(|batch| needed_manifests(batch))
                .collect();
            self.read_manifests(wanted, &mut manifests).await?;
            rows.extend(
                round
                    .iter()
                    .flat_map(|batch| rows::group(batch, &manifests)),
            );
        }

        let mut tags = tags_in(&batches[from..end]);
        tags.extend(query.tag().cloned());
        let links = self
            .compare_with_links(query, tags, &batches[..from], &mut rows)
            .await?;

        let former_images = rows
            .iter()
            .filter_map(|row| row.change.former().cloned())
            .collect();
        self.read_manifests(former_images, &mut manifests).await?;
        self.mark_former_images(query.name, &mut rows, &links, &manifests)
            .await?;
        add_collection_dates(&mut rows, &collections);

        Ok(HistoryPage {
            rows,
            next: (end < batches.len()).then_some(end),
            fate: None,
            lacks_states: false,
        })
    }

    /// The oldest first. The history does without them if their file is damaged.
    async fn collections(&self, name: &Name) -> Result<Vec<ImageNote>, StoreError> {
        let mut notes = self
            .journal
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
        wanted.retain(|digest| !manifests.contains_key(digest));
        let wanted = Vec::from_iter(wanted);

        let reader = ManifestReader::uncached(Arc::clone(self.store));
        for digests in wanted.chunks(AT_ONCE) {
            let read = try_join_all(digests.iter().map(|digest| reader.references(digest))).await?;
            for (digest, references) in digests.iter().zip(read) {
                let without_layers = references.map(|references| References {
                    blobs: Vec::new(),
                    ..references
                });
                manifests.insert(digest.clone(), without_layers);
            }
        }
        Ok(())
    }

    /// Reads these tags' links, and prepends a row for each that another program changed, unless a `newer` page shows it.
    async fn compare_with_links(
        &self,
        query: &HistoryQuery<'_>,
        tags: BTreeSet<Tag>,
        newer: &[Vec<JournalEntry>],
        rows: &mut Vec<HistoryRow>,
    ) -> Result<Links, StoreError> {
        let began = self.journal.now();
        let tags = Vec::from_iter(tags);
        let mut links = Links::new();
        for chunk in tags.chunks(AT_ONCE) {
            let read = try_join_all(chunk.iter().map(|tag| self.link(query.name, tag))).await?;
            links.extend(chunk.iter().cloned().zip(read));
        }

        // Reads the journal again: only after the links were read does it have the entries of all pushes that they show.
        let history = self.journal.read(query.name, query.tag()).await?;

        let on_newer_pages = tags_in(newer);
        let outside_rows = tags
            .iter()
            .filter(|tag| !on_newer_pages.contains(tag))
            .filter_map(|tag| history.unexplained(tag, links.get(tag)?.clone(), began))
            .filter(|change| query.has(change))
            .map(HistoryRow::new);
        *rows = outside_rows.chain(std::mem::take(rows)).collect();
        Ok(links)
    }

    async fn link(&self, name: &Name, tag: &Tag) -> Result<Option<Digest>, StoreError> {
        let link = layout::tag_current(name, tag);
        let content = self.store.get_lenient(&link, layout::LINK_LIMIT).await?;
        Ok(content.and_then(|bytes| layout::link_target(&bytes)))
    }

    /// Finds out what has become of each row's former image.
    async fn mark_former_images(
        &self,
        name: &Name,
        rows: &mut [HistoryRow],
        links: &Links,
        manifests: &ReadManifests,
    ) -> Result<(), StoreError> {
        let mut deletions = Vec::new();
        let mut revision_links = Vec::new();
        for row in rows {
            let present_image = row.change.tag().and_then(|tag| links.get(tag)?.as_ref());
            row.is_present = present_image.is_some() && present_image == row.change.new.as_ref();

            let Some(former) = row.change.former() else {
                continue;
            };
            row.is_collected = matches!(manifests.get(former), Some(None));

            if row.change.tag().is_some() {
                row.is_undone = present_image == Some(former);
            } else {
                revision_links.push(layout::revision_link(name, former));
                deletions.push(row);
            }
        }

        let exist = self.store.which_exist(&revision_links).await?;
        for (row, exists) in deletions.into_iter().zip(exist) {
            row.is_undone = exists;
        }
        Ok(())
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

    for note in collections {
        if shown.contains(&note.digest) {
            continue;
        }
        let change = LinkChange::new(Reference::Digest(note.digest.clone()), None, None);
        changes.push(JournalEntry::new(
            Cause::Collection,
            change,
            note.noted,
            note.noted,
        ));
    }

    changes.sort_by_key(|change| Reverse(change.at));
}

/// Sets the fate of each row whose former image was collected after the change. `collections` has the oldest first.
fn add_collection_dates(rows: &mut [HistoryRow], collections: &[ImageNote]) {
    let last_collections: HashMap<&Digest, &ImageNote> = collections
        .iter()
        .map(|note| (&note.digest, note))
        .collect();

    for row in rows.iter_mut().filter(|row| !row.is_undone) {
        let change = &row.change;
        let collection = change
            .former()
            .and_then(|digest| last_collections.get(digest));

        // A change by another program has no time, so any collection counts as later.
        row.fate = collection
            .filter(|note| change.time().is_none() || note.noted >= change.at)
            .map(|note| Fate::Collected(note.at));
    }
}

/// The fewest batches from the beginning that have so many changes together, or else all.
fn first_batches(batches: &[Vec<JournalEntry>], wanted_changes: usize) -> &[Vec<JournalEntry>] {
    let mut end = 0;
    let mut changes = 0;
    while changes < wanted_changes && end < batches.len() {
        changes += batches[end].len();
        end += 1;
    }
    &batches[..end]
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
    if !has_parts {
        return Vec::new();
    }

    batch.iter().filter_map(rows::image).cloned().collect()
}
