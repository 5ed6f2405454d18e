//! Events for notification endpoints (`notifications`): pushes, pulls, mounts and deletions.
//!
//! The event of a change is on the disk before the client gets its response; the event of a pull follows a moment
//! later.

use bytes::Bytes;
use futures::future::join_all;
use roadstead_events::{Event, EventActor, EventKind, EventRequest, EventTarget, Notifier};
use roadstead_oci::{Descriptor, Digest, Manifest, Name, Reference, Tag};
use time::OffsetDateTime;
use uuid::Uuid;

use crate::request::{ApiRequest, user_agent};
use crate::state::Api;
use crate::{audit, location};

/// The media type of blobs in events, as in the CNCF registry.
const OCTETS: &str = "application/octet-stream";

/// Deletions of tags that are recorded at a time.
const RECORDED_AT_ONCE: usize = 256;

/// The manifest of an event.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ManifestEvent<'a> {
    pub(crate) name: &'a Name,
    pub(crate) reference: &'a Reference,
    pub(crate) digest: &'a Digest,
    pub(crate) media_type: &'a str,
    pub(crate) bytes: &'a Bytes,
}

impl Api {
    pub(crate) async fn notify_manifest_pushed(
        &self,
        request: &ApiRequest,
        event: ManifestEvent<'_>,
    ) {
        audit::manifest_pushed(event.name, event.reference, event.digest);
        let Some(notifier) = self.notifier_for(EventKind::Push, event.media_type) else {
            return;
        };
        let target = manifest(notifier, request, event);
        notifier
            .record(new_event(notifier, request, EventKind::Push, target))
            .await;
    }

    pub(crate) fn notify_manifest_pulled(&self, request: &ApiRequest, event: ManifestEvent<'_>) {
        let Some(notifier) = self.notifier_for(EventKind::Pull, event.media_type) else {
            return;
        };
        let target = manifest(notifier, request, event);
        notifier
            .events
            .record_later(&new_event(notifier, request, EventKind::Pull, target));
    }

    pub(crate) async fn notify_blob_pushed(
        &self,
        request: &ApiRequest,
        name: &Name,
        digest: &Digest,
    ) {
        self.notify_blob(request, EventKind::Push, name, digest, None)
            .await;
    }

    pub(crate) async fn notify_blob_mounted(
        &self,
        request: &ApiRequest,
        name: &Name,
        digest: &Digest,
        from: Option<&Name>,
    ) {
        self.notify_blob(request, EventKind::Mount, name, digest, from)
            .await;
    }

    async fn notify_blob(
        &self,
        request: &ApiRequest,
        action: EventKind,
        name: &Name,
        digest: &Digest,
        from: Option<&Name>,
    ) {
        let Some(notifier) = self.notifier_for(action, OCTETS) else {
            return;
        };
        let size = self
            .registry
            .content
            .blobs
            .size(name, digest)
            .await
            .unwrap_or(0);
        let mut target = blob(request, name, digest, size);
        target.from_repository = from.cloned();
        notifier
            .record(new_event(notifier, request, action, target))
            .await;
    }

    pub(crate) fn notify_blob_pulled(
        &self,
        request: &ApiRequest,
        name: &Name,
        digest: &Digest,
        size: u64,
    ) {
        let Some(notifier) = self.notifier_for(EventKind::Pull, OCTETS) else {
            return;
        };
        let target = blob(request, name, digest, size);
        notifier
            .events
            .record_later(&new_event(notifier, request, EventKind::Pull, target));
    }

    pub(crate) async fn notify_digest_deleted(
        &self,
        request: &ApiRequest,
        name: &Name,
        digest: &Digest,
    ) {
        let digest = Some(digest.clone());
        let target = EventTarget {
            digest,
            ..EventTarget::in_repository(name.clone())
        };
        self.notify_deleted(request, target).await;
    }

    /// Records one event for each tag. Tags recorded at the same time share the syncs of the disk.
    pub(crate) async fn notify_tags_deleted(
        &self,
        request: &ApiRequest,
        name: &Name,
        tags: Vec<Tag>,
    ) {
        for batch in tags.chunks(RECORDED_AT_ONCE) {
            let each = batch.iter().map(|tag| {
                let target = EventTarget {
                    tag: Some(tag.clone()),
                    ..EventTarget::in_repository(name.clone())
                };
                self.notify_deleted(request, target)
            });
            join_all(each).await;
        }
    }

    async fn notify_deleted(&self, request: &ApiRequest, target: EventTarget) {
        audit::deleted(&target);
        let Some(notifier) = self.notifier_for(EventKind::Delete, "") else {
            return;
        };
        notifier
            .record(new_event(notifier, request, EventKind::Delete, target))
            .await;
    }

    fn notifier_for(&self, action: EventKind, media_type: &str) -> Option<&Notifier> {
        let notifier = self.options.notifier.as_ref()?;
        notifier
            .events
            .is_wanted(action, media_type)
            .then_some(notifier)
    }
}

fn new_event(
    notifier: &Notifier,
    request: &ApiRequest,
    action: EventKind,
    target: EventTarget,
) -> Event {
    Event {
        id: Uuid::new_v4(),
        timestamp: OffsetDateTime::now_utc(),
        action,
        target,
        request: EventRequest {
            id: request.id.to_string(),
            addr: request.remote(),
            host: request.via.host.clone().unwrap_or_default(),
            method: request.method.to_string(),
            user_agent: user_agent(&request.headers),
        },
        actor: EventActor {
            name: request.user().unwrap_or_default().to_owned(),
            token: request.token().unwrap_or_default().to_owned(),
        },
        source: notifier.source.clone(),
    }
}

fn manifest(notifier: &Notifier, request: &ApiRequest, event: ManifestEvent<'_>) -> EventTarget {
    let references = if notifier.include_references {
        references(event.bytes)
    } else {
        Vec::new()
    };
    EventTarget {
        media_type: event.media_type.to_owned(),
        size: event.bytes.len() as u64,
        digest: Some(event.digest.clone()),
        url: location::absolute_url(
            request,
            &format!("{}/manifests/{}", event.name, event.digest),
        ),
        tag: match event.reference {
            Reference::Tag(tag) => Some(tag.clone()),
            Reference::Digest(_) => None,
        },
        references,
        ..EventTarget::in_repository(event.name.clone())
    }
}

fn blob(request: &ApiRequest, name: &Name, digest: &Digest, size: u64) -> EventTarget {
    EventTarget {
        media_type: OCTETS.to_owned(),
        size,
        digest: Some(digest.clone()),
        url: location::absolute_url(request, &format!("{name}/blobs/{digest}")),
        ..EventTarget::in_repository(name.clone())
    }
}

fn references(bytes: &Bytes) -> Vec<Descriptor> {
    let Ok(manifest) = Manifest::parse(bytes, None) else {
        return Vec::new();
    };
    let children = manifest.children();
    children
        .iter()
        .map(|child| child.descriptor().clone())
        .collect()
}
