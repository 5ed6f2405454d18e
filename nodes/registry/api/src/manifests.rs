//! `/v2/<name>/manifests/<reference>`.

use std::pin::pin;

use axum::body::Body;
use http::{HeaderName, Method, StatusCode, header};
use roadstead_config::DriverKind;
use roadstead_content::{
    Cause, ManifestBody, ManifestPush, Missing, PushedManifest, RegistryError, StoredManifest,
    refuse_abandoned,
};
use roadstead_http_server::body::Body as Incoming;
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
    let (content, origin) = (&api.registry.content, &request.origin(Cause::Deletion));
    refuse_abandoned(&content.backend, origin.client).await?;
    match reference {
        Reference::Digest(digest) => {
            content.manifests.delete(name, digest, origin).await?;
        }
        Reference::Tag(tag) => {
            content.tags.delete(name, tag, None, origin).await?;
        }
    }
    Ok(empty(StatusCode::ACCEPTED))
}

/// Serves the stored type, also to a client that accepts no type or only `*/*`. `Accept` matters only for docker's
/// lists.
async fn get(api: &Api, request: &ApiRequest, name: &Name, requested: &Reference) -> HandlerResult {
    blocked::check_reference(api, request, name, requested)?;
    let fresh = pin!(async {
        let found = resolve(api, request, name, requested).await?;
        send(api, request, name, requested, found).await
    });
    let fallback = || last_known(api, request, name, requested);
    let is_tag = matches!(requested, Reference::Tag(_));
    stale::answer(api, request, is_tag, fresh, fallback).await
}

async fn last_known(
    api: &Api,
    request: &ApiRequest,
    name: &Name,
    requested: &Reference,
) -> Option<Stale<HandlerResult>> {
    let known = &api.registry.last_known;
    let Stale { found, age } = known.manifest(name, requested).await?;
    let found = match substitute_for(request, requested, &found) {
        Substitute::Nothing => (requested.clone(), found),
        // `send` refuses it.
        _ if is_blocked(api, &found) => (requested.clone(), found),
        Substitute::NoImage => return None,
        Substitute::Image(digest) => {
            let image = Reference::Digest(digest);
            let found = known.manifest(name, &image).await?.found;
            (image, found)
        }
    };
    let found = send(api, request, name, requested, found).await;
    Some(Stale { found, age })
}

fn is_blocked(api: &Api, stored: &StoredManifest) -> bool {
    api.backend().blocked.find(&stored.digest).is_some()
}

/// Each pulled manifest passes here, from whichever cache, mirror or peer.
async fn send(
    api: &Api,
    request: &ApiRequest,
    name: &Name,
    requested: &Reference,
    (reference, stored): (Reference, StoredManifest),
) -> HandlerResult {
    blocked::check_manifest(api, request, name, requested, &stored)?;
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
            let sending = api
                .registry
                .content
                .manifests
                .send(&stored.digest, stored.content);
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

/// The manifest for this client, and the reference for its event.
async fn resolve(
    api: &Api,
    request: &ApiRequest,
    name: &Name,
    reference: &Reference,
) -> Result<(Reference, StoredManifest), ErrorResponse> {
    let stored = find(api, request, name, reference).await?;
    match substitute_for(request, reference, &stored) {
        Substitute::Nothing => Ok((reference.clone(), stored)),
        // `send` refuses it.
        _ if is_blocked(api, &stored) => Ok((reference.clone(), stored)),
        Substitute::NoImage => {
            Err(RegistryError::manifest_unknown(name, reference, Missing::NoImageForClient).into())
        }
        Substitute::Image(digest) => {
            let image = Reference::Digest(digest);
            let stored = find(api, request, name, &image).await?;
            Ok((image, stored))
        }
    }
}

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
    let (bytes, _room) = api.manifest_bodies.read(store, body).await?;
    let client = request.other_end.address;
    refuse_abandoned(api.backend(), client).await?;
    let content_type = request.header(header::CONTENT_TYPE);
    let push = ManifestPush {
        name,
        reference,
        tags: tags.clone(),
        content_type,
        bytes,
    };
    let pushed = store_manifest(api, request, push, &all_tags).await?;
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
    let (known, name) = (&api.registry.last_known, push.name);
    if let Some(site) = &api.registry.replication {
        let peers = &site.read_through;
        Box::pin(peers.refuse_replacement(name, tags, &push.bytes)).await?;
    }
    let (stamp, origin) = (known.stamp(), &request.origin(Cause::Push));
    let manifests = &api.registry.content.manifests;
    let again = read_through::of(api, request).map(|peers| (peers, push.clone()));
    let mut pushed = manifests.push_from(push, origin, None).await;
    if let (Err(RegistryError::ReferencesUnknown(missing)), Some((peers, push))) = (&pushed, again)
    {
        match Box::pin(peers.complete(name, &push.bytes, missing)).await {
            Ok(true) => pushed = Box::pin(manifests.push_from(push, origin, None)).await,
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
    match (driver, tags.iter().find(|tag| tag.as_str().ends_with('.'))) {
        (DriverKind::Azure(_), Some(tag)) => {
            let why = format!(
                "tag {tag} ends with a dot, which Azure Blob Storage cannot store: push under another tag"
            );
            Err(ErrorResponse::new(ErrorCode::TagInvalid, tag.as_str()).with_message(&why))
        }
        _ => Ok(()),
    }
}
