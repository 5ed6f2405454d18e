//! Chooses the images that a restoration brings back, without I/O.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use roadstead_content::{Cause, FormerManifests};
use roadstead_journal::JournalEntry;
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Tag};
use roadstead_repository::{ImageNote, NoteKind};

/// Clients delete an image and its signatures by separate requests, in any order, with shorter pauses than this.
pub(crate) const PAUSE: Duration = Duration::from_secs(10);

/// A tag that lost its image or, if `tag` is `None`, a manifest that was deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Loss {
    pub(crate) tag: Option<Tag>,
    pub(crate) digest: Digest,
    pub(crate) at: Timestamp,
    pub(crate) pushed: Option<Timestamp>,
    /// The cause and the user of a deletion.
    pub(crate) deleter: Option<(Cause, String)>,
    /// See [`JournalEntry::deletion_key`].
    pub(crate) deletion_key: Option<String>,
}

/// The tag or the manifest that a loss concerns. Tags sort first.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum LostLink<'a> {
    Tag(&'a Tag),
    Manifest(&'a Digest),
}

impl Loss {
    pub(crate) fn new(tag: Option<Tag>, digest: &Digest, at: Timestamp) -> Self {
        Self {
            tag,
            digest: digest.clone(),
            at,
            pushed: None,
            deleter: None,
            deletion_key: None,
        }
    }

    /// As `retention restore` offers it.
    pub(crate) fn listed(note: &ImageNote) -> Self {
        Self {
            tag: (!note.is_deletion()).then(|| note.listed_tag()),
            ..Self::noted(note)
        }
    }

    /// A note does not tell a deletion from an overwrite. It counts as a deletion, whose undo moves no present tag.
    fn noted(note: &ImageNote) -> Self {
        Self {
            pushed: Some(note.pushed),
            deleter: Some((Cause::Outside, String::new())),
            ..Self::new(note.tag.clone(), &note.digest, note.at)
        }
    }

    /// `None` if the change has lost no image.
    fn recorded(entry: &JournalEntry) -> Option<Self> {
        if entry.is_repetition() {
            return None;
        }

        let mut loss = Self::new(entry.tag().cloned(), entry.former()?, entry.at);
        if entry.new.is_none() {
            loss.deleter = Some((entry.cause, entry.user.clone().unwrap_or_default()));
            loss.deletion_key = entry.deletion_key();
        }
        Some(loss)
    }

    fn link(&self) -> LostLink<'_> {
        match &self.tag {
            Some(tag) => LostLink::Tag(tag),
            None => LostLink::Manifest(&self.digest),
        }
    }
}

/// The losses of a repository, the oldest first. They come from the entries, and from the notes where an entry is
/// missing: in a storage from before the journal, or after a node that crashed before it wrote its entry.
pub(crate) fn find(journal: &[JournalEntry], notes: &[ImageNote]) -> (Vec<Loss>, FormerManifests) {
    let mut former = FormerManifests {
        complete: complete_manifests(journal),
        ..FormerManifests::default()
    };

    let last_pushes = last_pushes(journal);
    let is_pushed_since = |digest: &Digest, time: Timestamp| {
        last_pushes.get(digest).is_some_and(|pushed| *pushed > time)
    };

    let mut losses: Vec<_> = journal.iter().filter_map(Loss::recorded).collect();
    let tag_and_digest = |loss: &Loss| (loss.tag.clone(), loss.digest.clone());
    let recorded: HashSet<_> = losses.iter().map(tag_and_digest).collect();

    for note in notes {
        let loss = Loss::noted(note);
        match note.kind {
            NoteKind::Forgotten | NoteKind::GivenUp
                if !is_pushed_since(&note.digest, note.noted) =>
            {
                former.forgotten.insert(loss.digest);
            }
            NoteKind::Push | NoteKind::DeletedIndex => {
                former.all.insert(loss.digest);
            }
            NoteKind::Loss | NoteKind::Removal if !recorded.contains(&tag_and_digest(&loss)) => {
                losses.push(loss);
            }
            // Its entry is the proof that this repository had the image.
            NoteKind::MissingTag if last_pushes.contains_key(&note.digest) => losses.push(loss),
            _ => {}
        }
    }

    // A deleted manifest that was pushed again is no longer lost.
    losses.retain(|loss| loss.tag.is_some() || !is_pushed_since(&loss.digest, loss.at));
    losses.sort_by_key(|loss| loss.at);

    former.all.extend(last_pushes.into_keys());
    former
        .all
        .extend(losses.iter().map(|loss| loss.digest.clone()));
    (losses, former)
}

/// The manifests for which an entry says that the repository had all their layers.
fn complete_manifests(journal: &[JournalEntry]) -> HashSet<Digest> {
    journal
        .iter()
        .filter(|entry| entry.complete)
        .filter_map(|entry| entry.new.as_ref().or_else(|| entry.former()))
        .cloned()
        .collect()
}

fn last_pushes(journal: &[JournalEntry]) -> HashMap<Digest, Timestamp> {
    let mut pushes = HashMap::new();
    for entry in journal {
        if let Some(digest) = &entry.new {
            let last = pushes.entry(digest.clone()).or_insert(entry.at);
            *last = entry.at.max(*last);
        }
    }
    pushes
}

/// The first loss of each tag and each manifest.
pub(crate) fn first_of_each(losses: &mut dyn Iterator<Item = &Loss>) -> Vec<Loss> {
    let mut first = BTreeMap::new();
    for loss in losses {
        first.entry(loss.link()).or_insert(loss);
    }
    first.into_values().cloned().collect()
}

/// The losses that happened with this one or later. Earlier deletions, as of a revoked signature, were intended.
pub(crate) fn with_or_after(losses: &[Loss], loss: &Loss) -> Vec<Loss> {
    // A series of deletions has one deleter, and reaches back to the last pause.
    let mut series_began = loss.at;
    for other in losses.iter().rev() {
        let has_same_deleter = other.deleter.is_some() && other.deleter == loss.deleter;
        if has_same_deleter && series_began <= other.at.plus(PAUSE) {
            series_began = series_began.min(other.at);
        }
    }

    // In reverse order, so that the latest loss of each tag counts.
    first_of_each(&mut losses.iter().rev().filter(|other| other.at >= series_began))
}

/// The tags that were lost with a manifest: those of the same request, if there are any.
pub(crate) fn tags_of(losses: &[Loss], loss: &Loss) -> Vec<Loss> {
    let mut tags = with_or_after(losses, loss);
    tags.retain(|other| other.tag.is_some() && other.digest == loss.digest);

    let is_of_same_request = |other: &Loss| other.at == loss.at;
    if loss.tag.is_none() && tags.iter().any(is_of_same_request) {
        tags.retain(is_of_same_request);
    }
    tags
}

#[cfg(test)]
mod tests;
