//! A repository as it was read. Digests appear as the small ids of an inventory.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::SystemTime;

use roadstead_machine::Timestamp;
use roadstead_oci::{Digest, Name};
use roadstead_storage_driver::{StorePath, layout};

use crate::dates::KeptUntil;
use crate::digest_ids::DigestId;
use crate::notes::ImageNote;
use crate::refusal::DamagedEntry;
use crate::untagged_pulls::UntaggedPulls;

/// The reason to keep a manifest, from the weakest to the strongest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hold {
    /// No reason: the only value with which a collection removes a manifest.
    Released,
    /// Unneeded, but while clients can push, a collection must first remove its index or its subject.
    BelowTop,
    /// Kept only because the collection spares untagged manifests by default.
    Unused,
    Young,
    /// In a mirror: eviction removes it by its last use, which a collection does not know.
    Mirrored,
    /// A tag, a link or a manifest that is lost or unreadable may lead to it.
    Damage,
    /// The later date is the stronger hold.
    Dated(KeptUntil),
    /// In a report: its subject or its tagged index is in another repository.
    Attached,
    Tagged,
}

#[derive(Debug, Clone)]
pub struct RepositoryView {
    pub path: StorePath,
    /// `None` for an invalid name, which no request can reach.
    pub name: Option<Name>,
    pub is_mirror: bool,
    pub is_absent: bool,
    pub revisions: Vec<Revision>,
    /// A tag with an invalid name keeps its manifest, too.
    pub tags: Arc<BTreeMap<String, Digest>>,
    pub roots: Roots,
    /// Entries that may reference any content of the repository.
    pub unreadable: Vec<DamagedEntry>,
    /// Tags that may point to any manifest of the repository.
    pub unreadable_tags: Vec<DamagedEntry>,
    pub implied: ImpliedManifests,
}

/// A link to a manifest.
#[derive(Debug, Clone, Copy)]
pub struct Revision {
    /// The digest in the link's path, by which tags and manifests reference it.
    pub name: DigestId,
    /// The digest that the link holds: where the content is stored.
    pub content: DigestId,
    /// A mirror has fetched it, and can fetch it and its children again.
    pub is_fetched: bool,
    pub modified: Option<SystemTime>,
}

/// The manifests that tags and records name directly. Other manifests are kept only through these.
#[derive(Debug, Clone, Default)]
pub struct Roots {
    pub tagged: Vec<DigestId>,
    pub(crate) held: Vec<(Hold, DigestId)>,
    /// Like `held`, but these go along when their image is deleted in the web UI.
    pub(crate) removed_parts: Vec<(Hold, DigestId)>,
    /// Overwritten or deleted by clients. They may have no link.
    pub undoable: HashMap<DigestId, KeptUntil>,
    /// The undo that follows a push.
    pub(crate) pushed: HashMap<DigestId, KeptUntil>,
    /// Manifests without a link here that keep their referrers.
    pub subjects: Vec<(Hold, DigestId)>,
    /// Subjects, each with a manifest that refers to it only by the name of a tag.
    pub(crate) attachments: Vec<(DigestId, DigestId)>,
    /// Manifests that may go although others stay without a tag.
    pub(crate) released: HashSet<DigestId>,
    /// Manifests that were recently pulled by digest, or that an operator has marked as in use.
    pub(crate) in_use: Vec<(Hold, DigestId)>,
    /// The pulls of platforms from before their index was deleted. They count only if another index has the platform.
    pub(crate) pulled_before_deletion: Vec<(Hold, DigestId)>,
    /// Without `retention`: the pulls by digest, which count if no tag led to their manifest.
    pub(crate) untagged_pulls: UntaggedPulls,
    pub(crate) deleted_indexes: Vec<DeletedIndex>,
    /// The last push, loss of a tag or deletion of each manifest, if the journal has one.
    pub last_changes: HashMap<DigestId, Timestamp>,
    /// The manifests that have lost a tag, by the journal.
    pub formerly_tagged: HashSet<DigestId>,
    /// Notes that the journal does not have yet. Their undo begins once a collection stores them.
    pub missing_tags: Vec<ImageNote>,
    /// A tag that is noted as missing has its image again.
    pub has_returned_tags: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct DeletedIndex {
    pub(crate) id: DigestId,
    /// The manifests in it that the repository had, at any depth.
    pub(crate) parts: Vec<DigestId>,
}

impl Roots {
    /// The roots that are left once all dates have passed.
    #[must_use]
    pub fn without_dates(&self) -> Self {
        let lasting = |roots: &[(Hold, DigestId)]| {
            roots
                .iter()
                .filter(|(hold, _)| !matches!(hold, Hold::Dated(_)))
                .copied()
                .collect()
        };
        Self {
            tagged: self.tagged.clone(),
            held: lasting(&self.held),
            subjects: lasting(&self.subjects),
            released: self.released.clone(),
            deleted_indexes: self.deleted_indexes.clone(),
            ..Self::default()
        }
    }
}

/// The manifests that a tag, an index or the journal names, although the repository has no link to them.
#[derive(Debug, Clone, Default)]
pub struct ImpliedManifests {
    /// The manifests without a link that tags name.
    pub tagged: HashSet<DigestId>,
    /// Also those that indexes and the journal name, at any depth.
    pub all: HashSet<DigestId>,
}

impl RepositoryView {
    /// A repository that only the journal knows.
    pub fn absent(name: &Name) -> Self {
        Self {
            path: layout::repository(name),
            name: Some(name.clone()),
            is_mirror: false,
            is_absent: true,
            revisions: Vec::new(),
            tags: Arc::default(),
            roots: Roots::default(),
            unreadable: Vec::new(),
            unreadable_tags: Vec::new(),
            implied: ImpliedManifests::default(),
        }
    }

    pub fn linked(&self) -> HashSet<DigestId> {
        self.revisions.iter().map(|it| it.name).collect()
    }

    /// The manifests that have no tag of their own.
    pub fn without_tag(&self) -> impl Iterator<Item = &Revision> {
        let tagged: HashSet<_> = self.roots.tagged.iter().collect();
        let revisions = self.revisions.iter();
        revisions.filter(move |it| !tagged.contains(&it.name))
    }

    pub fn has_unreadable(&self) -> bool {
        !self.unreadable.is_empty() || !self.unreadable_tags.is_empty()
    }
}
