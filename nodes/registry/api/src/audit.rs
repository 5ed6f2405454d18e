//! The audit log: a line for each change of a repository, with the field `audit`.
//!
//! The line belongs to the span of the request, which has the user, the access token, the client's address and the
//! request's id.

use roadstead_events::EventTarget;
use roadstead_oci::{Digest, Name, Reference, Tag};

pub(crate) fn manifest_pushed(name: &Name, reference: &Reference, digest: &Digest) {
    tracing::info!(
        audit = "push", repository = %name, %reference, %digest,
        "manifest pushed"
    );
}

/// A tag, or a manifest or blob with its digest, was deleted.
pub(crate) fn deleted(target: &EventTarget) {
    let tag = target.tag.as_ref().map(Tag::to_string);
    let digest = target.digest.as_ref().map(ToString::to_string);
    tracing::info!(
        audit = "delete", repository = %target.repository, tag, digest,
        "content deleted"
    );
}
