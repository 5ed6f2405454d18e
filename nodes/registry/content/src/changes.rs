//! Changes of tags: their causes, their listeners, and their webhooks and audit lines.

pub(crate) mod report;
mod turn;

use std::sync::{Arc, Weak};

use futures::future::BoxFuture;
use parking_lot::RwLock;
use roadstead_http_server::RequestHandle;
use roadstead_journal::{Cause, ChangeContext, LinkChange, Recording, Reporting};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Manifest, Name};
use roadstead_repository::ImageNote;
use roadstead_webhooks::Actor;

pub use turn::HistoryTurn;

/// The cause and the actor of a change.
#[derive(Debug, Clone)]
pub struct Origin {
    pub cause: Cause,
    pub actor: Box<Actor>,
    /// The client's request. If it was held up, the client may have pushed to another node since.
    pub client: Option<RequestHandle>,
    pub reporting: Reporting,
    /// The change is the last of a series of removals, which listeners may save together.
    pub ends_removals: bool,
    /// The time of the original push, if the tag is restored, repaired or replicated.
    pub pushed: Option<Timestamp>,
    pub turn: Option<HistoryTurn>,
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
            reporting: Reporting::default(),
            ends_removals: false,
            pushed: None,
            turn: None,
        }
    }

    #[must_use]
    pub fn quiet_if(mut self, is_quiet: bool) -> Self {
        self.reporting.is_quiet |= is_quiet;
        self
    }

    /// For content that can be fetched again. Its changes concern only this site, and delay no client.
    #[must_use]
    pub fn best_effort(mut self) -> Self {
        self.reporting.is_local = true;
        self.reporting.recording = Recording::BestEffort;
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
    /// The notes by which the tags can be restored afterwards, in place of `history.undo`.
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

/// The message to listeners.
#[derive(Debug, Clone, Copy)]
pub enum ContentChange<'a> {
    Tags(&'a ChangeContext, &'a [LinkChange]),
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
