//! Why content is missing. The log has the reason. Clients get a plain "unknown", as from the CNCF registry, unless the
//! content is damaged.

use roadstead_metadata_client::Outcome;

/// Why a manifest, a blob or an upload is not there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Missing {
    /// The reference cannot be a tag.
    TagMalformed,
    /// The repository has no such tag.
    TagUnknown,
    /// The tag names a manifest that the repository does not contain.
    TagWithoutManifest,
    /// The repository does not contain this digest; others may.
    NotInRepository,
    /// The repository contains it, but the storage lacks its bytes.
    NoBytes,
    /// The repository contains it, but its bytes do not match its digest.
    Damaged,
    /// The client accepts only single images, and the list of images has none for it.
    NoImageForClient,
    /// A garbage collection is removing it.
    BeingCollected,
    /// The mirrored registry does not have it.
    NotUpstream,
    /// The mirrored registry does not give it to this one.
    DeniedUpstream,
    /// The mirror's `repositories` leave it out.
    NotMirrored,
    /// No registry gave this id to an upload.
    UploadNeverBegun,
    /// The id was signed with another secret, or for another repository.
    UploadSignature,
    /// The upload was purged, or got no bytes in time.
    UploadExpired,
    /// The upload became a blob, or is becoming one.
    UploadFinished,
    /// The client cancelled the upload, or sent bytes that do not match the digest.
    UploadCancelled,
}

impl Missing {
    /// A stable name for searching and counting.
    pub fn cause(self) -> &'static str {
        match self {
            Self::TagMalformed => "tag_malformed",
            Self::TagUnknown => "tag_unknown",
            Self::TagWithoutManifest => "tag_without_manifest",
            Self::NotInRepository => "not_in_repository",
            Self::NoBytes => "bytes_missing",
            Self::Damaged => "damaged",
            Self::NoImageForClient => "no_image_for_client",
            Self::BeingCollected => "being_collected",
            Self::NotUpstream => "not_upstream",
            Self::DeniedUpstream => "denied_upstream",
            Self::NotMirrored => "not_mirrored",
            Self::UploadNeverBegun => "upload_never_begun",
            Self::UploadSignature => "upload_signature",
            Self::UploadExpired => "upload_expired",
            Self::UploadFinished => "upload_finished",
            Self::UploadCancelled => "upload_cancelled",
        }
    }

    /// An explanation for operators, with the remedy if there is one.
    pub fn explanation(self) -> &'static str {
        match self {
            Self::TagMalformed => "the reference is not a valid tag",
            Self::TagUnknown => "the repository has no such tag",
            Self::TagWithoutManifest => {
                "the tag names a manifest that the repository does not contain: push the image again, or delete the tag"
            }
            Self::NotInRepository => {
                "the repository does not contain this digest: it was never pushed here, or was deleted"
            }
            Self::NoBytes => {
                "the repository contains this digest, but its bytes are not in the storage: push the image again"
            }
            Self::Damaged => {
                "the content is damaged in the registry's storage: push the image again"
            }
            Self::NoImageForClient => {
                "the client accepts only single images, and the list of images has none for linux/amd64"
            }
            Self::BeingCollected => "a garbage collection is removing it: nothing referred to it",
            Self::NotUpstream => "the mirrored registry does not have it",
            Self::DeniedUpstream => {
                "the mirrored registry denies access, which some registries do for what they do not have: check the mirror's \
                 credentials"
            }
            Self::NotMirrored => "the mirror's `repositories` leave it out",
            Self::UploadNeverBegun => "the id is not one of an upload",
            Self::UploadSignature => {
                "the upload's id was signed with another http.secret, or for another repository: all registries behind one \
                 address need the same secret"
            }
            Self::UploadExpired => {
                "the upload expired: it was purged, or nothing was sent in time after it was opened"
            }
            Self::UploadFinished => "the upload is finished",
            Self::UploadCancelled => {
                "the upload was cancelled by its client, or ended by bytes that did not match their digest"
            }
        }
    }

    /// Why the metadata service refused bytes of an upload.
    pub fn upload_after(outcome: &Outcome) -> Self {
        match outcome {
            Outcome::Sealed { .. } | Outcome::Completed { .. } => Self::UploadFinished,
            _unknown => Self::UploadExpired,
        }
    }
}
