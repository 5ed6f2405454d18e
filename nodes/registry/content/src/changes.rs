//! Changes of tags: their causes, their listeners, and their webhooks and audit lines.

mod report;

use std::sync::{Arc, Weak};

use futures::future::BoxFuture;
use parking_lot::RwLock;
use roadstead_http_server::RequestHandle;
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Manifest, Name, Reference, Tag};
use roadstead_repository::ImageNote;
use roadstead_webhooks::Actor;
use serde::{Deserialize, Serialize};

/// Why tags change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    Push,
    Import,
    /// The registry lists referrers under a tag: like an import, without quotas.
    TagReferrers,
    Restore,
    /// A mirror's tags follow its upstream, also immutable ones. References are fetched when a client asks for them.
    Mirror,
    /// Replication copies a peer's push. It has already decided to replace the version that it read, even if immutable.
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

/// The cause and the actor of a change.
#[derive(Debug, Clone)]
pub struct Origin {
    pub cause: Cause,
    pub actor: Box<Actor>,
    /// The client's request. If it was held up, the client may have pushed to another node since.
    pub client: Option<RequestHandle>,
    /// The change gets neither a webhook nor an audit line.
    pub is_quiet: bool,
    /// The caller writes the audit line.
    pub has_own_audit: bool,
    /// The time of the original push, if the tag is restored, repaired or replicated.
    pub pushed: Option<Timestamp>,
}

tokio::task_local! {
    /// The operator whose command this task carries out.
    pub static OPERATOR: Box<Actor>;
}

impl Origin {
    /// A change that the registry makes itself: for the [`OPERATOR`], or without a user.
    pub fn of(cause: Cause) -> Self {
        Self {
            cause,
            actor: OPERATOR.try_get().unwrap_or_default(),
            client: None,
            is_quiet: false,
            has_own_audit: false,
            pushed: None,
        }
    }

    #[must_use]
    pub fn quiet_if(mut self, is_quiet: bool) -> Self {
        self.is_quiet |= is_quiet;
        self
    }
}

/// The context of edits to the tags of one repository.
#[derive(Debug)]
pub struct TagUpdate<'a> {
    pub name: &'a Name,
    pub origin: &'a Origin,
    /// The manifest of a push, with its bytes.
    pub pushed: Option<(&'a Manifest, &'a [u8])>,
    /// The tags that can be restored afterwards.
    pub undo: &'a [ImageNote],
    /// The removal to announce to other nodes: of the manifest that loses tags, or [`any_tags`](crate::Tags::any_tags).
    pub announced: Option<Digest>,
    /// The lease under which the caller has read the tags, if it has. No tag is removed under a later lease: a gateway may
    /// have repeated the request meanwhile, and its client may have pushed again.
    pub epoch: Option<u64>,
}

impl<'a> TagUpdate<'a> {
    pub fn new(name: &'a Name, origin: &'a Origin) -> Self {
        Self {
            name,
            origin,
            pushed: None,
            undo: &[],
            announced: None,
            epoch: None,
        }
    }
}

/// A change of a tag, or the push or deletion of a digest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinkChange {
    pub reference: Reference,
    /// The digest that the writer saw in the tag. Concurrent pushes may see the same one.
    pub old: Option<Digest>,
    /// `None` for a removal.
    pub new: Option<Digest>,
    /// False after a failed write. It may still take effect, so caches and listeners get it, but not webhooks or audit log.
    pub is_confirmed: bool,
    /// Retention's reason for a removal.
    pub reason: Option<String>,
    /// The repository had all layers of the pushed or deleted manifest, so a restoration may link them again.
    pub is_complete: bool,
    /// The manifests in the index whose tag retention has removed, if the site replicates; or those in a deleted index.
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

    /// The digest that the tag pointed to before, if that has changed.
    pub fn previous(&self) -> Option<&Digest> {
        self.old.as_ref().filter(|_| self.old != self.new)
    }
}

/// The message to listeners.
#[derive(Debug, Clone, Copy)]
pub enum ContentChange<'a> {
    Tags(&'a TagUpdate<'a>, &'a [LinkChange]),
    BlobLinked(&'a Name, &'a Digest),
    /// A job has ended a series of removals.
    RemovalsEnded,
}

/// A feature that is notified of each change of content in this process.
pub trait ChangeListener: Send + Sync {
    /// Awaited before the change is acknowledged.
    fn changed(self: Arc<Self>, change: ContentChange<'_>) -> BoxFuture<'_, ()>;
}

/// The listeners of a backend. They own the backend, so the references to them are weak.
#[derive(Debug, Default)]
pub struct ChangeListeners(RwLock<Vec<Weak<dyn ChangeListener>>>);

impl ChangeListeners {
    pub fn add<L: ChangeListener + 'static>(&self, listener: &Arc<L>) {
        self.0.write().push(Arc::<L>::downgrade(listener));
    }

    /// Notifies all listeners concurrently, so that one which waits for the storage delays no other.
    pub async fn notify(&self, change: ContentChange<'_>) {
        let mut calls = Vec::new();
        for listener in self.0.read().iter().filter_map(Weak::upgrade) {
            calls.push(listener.changed(change));
        }
        futures::future::join_all(calls).await;
    }
}
