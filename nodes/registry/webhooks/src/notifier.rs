//! Builds and records the events of one node.

use std::time::SystemTime;

use futures::future::join_all;
use roadstead_oci::{Digest, Manifest, Name, Reference};
use roadstead_util::system_clock;
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use uuid::Uuid;

use crate::event::{Event, EventActor, EventKind, EventRequest, EventSource, EventTarget};
use crate::service::Events;

/// Events that are recorded at a time. They share the syncs of the disk.
const AT_ONCE: usize = 256;

/// The party that acts, as events name it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Actor {
    pub request: EventRequest,
    pub user: EventActor,
    /// The name of the site from which replication takes the change.
    pub peer: Option<String>,
    /// The URL of the API, which ends with `/v2/`.
    pub api_url: Option<String>,
}

/// Records events. Cheap to clone.
#[derive(Clone, derive_more::Debug)]
#[debug("Notifier")]
pub struct Notifier {
    pub events: Events,
    /// Identifies this node.
    pub source: EventSource,
    /// Adds the references of a manifest to its event.
    pub include_references: bool,
    /// For actors without a request, by `http.host`. Without it, their events have no URL.
    pub api_url: Option<String>,
}

impl Notifier {
    /// The target of a manifest's push or pull.
    pub fn manifest(
        &self,
        actor: &Actor,
        (name, reference): (&Name, &Reference),
        digest: &Digest,
        media_type: &str,
        bytes: &[u8],
    ) -> EventTarget {
        let mut target = EventTarget::of(name, reference);
        target.media_type = media_type.into();
        target.size = bytes.len() as u64;
        target.digest = Some(digest.clone());
        if let Some(api) = actor.api_url.as_ref().or(self.api_url.as_ref()) {
            target.url = format!("{api}{name}/manifests/{digest}");
        }
        if self.include_references
            && let Ok(manifest) = Manifest::parse(bytes, None)
        {
            let children = manifest.children();
            target.references = children.iter().map(|it| it.descriptor().clone()).collect();
        }
        target
    }

    /// Returns when the events are on the disk. The operation has succeeded, so an event that cannot be recorded is
    /// logged and counted, and the client gets no error.
    pub async fn record(&self, actor: &Actor, action: EventKind, targets: &[EventTarget]) {
        let events = targets
            .iter()
            .map(|target| (Uuid::new_v4(), target.clone()));
        self.record_with_ids(actor, action, system_clock()(), events.collect())
            .await;
    }

    /// As [`record`](Self::record), for events that have their ids and their time.
    pub async fn record_with_ids(
        &self,
        actor: &Actor,
        action: EventKind,
        time: SystemTime,
        events: Vec<(Uuid, EventTarget)>,
    ) {
        for events in events.chunks(AT_ONCE) {
            let records = events.iter().map(|(id, target)| async move {
                let mut event = self.event(*id, actor, action, target.clone());
                event.timestamp = time.into();
                if let Err(error) = self.events.record(&event).await {
                    tracing::error!(%error, action = %action.as_str(), "an event was not recorded");
                }
            });
            join_all(records).await;
        }
    }

    /// The event of a pull reaches the disk a moment after the response.
    pub fn record_pull(&self, actor: &Actor, target: EventTarget) {
        let event = self.event(Uuid::new_v4(), actor, EventKind::Pull, target);
        self.events.record_later(&event);
    }

    fn event(&self, id: Uuid, actor: &Actor, action: EventKind, target: EventTarget) -> Event {
        let mut event = Event {
            id,
            timestamp: OffsetDateTime::now_utc(),
            action,
            target,
            request: actor.request.clone(),
            actor: actor.user.clone(),
            source: self.source.clone(),
        };
        // A peer's change looks like the request of a client.
        if let Some(peer) = &actor.peer {
            let is_push = action == EventKind::Push;
            event.request.id = event.id.to_string();
            event.request.method = String::from(if is_push { "PUT" } else { "DELETE" });
            event.actor.name = format!("replication:{peer}");
        }
        event
    }
}
