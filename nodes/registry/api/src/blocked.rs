//! Refuses pulls of blocked content, but lets clients replace or delete it. Two clients read a manifest before they do.
//!
//! | client | before it | it sends | and gets |
//! |---|---|---|---|
//! | containerd, BuildKit | pushes | `HEAD` for the tag | 404, and so pushes |
//! | skopeo | deletes | `GET`, and hashes the answer | the manifest |
//!
//! skopeo sends the same `GET` before a copy. That copy is refused at its next step.
//!
//! A fixed image may have the base layers of the blocked one, and clients abort a push at a 403. So a client that pushes is
//! told that the repository lacks a withheld blob, and uploads it.

use http::header;
use roadstead_content::{RegistryError, StoredManifest};
use roadstead_images::Missing;
use roadstead_oci::{Digest, Name, Reference};

use crate::request::ApiRequest;
use crate::state::Api;

/// Before the manifest is looked up, or fetched by a mirror.
pub(crate) fn check_reference(
    api: &Api,
    request: &ApiRequest,
    name: &Name,
    requested: &Reference,
) -> Result<(), RegistryError> {
    let blocked = &api.backend().rules().blocked;
    match requested {
        Reference::Digest(digest)
            if !blocked.is_empty() && !may_precede_deletion(api, request, name) =>
        {
            blocked.check(name, digest)
        }
        Reference::Digest(_) | Reference::Tag(_) => Ok(()),
    }
}

pub(crate) fn check_manifest(
    api: &Api,
    request: &ApiRequest,
    name: &Name,
    requested: &Reference,
    stored: &StoredManifest,
) -> Result<(), RegistryError> {
    let withheld = &api.registry.content.withheld;
    withheld.note_manifest(name, &stored.digest, &stored.content);

    let blocked = &api.backend().rules().blocked;
    if blocked
        .find_manifest(&stored.digest, &stored.content)
        .is_none()
    {
        return Ok(());
    }

    if matches!(requested, Reference::Tag(_)) && precedes_push(request, name) {
        Err(RegistryError::manifest_unknown(
            name,
            requested,
            Missing::TagUnknown,
        ))
    } else if may_precede_deletion(api, request, name) {
        blocked.check_manifest_for_deletion(name, &stored.digest, &stored.content)
    } else {
        blocked.check_manifest(name, &stored.digest, &stored.content)
    }
}

pub(crate) fn check_blob(
    api: &Api,
    request: &ApiRequest,
    name: &Name,
    digest: &Digest,
) -> Result<(), RegistryError> {
    let blocked = &api.backend().rules().blocked;
    if !blocked.is_empty() && may_precede_deletion(api, request, name) {
        blocked.check_essential(name, digest)?;
    }
    blocked.check(name, digest)
}

/// How a blob may be answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BlobAccess {
    Whole,
    /// No redirect, whose URL might give the bytes away.
    HeadersOnly,
}

/// Refuses a blob that only blocked images have.
pub(crate) async fn check_withheld(
    api: &Api,
    request: &ApiRequest,
    name: &Name,
    digest: &Digest,
) -> Result<BlobAccess, RegistryError> {
    if api.backend().rules().blocked.is_empty() {
        return Ok(BlobAccess::Whole);
    }

    let withheld = &api.registry.content.withheld;
    if !may_be_pushing(request, name) {
        Box::pin(withheld.check(name, digest)).await?;
        return Ok(BlobAccess::Whole);
    }
    if Box::pin(withheld.find(name, digest)).await?.is_none() {
        return Ok(BlobAccess::Whole);
    }

    // docker asks again after its upload, and fails if the blob is missing.
    if Box::pin(withheld.was_pushed(name, digest)).await? {
        return Ok(BlobAccess::HeadersOnly);
    }
    let why = Missing::NotInRepository;
    Err(RegistryError::blob_unknown(name, digest, why))
}

/// Whether a mount from this repository would hand out a blob that only blocked images have. Mounting a listed blob fails.
pub(crate) async fn withholds(
    api: &Api,
    source: &Name,
    digest: &Digest,
) -> Result<bool, RegistryError> {
    let is_listed = api.backend().rules().blocked.find(digest).is_some();
    let withheld = &api.registry.content.withheld;
    Ok(!is_listed && Box::pin(withheld.find(source, digest)).await?.is_some())
}

/// Whether the request may ask for content that the client is about to push.
fn may_be_pushing(request: &ApiRequest, name: &Name) -> bool {
    let may_push = request
        .granted
        .as_ref()
        .is_some_and(|client| client.may_push(name));

    request.is_head() && may_push && request.mirrored.is_none()
}

/// Before a push, containerd accepts the type of its own manifest and `*/*`. Before a pull, it lists all types.
fn precedes_push(request: &ApiRequest, name: &Name) -> bool {
    let accepted = request
        .header(header::ACCEPT)
        .and_then(|types| types.split_once(','));
    let has_one_type = accepted.is_some_and(|(_own, others)| matches!(others.trim(), "*/*" | "*"));

    has_one_type && may_be_pushing(request, name)
}

/// Engines that run images never count: they may have all blobs of the image already.
fn may_precede_deletion(api: &Api, request: &ApiRequest, name: &Name) -> bool {
    let is_skopeo = request
        .header(header::USER_AGENT)
        .is_some_and(|agent| agent.starts_with("skopeo/"));
    let may_delete = api.registry.config().storage.delete_enabled
        && request
            .granted
            .as_ref()
            .is_some_and(|client| client.may_delete(name));

    is_skopeo && may_delete && !request.is_head() && request.mirrored.is_none()
}
