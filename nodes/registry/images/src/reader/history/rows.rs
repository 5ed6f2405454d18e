//! Groups changes, so that one action on an image is one row. Without I/O.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use roadstead_journal::JournalEntry;
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, References};
use roadstead_repository::ImageState;
use roadstead_tag_rules::{is_attachment, subject_of};
use roadstead_util::day_in_words;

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
    /// The tag has the new image now.
    pub(super) is_present: bool,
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
            is_present: false,
            fate: None,
        }
    }

    /// The image that a restoration would bring back.
    pub fn restorable(&self) -> Option<&Digest> {
        if self.is_collected || self.is_undone {
            return None;
        }
        self.change.former()
    }

    /// The tag as it is shown: the digest in an attachment's tag is shortened.
    pub fn tag_label(&self) -> Option<String> {
        let tag = self.change.tag()?;

        if let Some(subject) = subject_of(tag)
            && is_attachment(tag.as_str())
        {
            let shortened = short_digest(&subject) + "…";
            return Some(tag.as_str().replace(subject.hex(), &shortened));
        }
        Some(tag.to_string())
    }
}

/// The 12 digits by which tables name an image.
pub fn short_digest(digest: &Digest) -> String {
    digest.hex().chars().take(12).collect()
}

/// The image that a change is about: the new one, or after a removal the former one.
pub(super) fn image(change: &JournalEntry) -> Option<&Digest> {
    change.new.as_ref().or_else(|| change.former())
}

/// Whether this change may be folded into its image's row. An overwrite keeps its own row, to be undone from there.
pub(super) fn may_be_part(change: &JournalEntry) -> bool {
    let Some(tag) = change.tag() else {
        return true;
    };

    let is_overwrite = change.old.is_some() && change.new.is_some();
    is_attachment(tag.as_str()) && !is_overwrite
}

fn is_same_action(later: &JournalEntry, earlier: &JournalEntry) -> bool {
    later.cause == earlier.cause
        && later.actor() == earlier.actor()
        && later.new.is_some() == earlier.new.is_some()
        && later.began <= earlier.at.plus(PAUSE)
}

/// Splits changes into actions, and large actions into batches. A manifest's entry is dropped if its tag has one.
pub(super) fn batches(changes: &[JournalEntry]) -> Vec<Vec<JournalEntry>> {
    let mut batches = Vec::new();
    for action in changes.chunk_by(is_same_action) {
        let tag_changes = action.iter().filter(|change| change.tag().is_some());
        let tagged: HashSet<_> = tag_changes.map(image).collect();
        let mut action = action.to_vec();
        action.retain(|change| change.tag().is_some() || !tagged.contains(&image(change)));

        // Tags first: a deleted repository loses its platforms last, so they would otherwise fill the first pages.
        if action.len() > BATCH {
            action.sort_by_key(|change| change.new.is_none() && may_be_part(change));
        }
        batches.extend(action.chunks(BATCH).map(<[_]>::to_vec));
    }
    batches
}

/// The index of each platform, and the subject of each attachment.
fn parents(batch: &[JournalEntry], manifests: &ReadManifests) -> HashMap<Digest, Digest> {
    let mut parents = HashMap::new();
    for change in batch {
        let Some(digest) = image(change) else {
            continue;
        };
        let references = manifests.get(digest).and_then(Option::as_ref);

        if let Some(references) = references {
            for platform in &references.manifests {
                parents.insert(platform.clone(), digest.clone());
            }
        }

        // If no manifest names the subject, the name of the tag may: cosign's tags contain the subject's digest.
        let subject = references
            .and_then(|references| references.subjects.first().cloned())
            .or_else(|| subject_of(change.tag()?));
        if let Some(subject) = subject {
            parents.insert(digest.clone(), subject);
        }
    }
    parents
}

/// Relates the changes of a batch through their images. It names each change by its position in the batch.
struct BatchRelations<'a> {
    manifests: &'a ReadManifests,
    parents: HashMap<Digest, Digest>,
    /// The image of each change.
    images: Vec<Option<&'a Digest>>,
    /// The changes of tags that always keep a row of their own.
    tags: Vec<usize>,
}

impl<'a> BatchRelations<'a> {
    fn new(batch: &'a [JournalEntry], manifests: &'a ReadManifests) -> Self {
        Self {
            manifests,
            parents: parents(batch, manifests),
            images: batch.iter().map(image).collect(),
            tags: (0..batch.len())
                .filter(|at| !may_be_part(&batch[*at]))
                .collect(),
        }
    }

    fn is_collected(&self, at: usize) -> bool {
        let manifest = self.images[at].and_then(|digest| self.manifests.get(digest));
        matches!(manifest, Some(None))
    }

    /// The change whose row stands for this one. That is the change itself if it belongs to no other.
    fn owner(&self, at: usize) -> usize {
        if self.tags.contains(&at) {
            return at;
        }

        let own_image = self.images[at];
        let own_and_ancestors: Vec<Option<&Digest>> =
            std::iter::successors(own_image, |digest| self.parents.get(*digest))
                .take(DEPTH)
                .map(Some)
                .collect();

        let mut tags = self.tags.iter().copied();
        if let Some(tag) = tags.find(|tag| own_and_ancestors.contains(&self.images[*tag])) {
            return tag;
        }

        // A collected index no longer names its platforms, so they join the nearest tag whose image is collected, too.
        if self.is_collected(at) {
            let collected_tags = self
                .tags
                .iter()
                .copied()
                .filter(|tag| self.is_collected(*tag));
            if let Some(nearest) = collected_tags.min_by_key(|tag| tag.abs_diff(at)) {
                return nearest;
            }
        }

        let highest_in_batch = own_and_ancestors
            .iter()
            .rev()
            .filter(|ancestor| **ancestor != own_image)
            .find_map(|ancestor| self.images.iter().position(|other| other == ancestor));
        highest_in_batch.unwrap_or(at)
    }
}

/// The rows of a batch.
pub(super) fn group(batch: &[JournalEntry], manifests: &ReadManifests) -> Vec<HistoryRow> {
    let relations = BatchRelations::new(batch, manifests);
    let owners: Vec<usize> = (0..batch.len()).map(|at| relations.owner(at)).collect();

    let mut rows = Vec::new();
    for (at, change) in batch.iter().enumerate() {
        let owner = owners[at];
        if owner == at {
            let with_own_change = owners.iter().filter(|other| **other == at).count();
            rows.push(HistoryRow {
                parts: with_own_change - 1,
                ..HistoryRow::new(change.clone())
            });
        } else if owners[owner] != owner {
            // Manifests that name each other keep their rows: no other row would stand for them.
            rows.push(HistoryRow::new(change.clone()));
        }
    }
    rows
}
