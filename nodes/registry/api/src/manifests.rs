//! `/v2/<name>/manifests/<reference>`.

use std::pin::pin;

use axum::body::Body;
use http::{HeaderName, Method, StatusCode, header};
use roadstead_config::DriverKind;
use roadstead_content::{
    Cause, ManifestBody, ManifestPush, PushRules, PushedManifest, RegistryError, RepeatedChange,
    StoredManifest, refuse_abandoned,
};
use roadstead_http_server::body::Body as Incoming;
use roadstead_images::Missing;
use roadstead_last_known::Stale;
use roadstead_mirror::MirrorError;
use roadstead_oci::{ErrorCode, Name, Reference, ReferenceError, Tag};
use roadstead_storage_driver::OpenFile;

use crate::accept::{Substitute, substitute_for};
use crate::error::{ErrorResponse, HandlerResult};
use crate::request::{ApiRequest, etag_matches};
use crate::responses::{empty, set, set_digest, with_content};
use crate::state::Api;
use crate::{blocked, location, quota, read_through, stale};

const OCI_SUBJECT: HeaderName = HeaderName::from_static("oci-subject");
const OCI_TAG: HeaderName = HeaderName::from_static("oci-tag");

/// The manifest that a client gets: the requested one, or one image of the requested list.
struct ResolvedManifest {
    /// The reference that the pull's webhook event names.
    reference: Reference,
    stored: StoredManifest,
}

impl ResolvedManifest {
    fn new(reference: Reference, stored: StoredManifest) -> Self {
        Self { reference, stored }
    }
}

pub(crate) async fn answer(
    api: &Api,
    request: &ApiRequest,
    name: &Name,
    reference: &str,
    body: Incoming,
) -> HandlerResult {
    let reference: Reference = reference.parse().map_err(|error| match error {
        ReferenceError::Digest(why) => {
            ErrorResponse::new(ErrorCode::DigestInvalid, why.to_string())
        }
        ReferenceError::Tag(why) if request.method == Method::PUT => {
            ErrorResponse::new(ErrorCode::TagInvalid, why.to_string())
        }
        // A malformed tag does not exist.
        ReferenceError::Tag(_) => {
            RegistryError::manifest_unknown(name, &reference, Missing::TagMalformed).into()
        }
    })?;

    match request.method {
        Method::PUT => Box::pin(put(api, request, name, &reference, body)).await,
        Method::DELETE => Box::pin(delete(api, request, name, &reference)).await,
        _ => get(api, request, name, &reference).await,
    }
}

async fn delete(
    api: &Api,
    request: &ApiRequest,
    name: &Name,
    reference: &Reference,
) -> HandlerResult {
    let content = &api.registry.content;
    let origin = &request.origin(Cause::Deletion);
    let tags = &content.tags;
    tags.admit_deletion(name, origin.client.as_ref(), request.pending_attempt())
        .await?;

    match reference {
        Reference::Digest(digest) => {
            content.manifests.delete(name, digest, origin).await?;
        }
        Reference::Tag(tag) => {
            tags.delete(name, tag, None, origin).await?;
        }
    }
    Ok(empty(StatusCode::ACCEPTED))
}

/// Serves the stored type, also to a client that accepts no type or only `*/*`. `Accept` matters only for docker's
/// lists.
async fn get(api: &Api, request: &ApiRequest, name: &Name, requested: &Reference) -> HandlerResult {
    blocked::check_reference(api, request, name, requested)?;

    let fresh = pin!(async {
        let resolved = resolve(api, request, name, requested).await?;
        send(api, request, name, requested, resolved).await
    });
    let fallback = || last_known(api, request, name, requested);
    let is_tag = matches!(requested, Reference::Tag(_));
    stale::answer(api, request, is_tag, fresh, fallback).await
}

/// Answers from last-known content while the store fails. `None` if that lacks the manifest for this client.
async fn last_known(
    api: &Api,
    request: &ApiRequest,
    name: &Name,
    requested: &Reference,
) -> Option<Stale<HandlerResult>> {
    let known = &api.registry.last_known;
    let Stale { found, age } = known.manifest(name, requested).await?;

    let resolved = match substitute_for(request, requested, &found) {
        Substitute::Nothing => ResolvedManifest::new(requested.clone(), found),
        // A blocked list is not replaced by one of its images, so that `send` refuses the pull.
        _ if is_blocked(api, &found) => ResolvedManifest::new(requested.clone(), found),
        Substitute::NoImage => return None,
        Substitute::Image(digest) => {
            let image = Reference::Digest(digest);
            let found = known.manifest(name, &image).await?.found;
            ResolvedManifest::new(image, found)
        }
    };

    let found = send(api, request, name, requested, resolved).await;
    Some(Stale { found, age })
}

fn is_blocked(api: &Api, stored: &StoredManifest) -> bool {
    api.backend().rules().blocked.find(&stored.digest).is_some()
}

/// Each pulled manifest passes here, from whichever cache, mirror or peer.
async fn send(
    api: &Api,
    request: &ApiRequest,
    name: &Name,
    requested: &Reference,
    ResolvedManifest { reference, stored }: ResolvedManifest,
) -> HandlerResult {
    blocked::check_manifest(api, request, name, requested, &stored)?;

    roadstead_telemetry::request::sending_manifest(stored.digest.as_str());
    if !request.is_from_peer() {
        let pulls = &api.registry.content.pulls;
        pulls.record(request.granted.as_ref(), name, requested, &stored.digest);
    }

    let mut response = if etag_matches(request, stored.digest.as_str()) {
        empty(StatusCode::NOT_MODIFIED)
    } else {
        api.notify_manifest_pulled(request, (name, &reference), &stored);
        let (length, body) = if request.is_head() {
            (stored.content.len() as u64, Body::empty())
        } else {
            let manifests = &api.registry.content.manifests;
            let sending = manifests.send(&stored.digest, stored.content);
            match sending.await? {
                ManifestBody::Whole(bytes) => (bytes.len() as u64, Body::from(bytes)),
                ManifestBody::Stream(OpenFile { size, object, .. }) => {
                    (size, Body::from_stream(object.read(0..size)))
                }
            }
        };
        with_content(body, stored.media_type, length)
    };

    set_digest(&mut response, &stored.digest);
    Ok(response)
}

/// Finds the requested manifest. A client that does not accept docker's lists may get one image of the list instead.
async fn resolve(
    api: &Api,
    request: &ApiRequest,
    name: &Name,
    reference: &Reference,
) -> Result<ResolvedManifest, ErrorResponse> {
    let stored = find(api, request, name, reference).await?;

    match substitute_for(request, reference, &stored) {
        Substitute::Nothing => Ok(ResolvedManifest::new(reference.clone(), stored)),
        // A blocked list is not replaced by one of its images, so that `send` refuses the pull.
        _ if is_blocked(api, &stored) => Ok(ResolvedManifest::new(reference.clone(), stored)),
        Substitute::NoImage => {
            Err(RegistryError::manifest_unknown(name, reference, Missing::NoImageForClient).into())
        }
        Substitute::Image(digest) => {
            let image = Reference::Digest(digest);
            let stored = find(api, request, name, &image).await?;
            Ok(ResolvedManifest::new(image, stored))
        }
    }
}

/// Finds a manifest in the mirror, in the store or at a peer. Records the result as last-known content, unless a peer gave it.
async fn find(
    api: &Api,
    request: &ApiRequest,
    name: &Name,
    reference: &Reference,
) -> Result<StoredManifest, ErrorResponse> {
    let known = &api.registry.last_known;
    let stamp = known.stamp();

    let found = if let Some(mirrored) = &request.mirrored {
        let found = Box::pin(mirrored.repository.manifest(reference)).await;
        if let Err(MirrorError::Registry(RegistryError::ManifestUnknown { .. })) = found
            && !stale::has_store_failed(api)
        {
            known.missed_manifest(stamp, name, reference).await;
        }
        found?
    } else if let Some(moved) = read_through::moved_tag(api, request, name, reference).await? {
        return Ok(moved);
    } else {
        let found = api.registry.content.manifests.find(name, reference).await;
        if let Err(RegistryError::ManifestUnknown { .. }) = found {
            known.missed_manifest(stamp, name, reference).await;
        }
        match found {
            Ok(found) => found,
            Err(missing) => {
                let found = read_through::manifest(api, request, (name, reference), missing);
                return Ok(found.await?);
            }
        }
    };

    known.found_manifest(stamp, name, reference, &found);
    Ok(found)
}

async fn put(
    api: &Api,
    request: &ApiRequest,
    name: &Name,
    reference: &Reference,
    body: Incoming,
) -> HandlerResult {
    let limit = api.registry.config().limits.manifest_size;
    let tags = request
        .query
        .all("tag")
        .map(str::parse::<Tag>)
        .collect::<Result<Vec<_>, _>>();
    let tags =
        tags.map_err(|malformed| ErrorResponse::new(ErrorCode::TagInvalid, malformed.to_string()))?;
    let mut all_tags = tags.clone();
    if let Reference::Tag(tag) = reference {
        all_tags.push(tag.clone());
    }
    refuse_unstorable(&api.registry.config().storage.driver, &all_tags)?;

    let length = request.content_length();
    if length.is_some_and(|length| length > limit as u64) {
        return Err(RegistryError::ManifestTooLarge { limit }.into());
    }
    let store = &*api.backend().store;
    let (bytes, _reserved_memory) = api.manifest_bodies.read(store, body).await?;
    refuse_abandoned(api.backend(), Some(&request.handle)).await?;

    let content_type = request.header(header::CONTENT_TYPE);
    let push = ManifestPush {
        name,
        reference,
        tags: tags.clone(),
        content_type,
        bytes,
    };
    let pushed = store_manifest(api, request, push, &all_tags).await?;
    let service = &api.registry.content.tags;
    let pending = request.pending_attempt();
    Box::pin(service.record_repetition(name, RepeatedChange::Push, pending)).await?;

    let mut response = location::created(request, name, "manifests", &pushed.digest);
    if let Some(subject) = pushed.subject {
        set(&mut response, OCI_SUBJECT, subject.to_string());
    }
    for tag in tags {
        if let Ok(value) = tag.as_str().parse() {
            response.headers_mut().append(OCI_TAG, value);
        }
    }
    Ok(response)
}

async fn store_manifest(
    api: &Api,
    request: &ApiRequest,
    push: ManifestPush<'_>,
    tags: &[Tag],
) -> Result<PushedManifest, ErrorResponse> {
    let known = &api.registry.last_known;
    let name = push.name;

    if let Some(site) = &api.registry.replication {
        let peers = &site.read_through;
        Box::pin(peers.refuse_replacement(name, tags, &push.bytes)).await?;
    }

    let withheld = &api.registry.content.withheld;
    Box::pin(withheld.check_new_manifest(name, &push.bytes)).await?;

    let stamp = known.stamp();
    let origin = &request.origin(Cause::Push);
    let manifests = &api.registry.content.manifests;
    let retry = read_through::of(api, request).map(|peers| (peers, push.clone()));
    let mut pushed = manifests
        .push_from(push, origin, PushRules::default())
        .await;

    // The client may have pushed the missing references to another site. Copy them from there, and push once more.
    if let (Err(RegistryError::ReferencesUnknown(missing)), Some((peers, push))) = (&pushed, retry)
    {
        match Box::pin(peers.complete(name, &push.bytes, missing)).await {
            Ok(true) => {
                pushed = Box::pin(manifests.push_from(push, origin, PushRules::default())).await;
            }
            Ok(false) => {}
            Err(error) => pushed = Err(error),
        }
    }

    let pushed = quota::explained(api, request, pushed).await?;
    known.pushed_manifest(stamp, name, &pushed.digest, tags);
    Ok(pushed)
}

/// Azure would store the tag `stable.` as `stable`.
fn refuse_unstorable(driver: &DriverKind, tags: &[Tag]) -> Result<(), ErrorResponse> {
    if !matches!(driver, DriverKind::Azure(_)) {
        return Ok(());
    }
    let Some(tag) = tags.iter().find(|tag| tag.as_str().ends_with('.')) else {
        return Ok(());
    };

    let why = format!(
        "tag {tag} ends with a dot, which Azure Blob Storage cannot store: push under another tag"
    );
    Err(ErrorResponse::new(ErrorCode::TagInvalid, tag.as_str()).with_message(&why))
}
