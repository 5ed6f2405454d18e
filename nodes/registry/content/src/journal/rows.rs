//! Groups changes, so that one action on an image is one row. Without I/O.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, References};
use roadstead_repository::ImageState;
use roadstead_tag_rules::{is_attachment, subject_of};
use roadstead_util::day_in_words;

use super::entry::JournalEntry;

/// Changes of one cause and actor count as one *action* if they are at most this far apart.
const PAUSE: Duration = Duration::from_secs(10);

/// Changes that are grouped at a time, which bounds the manifests that a page reads.
pub(super) const BATCH: usize = 100;

/// Parents to follow at most: enough from the signature of a platform's attestation to a nested index. Also ends a cycle.
const DEPTH: usize = 8;

/// The manifests that were read; `None` for a collected one.
pub(super) type ReadManifests = HashMap<Digest, Option<References>>;

/// What has become of an image.
#[derive(Debug, Clone, Copy, derive_more::Display)]
pub enum Fate {
    Stored(ImageState),
    #[display("collected on {}", day_in_words(*_0))]
    Collected(Timestamp),
}

/// A change, with those of its image's platforms and attachments.
#[derive(Debug)]
pub struct HistoryRow {
    pub change: JournalEntry,
    /// The number of other manifests that changed with it.
    pub parts: usize,
    /// The store no longer has the former image.
    pub is_collected: bool,
    /// The tag, or without one the repository, has the former image again.
    pub is_undone: bool,
    /// Of the former image, if it is known.
    pub fate: Option<Fate>,
}

impl HistoryRow {
    pub(super) fn new(change: JournalEntry) -> Self {
        Self {
            change,
            parts: 0,
            is_collected: false,
            is_undone: false,
            fate: None,
        }
    }

    /// The image that a restoration would bring back.
    pub fn restorable(&self) -> Option<&Digest> {
        let is_lost = !self.is_collected && !self.is_undone;
        self.change.former().filter(|_| is_lost)
    }

    /// The tag as it is shown: the digest in an attachment's tag is shortened.
    pub fn tag_label(&self) -> Option<String> {
        let tag = self.change.tag()?;
        Some(
            match subject_of(tag).filter(|_| is_attachment(tag.as_str())) {
                Some(it) => tag.as_str().replace(it.hex(), &(short_digest(&it) + "…")),
                None => tag.to_string(),
            },
        )
    }
}

/// The 12 digits by which tables name an image.
pub fn short_digest(digest: &Digest) -> String {
    digest.hex().chars().take(12).collect()
}

pub(super) fn image(change: &JournalEntry) -> Option<&Digest> {
    change.new.as_ref().or_else(|| change.former())
}

/// Whether this change may be folded into its image's row. An overwrite keeps its own row, to be undone from there.
pub(super) fn may_be_part(change: &JournalEntry) -> bool {
    let is_overwrite = change.old.is_some() && change.new.is_some();
    let tag = change.tag();
    tag.is_none_or(|it| is_attachment(it.as_str()) && !is_overwrite)
}

pub(super) fn is_same_action(later: &JournalEntry, earlier: &JournalEntry) -> bool {
    let kind = |it: &JournalEntry| (it.cause, it.actor(), it.new.is_some());
    kind(later) == kind(earlier) && later.began <= earlier.at.plus(PAUSE)
}

/// Splits changes into actions, and large actions into batches. A manifest's entry is dropped if its tag has one.
pub(super) fn batches(changes: &[JournalEntry]) -> Vec<Vec<JournalEntry>> {
    let mut batches = Vec::new();
    for action in changes.chunk_by(is_same_action) {
        let tags = action.iter().filter(|it| it.tag().is_some());
        let tagged: HashSet<_> = tags.map(image).collect();
        let mut action = action.to_vec();
        action.retain(|it| it.tag().is_some() || !tagged.contains(&image(it)));
        // Tags first: a deleted repository loses its platforms last, so they would otherwise fill the first pages.
        if action.len() > BATCH {
            action.sort_by_key(|it| it.new.is_none() && may_be_part(it));
        }
        batches.extend(action.chunks(BATCH).map(<[_]>::to_vec));
    }
    batches
}

/// The index of each platform, and the subject of each attachment.
fn parents(batch: &[JournalEntry], manifests: &ReadManifests) -> HashMap<Digest, Digest> {
    let mut parents = HashMap::new();
    for (change, digest) in batch.iter().filter_map(|it| Some((it, image(it)?))) {
        let named = manifests.get(digest).and_then(Option::as_ref);
        let children = named.iter().flat_map(|it| &it.manifests);
        parents.extend(children.map(|it| (it.clone(), digest.clone())));
        let subject = named.and_then(|it| it.subjects.first().cloned());
        let subject = subject.or_else(|| subject_of(change.tag()?));
        parents.extend(subject.map(|it| (digest.clone(), it)));
    }
    parents
}

/// The rows of a batch.
pub(super) fn group(batch: &[JournalEntry], manifests: &ReadManifests) -> Vec<HistoryRow> {
    let (parents, all) = (parents(batch, manifests), 0..batch.len());
    let images: Vec<_> = batch.iter().map(image).collect();
    let tags: Vec<_> = all.clone().filter(|it| !may_be_part(&batch[*it])).collect();
    let is_collected =
        |at: usize| matches!(images[at].and_then(|it| manifests.get(it)), Some(None));
    let owner = |at: usize| {
        if tags.contains(&at) {
            return at;
        }
        let above = std::iter::successors(images[at], |it| parents.get(*it));
        let above: Vec<_> = above.take(DEPTH).map(Some).collect();
        let tagged = tags.iter().find(|it| above.contains(&images[**it]));
        // A collected index no longer names its platforms.
        let collected = tags
            .iter()
            .filter(|it| is_collected(at) && is_collected(**it));
        let tag = tagged.or_else(|| collected.min_by_key(|it| it.abs_diff(at)));
        let mut higher = above.iter().rev().filter(|it| **it != images[at]);
        let highest = higher.find_map(|digest| images.iter().position(|it| it == digest));
        tag.copied().or(highest).unwrap_or(at)
    };
    let owners: Vec<_> = all.clone().map(owner).collect();
    // Manifests that name each other keep their rows.
    let shown = all.filter(|at| owners[*at] == *at || owners[owners[*at]] != owners[*at]);
    let rows = shown.map(|at| {
        let parts = owners.iter().filter(|it| **it == at && owners[at] == at);
        HistoryRow {
            parts: parts.count().saturating_sub(1),
            ..HistoryRow::new(batch[at].clone())
        }
    });
    rows.collect()
}
