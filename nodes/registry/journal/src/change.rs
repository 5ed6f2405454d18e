//! The record of a change. The history, the undo, the webhooks and replication all follow from it.

use roadstead_machine::Timestamp;
use roadstead_oci::{Digest, Name, Reference, Tag};
use roadstead_webhooks::Actor;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Why tags change. It labels a change in the history, the webhooks and the audit log, and decides nothing else.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    Push,
    Import,
    TagReferrers,
    Restore,
    Mirror,
    Replica,
    Repair,
    Deletion,
    WebDeletion,
    PeerDeletion,
    Retention,
    Eviction,
    /// Another program changed the link, which thus differs from the journal. Only readers of the journal use this cause.
    Outside,
    /// A garbage collection has removed an image that never had a tag. Readers make this row from a note.
    Collection,
}

impl Cause {
    /// Whether the tag gets an image back without a new push.
    pub fn is_restoration(self) -> bool {
        matches!(self, Self::Restore | Self::Repair)
    }

    pub fn label(self) -> &'static str {
        match self {
            Self::Push => "pushed",
            Self::Import => "imported",
            Self::TagReferrers => "written by tag-referrers",
            Self::Restore => "restored",
            Self::Mirror => "fetched by the mirror",
            Self::Replica => "replicated",
            Self::Repair => "repaired",
            Self::Deletion => "deleted",
            Self::WebDeletion => "deleted in the web UI",
            Self::PeerDeletion => "deletion replicated",
            Self::Retention => "removed by retention",
            Self::Eviction => "evicted",
            Self::Collection => "collected",
            Self::Outside => "changed outside Roadstead",
        }
    }
}

/// Changes of links that one request or job makes together.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ChangeRecord {
    #[serde(flatten)]
    pub context: ChangeContext,
    pub changes: Vec<LinkChange>,
}

/// The facts that the changes of a record share.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ChangeContext {
    /// The ids of the webhook events are derived from it, so each process that reports a change sends the same ones.
    pub id: Uuid,
    pub repository: Name,
    /// These two identify the entries of the record in the history.
    pub began: Timestamp,
    pub(crate) serial: u64,
    pub cause: Cause,
    pub actor: Actor,
    pub reporting: Reporting,
    /// The time of the original push, if a tag is restored, repaired or replicated. For the deletion of a manifest, that of its link.
    pub pushed: Option<Timestamp>,
    pub manifest: Option<ManifestSummary>,
    /// `history.undo` at that time.
    pub(crate) undo_ms: Option<u64>,
    /// The clock of the store, by which the undo begins. It is read beside the write of the record, and only with an undo period.
    #[serde(skip)]
    pub(crate) store_time: Option<Timestamp>,
}

/// The manifest of a push.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ManifestSummary {
    pub media_type: String,
    pub size: u64,
    /// Present if it is a referrer, such as a signature.
    pub subject: Option<Digest>,
}

/// The reports of a change, as its caller chooses them.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Reporting {
    /// The change gets neither a webhook nor an audit line.
    pub is_quiet: bool,
    /// The caller writes the audit line.
    pub has_own_audit: bool,
    /// The change is not replicated: it concerns only this site, or came from a peer.
    pub is_local: bool,
    #[serde(skip)]
    pub recording: Recording,
}

/// How a change reaches the history.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Recording {
    /// The change ends only when all processes can read its entry.
    #[default]
    Awaited,
    /// The entry follows in the background.
    Background,
    /// For content that can be fetched again: no intent is written, and only a tag that moves gets an entry, in the background.
    BestEffort,
}

impl ChangeContext {
    pub fn subject(&self) -> Option<&Digest> {
        self.manifest.as_ref()?.subject.as_ref()
    }

    /// The order in which records began.
    pub fn order(&self) -> (Timestamp, u64, Uuid) {
        (self.began, self.serial, self.id)
    }
}

/// A change of a tag, or the push or deletion of a digest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkChange {
    pub reference: Reference,
    /// The digest that the writer saw in the tag. Concurrent pushes may see the same one.
    pub old: Option<Digest>,
    /// `None` for a removal.
    pub new: Option<Digest>,
    /// False after a failed write. It may still take effect, so caches and listeners get it at once, and the others once the link
    /// shows it.
    #[serde(skip)]
    pub is_confirmed: bool,
    /// Retention's reason for a removal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The repository had all layers of the pushed or deleted manifest, so a restoration may link them again.
    pub is_complete: bool,
    /// The manifests in the index whose tag retention has removed, if the site replicates; or those in a deleted index.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub parts: Vec<Digest>,
}

impl LinkChange {
    pub fn new(reference: Reference, old: Option<Digest>, new: Option<Digest>) -> Self {
        Self {
            reference,
            old,
            new,
            is_confirmed: true,
            reason: None,
            is_complete: false,
            parts: Vec::new(),
        }
    }

    pub fn tag(&self) -> Option<Tag> {
        self.reference.tag().cloned()
    }

    /// The image that the tag loses, or the deleted manifest.
    pub fn lost(&self) -> Option<&Digest> {
        match &self.reference {
            Reference::Tag(_) => self.previous(),
            Reference::Digest(digest) => self.new.is_none().then_some(digest),
        }
    }

    /// The digest that the tag pointed to before, if that has changed.
    pub fn previous(&self) -> Option<&Digest> {
        self.old.as_ref().filter(|_| self.old != self.new)
    }
}
