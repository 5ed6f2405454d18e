//! Notes: the facts about an image that no change of a link shows. The journal stores them beside its entries.

use std::time::Duration;

use roadstead_machine::Timestamp;
use roadstead_oci::{Digest, Name, Tag};
use serde::{Deserialize, Serialize};

use crate::dates::{DatedEvent, ImageEvent};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NoteKind {
    /// A client is about to move or delete the tag or, without a tag, to delete the manifest. It is written before the link
    /// changes, so that a crash before the entry costs no undo.
    Loss,
    /// The same for retention and replication. Any collection may remove the `parts` after their date.
    Removal,
    /// A push whose entry the journal lacks, or will drop.
    Push,
    /// The `parts` were the platforms of a deleted index.
    DeletedIndex,
    /// A collection has found that the storage lacks a tag of the journal. `pushed` is the time of that tag's entry.
    MissingTag,
    /// `history forget` has named the image. Nothing keeps it until it is pushed again, not even a later pull.
    Forgotten,
    /// `history forget` has named its repository. Any collection may remove the manifest, unless clients use it again.
    GivenUp,
    /// The `parts` are the manifests in it.
    Collected,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ImageNote {
    pub repository: Name,
    /// By the clock of the store, like the times of pulls and files.
    pub at: Timestamp,
    /// The same moment by the clock of the node, like the times of entries.
    pub noted: Timestamp,
    pub kind: NoteKind,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tag: Option<Tag>,
    pub digest: Digest,
    pub pushed: Timestamp,
    /// The beginning of the undo. It lies before `at` if a rule removes an image that has had no tag for a while.
    pub since: Timestamp,
    /// The end of the undo. It applies unless a setting says otherwise.
    pub until: Timestamp,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub parts: Vec<Digest>,
}

impl NoteKind {
    pub fn ends_undo(self) -> bool {
        matches!(self, Self::Forgotten | Self::GivenUp)
    }
}

impl ImageNote {
    /// A note without a tag, parts or undo. `now` is the time of the store.
    pub fn new(kind: NoteKind, repository: &Name, digest: &Digest, now: Timestamp) -> Self {
        Self {
            repository: repository.clone(),
            at: now,
            noted: roadstead_util::system_clock()().into(),
            kind,
            tag: None,
            digest: digest.clone(),
            pushed: now,
            since: now,
            until: now,
            parts: Vec::new(),
        }
    }

    #[must_use]
    pub fn with_undo(mut self, period: Duration) -> Self {
        self.until = self.since.plus(period);
        self
    }

    /// Whether a client deletes the manifest, here or at a peer. Its link is gone at once.
    pub fn is_deletion(&self) -> bool {
        matches!(self.kind, NoteKind::Loss | NoteKind::Removal)
            && self.tag.is_none()
            && self.parts.is_empty()
    }

    /// The manifests that need no `--delete-untagged` any more.
    pub fn released(&self) -> &[Digest] {
        match self.kind {
            NoteKind::Removal => &self.parts,
            NoteKind::GivenUp => std::slice::from_ref(&self.digest),
            _ => &[],
        }
    }

    /// Whether this pull or mark of a manifest protects nothing, at whichever site it was recorded.
    pub fn voids(&self, digest: &Digest, used: DatedEvent) -> bool {
        let is_earlier = used.at <= self.at;
        match self.kind {
            NoteKind::Forgotten => self.digest == *digest,
            NoteKind::GivenUp => self.digest == *digest && is_earlier,
            NoteKind::DeletedIndex => {
                used.event == ImageEvent::Pulled && is_earlier && self.parts.contains(digest)
            }
            _ => false,
        }
    }

    /// The tag under which `retention restore` offers the image.
    pub fn listed_tag(&self) -> Tag {
        self.tag
            .clone()
            .unwrap_or_else(|| Self::name_of_untagged(&self.digest))
    }

    pub fn name_of_untagged(digest: &Digest) -> Tag {
        format!("untagged-{:.12}", digest.hex())
            .parse()
            .expect("hex digits are valid in a tag")
    }
}
