//! Content that has not arrived from another site yet. The access rules have decided before, on the repository's name here.

use roadstead_content::{FoundBlob, RegistryError, StoredManifest};
use roadstead_images::Missing;
use roadstead_oci::{Digest, Name, Reference};
use roadstead_replication::{Purpose, ReadThrough};

use crate::accept::is_containerd_pull;
use crate::request::ApiRequest;
use crate::state::Api;

/// `None` without replication, and for the request of a peer: two sites would ask each other for ever.
pub(crate) fn of<'a>(api: &'a Api, request: &ApiRequest) -> Option<&'a ReadThrough> {
    let replication = api.registry.replication.as_ref()?;
    (!request.is_from_peer()).then_some(&replication.read_through)
}

/// Any other `HEAD` may begin a push, which an error would end.
fn purpose(request: &ApiRequest) -> Purpose {
    if request.is_head() && !is_containerd_pull(request) {
        Purpose::LookUp
    } else {
        Purpose::Pull
    }
}

/// The new image of a tag that is known to have moved at a peer. Call it before the look-up: the image may arrive in between.
pub(crate) async fn moved_tag(
    api: &Api,
    request: &ApiRequest,
    name: &Name,
    reference: &Reference,
) -> Result<Option<StoredManifest>, RegistryError> {
    match (of(api, request), reference) {
        (Some(peers), Reference::Tag(tag)) => {
            Box::pin(peers.moved_tag(name, tag, purpose(request))).await
        }
        _ => Ok(None),
    }
}

/// A peer's manifest, after this look-up has failed. A tag that exists here never gets another image that way.
pub(crate) async fn manifest(
    api: &Api,
    request: &ApiRequest,
    (name, reference): (&Name, &Reference),
    missing: RegistryError,
) -> Result<StoredManifest, RegistryError> {
    let is_lacking = matches!(
        (&missing, reference),
        (RegistryError::ManifestUnknown { .. }, Reference::Digest(_))
            | (
                RegistryError::ManifestUnknown {
                    why: Missing::TagUnknown,
                    ..
                },
                Reference::Tag(_)
            )
    );
    match of(api, request).filter(|_| is_lacking) {
        Some(peers) => Box::pin(peers.manifest(name, reference, purpose(request)))
            .await?
            .ok_or(missing),
        None => Err(missing),
    }
}

/// A peer's blob, after this look-up has failed. Not for `HEAD`: its client would skip the upload.
pub(crate) async fn blob(
    api: &Api,
    request: &ApiRequest,
    (name, digest): (&Name, &Digest),
    missing: RegistryError,
) -> Result<FoundBlob, RegistryError> {
    let is_lacking = matches!(missing, RegistryError::BlobUnknown { .. }) && !request.is_head();
    match of(api, request).filter(|_| is_lacking) {
        Some(peers) => Box::pin(peers.blob(name, digest)).await?.ok_or(missing),
        None => Err(missing),
    }
}
