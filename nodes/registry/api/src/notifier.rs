//! The actor of a request, and the events of pulls and blobs. The writer of tags sends those of manifests and tags.

use http::header::USER_AGENT;
use roadstead_content::{Cause, Origin, StoredManifest};
use roadstead_oci::{Digest, Name, Reference};
use roadstead_webhooks::{Actor, EventActor, EventKind, EventRequest, EventTarget, Notifier};

use crate::location;
use crate::request::ApiRequest;
use crate::state::Api;

/// The media type of blobs in events, as in the CNCF registry.
const OCTETS: &str = "application/octet-stream";

impl ApiRequest {
    pub fn origin(&self, cause: Cause) -> Origin {
        Origin {
            actor: Box::new(self.actor()),
            client: Some(self.handle.clone()),
            ..Origin::of(cause)
        }
    }

    fn actor(&self) -> Actor {
        Actor {
            request: EventRequest {
                id: self.id.to_string(),
                addr: self.remote().to_owned(),
                host: self.via.host.clone().unwrap_or_default(),
                method: self.method.to_string(),
                user_agent: self.header(USER_AGENT).unwrap_or_default().to_owned(),
            },
            user: EventActor {
                name: self.user().unwrap_or_default().to_owned(),
                token: self.token().unwrap_or_default().to_owned(),
            },
            peer: None,
            api_url: Some(location::absolute_url(self, "")),
        }
    }
}

impl Api {
    pub(crate) fn notify_manifest_pulled(
        &self,
        request: &ApiRequest,
        image: (&Name, &Reference),
        stored: &StoredManifest,
    ) {
        if let Some(notifier) = self.notifier_for(EventKind::Pull, &stored.media_type) {
            let (actor, bytes) = (&request.actor(), &stored.content.bytes);
            let target = notifier.manifest(actor, image, &stored.digest, &stored.media_type, bytes);
            notifier.record_pull(actor, target);
        }
    }

    /// A push, or a mount.
    pub(crate) async fn notify_blob(
        &self,
        request: &ApiRequest,
        action: EventKind,
        name: &Name,
        digest: &Digest,
        from: Option<&Name>,
    ) {
        if let Some(notifier) = self.notifier_for(action, OCTETS) {
            let size = self.registry.content.blobs.size(name, digest).await;
            let mut target = blob(request, name, digest, size.unwrap_or(0));
            target.from_repository = from.cloned();
            notifier.record(&request.actor(), action, &[target]).await;
        }
    }

    pub fn notify_blob_pulled(
        &self,
        request: &ApiRequest,
        name: &Name,
        digest: &Digest,
        size: u64,
    ) {
        if let Some(notifier) = self.notifier_for(EventKind::Pull, OCTETS) {
            notifier.record_pull(&request.actor(), blob(request, name, digest, size));
        }
    }

    pub(crate) async fn notify_blob_deleted(
        &self,
        request: &ApiRequest,
        name: &Name,
        digest: &Digest,
    ) {
        let origin = request.origin(Cause::Deletion);
        let tags = &self.registry.content.tags;
        tags.report_deleted_blob(name, digest, &origin).await;
    }

    fn notifier_for(&self, action: EventKind, media_type: &str) -> Option<&Notifier> {
        let notifier = self.registry.content.backend.notifier();
        notifier.filter(|it| it.events.is_wanted(action, media_type))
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
