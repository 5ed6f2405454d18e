//! Records the events of one node.

use futures::future::join_all;
use roadstead_oci::{Digest, Name, Tag};
use time::OffsetDateTime;
use uuid::Uuid;

use crate::event::{Event, EventActor, EventKind, EventRequest, EventSource, EventTarget};
use crate::service::Events;

/// Records events. Cheap to clone.
#[derive(Clone, derive_more::Debug)]
#[debug("Notifier")]
pub struct Notifier {
    pub events: Events,
    /// Identifies this node.
    pub source: EventSource,
    /// Adds the references of a manifest to its event.
    pub include_references: bool,
}

impl Notifier {
    /// Records that the garbage collection removed content from repositories. These events have no request, and share
    /// the syncs of the disk.
    pub async fn collected(&self, links: impl Iterator<Item = (&Name, &Digest)>) {
        let targets = links.map(|(name, digest)| EventTarget {
            digest: Some(digest.clone()),
            ..EventTarget::in_repository(name.clone())
        });
        self.removed(targets).await;
    }

    /// Records that retention removed tags.
    pub async fn untagged(&self, name: &Name, tags: impl Iterator<Item = &Tag>) {
        let targets = tags.map(|tag| EventTarget {
            tag: Some(tag.clone()),
            ..EventTarget::in_repository(name.clone())
        });
        self.removed(targets).await;
    }

    async fn removed(&self, targets: impl Iterator<Item = EventTarget>) {
        if !self.events.is_wanted(EventKind::Delete, "") {
            return;
        }
        let records = targets.map(|target| {
            self.record(Event {
                id: Uuid::new_v4(),
                timestamp: OffsetDateTime::now_utc(),
                action: EventKind::Delete,
                target,
                request: EventRequest::default(),
                actor: EventActor::default(),
                source: self.source.clone(),
            })
        });
        join_all(records).await;
    }

    /// The operation has succeeded, so an event that cannot be recorded is logged and counted, and the client gets no
    /// error.
    pub async fn record(&self, event: Event) {
        if let Err(error) = self.events.record(&event).await {
            tracing::error!(%error, action = %event.action, "an event was not recorded");
        }
    }
}
