//! What this site knows about one tag or untagged manifest.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::time::Duration;

use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name, Reference, ReferenceError, Tag};
use roadstead_repository::{ImageNote, ManifestUse};
use roadstead_storage_driver::{StorePath, layout};
use roadstead_util::system_clock;
use serde::{Deserialize, Serialize};

use crate::version::{State, Target};

/// Replication writes a link within this time of its decision.
pub(crate) const WRITE_TIME: Duration = Duration::from_mins(1);

/// The subject of a record in its repository.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, derive_more::Display)]
pub(crate) enum Key {
    Manifest(Digest),
    Tag(Tag),
}

/// A key with its repository at this site.
pub(crate) type ImageKey = (Name, Key);

impl Key {
    pub(crate) fn tag(&self) -> Option<&Tag> {
        match self {
            Self::Tag(tag) => Some(tag),
            Self::Manifest(_) => None,
        }
    }

    pub(crate) fn digest(&self) -> Option<&Digest> {
        match self {
            Self::Tag(_) => None,
            Self::Manifest(digest) => Some(digest),
        }
    }

    pub(crate) fn reference(&self) -> Reference {
        match self {
            Self::Tag(tag) => Reference::Tag(tag.clone()),
            Self::Manifest(digest) => Reference::Digest(digest.clone()),
        }
    }

    pub(crate) fn link(&self, name: &Name) -> StorePath {
        match self {
            Self::Tag(tag) => layout::tag_current(name, tag),
            Self::Manifest(digest) => layout::revision_link(name, digest),
        }
    }

    /// As clients write it.
    pub(crate) fn in_repository(&self, name: &Name) -> String {
        match self {
            Self::Tag(tag) => format!("{name}:{tag}"),
            Self::Manifest(digest) => format!("{name}@{digest}"),
        }
    }
}

impl From<Reference> for Key {
    fn from(reference: Reference) -> Self {
        match reference {
            Reference::Tag(tag) => Self::Tag(tag),
            Reference::Digest(digest) => Self::Manifest(digest),
        }
    }
}

impl FromStr for Key {
    type Err = ReferenceError;

    fn from_str(text: &str) -> Result<Self, ReferenceError> {
        text.parse::<Reference>().map(Self::from)
    }
}

roadstead_oci::serialized_as_text!(Key);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) state: State,
    /// The manifest to which an untagged manifest refers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) subject: Option<Digest>,
    /// The peer from which the state was taken; `None` after a change by a client of this site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) peer: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) listed: Option<Listed>,
    /// The push time in the journal of the first site, where the state has the later time of a restoration or a copied file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) pushed: Option<Timestamp>,
    /// When the state was taken or the link was removed, by the store's clock. A younger link is from a push.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) written: Option<Timestamp>,
    /// The record that holds once replication has written the link.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) intention: Option<Box<Self>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) losers: Vec<Loser>,
    /// The image that the tag had when this site's retention removed it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) removed: Option<Digest>,
    /// The manifests in an index whose tag retention has removed. The use of one keeps the index.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) parts: Vec<Digest>,
    /// The pulls and marks of the image, at any site.
    #[serde(default, with = "StoredUse", skip_serializing_if = "is_unused")]
    pub(crate) used: ManifestUse,
    /// The time of the last use of a removed manifest that was void, so that it did not end the removal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) void_use: Option<Timestamp>,
    /// The peers that keep this tag because of a use, and until when.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) kept: BTreeMap<String, Timestamp>,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "ManifestUse")]
pub(crate) struct StoredUse {
    pulled: Option<Timestamp>,
    pinned_until: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    marked: Option<Timestamp>,
    marked_until: Option<Timestamp>,
}

pub(crate) fn is_unused(used: &ManifestUse) -> bool {
    *used == ManifestUse::default()
}

/// The origin of a tag in a registry without versions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Listed {
    pub(crate) peer: String,
    pub(crate) digest: Digest,
    /// A hash of the address and the repository that had the tag. Its absence anywhere else proves no deletion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) place: Option<String>,
    /// The start of the last complete listing in which the tag lacked this image. `None` after a first listing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) after: Option<Timestamp>,
}

/// An image that lost its tag in a conflict.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Loser {
    pub(crate) digest: Digest,
    /// The end of the undo by the setting of that time. The journal's notes tell the end that holds now.
    pub(crate) until: Timestamp,
}

impl Record {
    pub(crate) fn new(state: State) -> Self {
        Self {
            state,
            subject: None,
            peer: None,
            listed: None,
            pushed: None,
            written: None,
            intention: None,
            losers: Vec::new(),
            removed: None,
            parts: Vec::new(),
            used: ManifestUse::default(),
            void_use: None,
            kept: BTreeMap::new(),
        }
    }

    /// Stands for no record: any peer's image replaces it.
    pub(crate) fn blank() -> Self {
        Self::new(State {
            target: Target::Lost,
            time: 0,
            change: crate::version::Change::default(),
            version: crate::version::Version::default(),
        })
    }

    pub(crate) fn digest(&self) -> Option<&Digest> {
        self.state.digest()
    }

    pub(crate) fn push_time(&self) -> Timestamp {
        let changed = Timestamp(self.state.time);
        self.pushed.map_or(changed, |it| it.min(changed))
    }

    /// The record after a change at this site.
    pub(crate) fn successor(&self, state: State) -> Self {
        let used = (state.digest() == self.digest()).then_some(self.used);
        Self {
            used: used.unwrap_or_default(),
            kept: self.kept.clone(),
            subject: self.subject.clone(),
            losers: self.losers.clone(),
            ..Self::new(state)
        }
    }

    /// The record after the link has gone for a reason that peers do not follow.
    pub(crate) fn without_link(&self, target: Target) -> Self {
        Self {
            state: self.state.with(target),
            written: Some(now()),
            intention: None,
            ..self.clone()
        }
    }

    /// The record after the link of a removed manifest has returned without a push.
    pub(crate) fn with_link(&self, digest: &Digest) -> Self {
        self.successor(self.state.with(Target::Image(digest.clone())))
    }

    /// Whether the image was pushed after this note, which then no longer speaks of it.
    pub(crate) fn is_pushed_since(&self, note: &ImageNote) -> bool {
        Timestamp(self.state.time) > note.noted
    }

    /// Whether a peer's client has deleted it.
    pub(crate) fn is_followed_deletion(&self) -> bool {
        self.state.target == Target::Deleted && self.peer.is_some()
    }

    /// The intended record, if the link shows that replication has written it.
    pub(crate) fn fulfilled(self, link: Option<&Digest>) -> Self {
        match self.intention {
            Some(intended) if intended.digest() == link => *intended,
            _ => self,
        }
    }

    /// Updates the record after its link changed without a recorded push or deletion. `time` is that of the link.
    pub(crate) fn reconcile(
        self,
        key: &Key,
        link: Option<&Digest>,
        writer: &str,
        time: u64,
    ) -> Self {
        let record = self.fulfilled(link);
        match (key, link) {
            _ if record.digest() == link => record,
            (_, None) => record.without_link(Target::Lost),
            // A backup may lack the record of a link, or have an earlier one. The link may still be older than the peer's.
            (Key::Tag(_), Some(digest)) => record.successor(State::suspect(
                digest.clone(),
                writer,
                time,
                Some(&record.state),
            )),
            (Key::Manifest(_), Some(digest)) if record.state.target == Target::Lost => {
                record.successor(State::unversioned(digest.clone(), time))
            }
            // A removed manifest stays for the time of `undo`, and a deleted one while a tag or an index needs it.
            (Key::Manifest(_), Some(_)) => record,
        }
    }
}

pub(crate) fn now() -> Timestamp {
    system_clock()().into()
}
