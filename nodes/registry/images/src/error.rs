//! Errors of requests, named by what the client can do about them. The API's `error.rs` chooses the status.

use roadstead_http_server::body::BodyError;
use roadstead_metadata_client::Unavailable;
use roadstead_oci::{Digest, ManifestError, Name, Tag};
use roadstead_repository::CollectError;
use roadstead_util::Age;

use crate::missing::Missing;
use crate::usage_report::QuotaRefusal;

/// Why a request handler failed.
#[derive(Debug, thiserror::Error)]
pub enum RegistryError {
    #[error("repository {0} is not known")]
    NameUnknown(Name),
    #[error("manifest {reference} is not known in {name}")]
    ManifestUnknown {
        name: Name,
        reference: String,
        why: Missing,
    },
    #[error("blob {digest} is not known in {name}")]
    BlobUnknown {
        name: Name,
        digest: Digest,
        why: Missing,
    },
    #[error(
        "the upload session is not known: it ended, was never opened, or belongs to another repository"
    )]
    UploadUnknown(Missing),
    /// The client sent an id or state that this registry did not issue.
    #[error("{0}")]
    UploadInvalid(&'static str),
    /// The bytes do not begin at the offset of the upload.
    #[error("the upload continues at byte {offset}")]
    RangeInvalid { offset: u64 },
    #[error("the length of the body differs from the announced one")]
    SizeInvalid,
    #[error("the layer is larger than the limit of {} TiB: split it into several layers", .limit >> 40)]
    BlobTooLarge { limit: u64 },
    #[error("{0}")]
    DigestInvalid(String),
    #[error(transparent)]
    ManifestInvalid(#[from] ManifestError),
    #[error("{0}")]
    ManifestRefused(String),
    #[error("the manifest is larger than {limit} bytes")]
    ManifestTooLarge { limit: usize },
    /// The manifest refers to content that the repository lacks.
    #[error("the manifest refers to {}, which the repository does not contain", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "))]
    ReferencesUnknown(Vec<Digest>),
    /// The manifest refers to content that is damaged: the client's next push uploads it.
    #[error(
        "the manifest refers to content that is damaged in the registry's storage: push the image again, which replaces it"
    )]
    ReferencesDamaged(Vec<Digest>),
    #[error("more than {limit} tags in one request")]
    TooManyTags { limit: usize },
    #[error(
        "tag {tag} of {name} is immutable, and has another image ({current}): push under a new tag, or delete this one first"
    )]
    TagImmutable {
        name: Name,
        tag: Tag,
        current: Digest,
    },
    #[error("tag {tag} of {name} has got another image meanwhile ({current}), and keeps it")]
    TagTaken {
        name: Name,
        tag: Tag,
        current: Digest,
    },
    #[error(
        "tag {tag} of {name} is immutable, and has another image ({current}): retention removed the tag, and it can be restored for another {left}; push under a new tag"
    )]
    TagRestorable {
        name: Name,
        tag: Tag,
        current: Digest,
        left: Age,
    },
    #[error(
        "tag {tag} of {name} is immutable, and the configuration forbids deleting it or a part of its image (immutable[].deletable)"
    )]
    TagUndeletable { name: Name, tag: Tag },
    #[error(transparent)]
    Blocked(#[from] BlockedContent),
    #[error(transparent)]
    QuotaExceeded(QuotaRefusal),
    #[error("{0}")]
    Unsupported(&'static str),
    /// A setting that seems mistyped has switched the removal off.
    #[error("{0}")]
    SwitchedOff(String),
    /// Out of memory, slots or time for this request at the moment.
    #[error("{0}: try again")]
    Busy(&'static str),
    #[error(transparent)]
    Body(#[from] BodyError),
    #[error(transparent)]
    Store(#[from] roadstead_storage_driver::StoreError),
    #[error(transparent)]
    Metadata(#[from] Unavailable),
}

/// Content that `access.blocked` refuses.
#[derive(Debug, thiserror::Error)]
#[error("{digest} is blocked in this registry{}: {reason}", self.because_of())]
pub struct BlockedContent {
    pub digest: Digest,
    /// The entry of the list: the digest itself, its index, or one of its layers.
    pub listed: Digest,
    pub reason: String,
}

impl BlockedContent {
    fn because_of(&self) -> String {
        let other = Some(&self.listed).filter(|it| **it != self.digest);
        other.map_or_else(String::new, |it| format!(" because of {it}"))
    }
}

impl From<CollectError> for RegistryError {
    fn from(error: CollectError) -> Self {
        match error {
            CollectError::Store(error) => error.into(),
            refused @ CollectError::Refused { .. } => Unavailable::because(refused).into(),
        }
    }
}

pub fn no_lease() -> RegistryError {
    Unavailable::because("this node has no lease").into()
}

impl RegistryError {
    /// Whether an upload is refused for its size, so that its bytes need not be kept.
    pub fn is_too_large(&self) -> bool {
        matches!(self, Self::BlobTooLarge { .. } | Self::QuotaExceeded(_))
    }

    pub fn manifest_unknown(name: &Name, reference: &impl ToString, why: Missing) -> Self {
        Self::ManifestUnknown {
            name: name.clone(),
            reference: reference.to_string(),
            why,
        }
    }

    pub fn blob_unknown(name: &Name, digest: &Digest, why: Missing) -> Self {
        Self::BlobUnknown {
            name: name.clone(),
            digest: digest.clone(),
            why,
        }
    }
}
