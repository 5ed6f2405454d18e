//! Failures of pulls through a mirror, and of the commands of operators.

use roadstead_content::RegistryError;
use roadstead_repository::CollectError;
use roadstead_storage_driver::StoreError;
use roadstead_upstream::PullError;

/// Why a mirror could not serve a request.
#[derive(Debug, thiserror::Error)]
pub enum MirrorError {
    /// The cache lacks the content, and the upstream registry fails.
    #[error(transparent)]
    Upstream(#[from] PullError),
    #[error(transparent)]
    Registry(#[from] RegistryError),
}

#[derive(Debug, thiserror::Error)]
pub enum OperatorError {
    #[error("no mirror has this repository; `roadstead mirror status` lists the mirrors")]
    NotMirrored,
    #[error("the setting `repositories` of this mirror excludes the repository")]
    NotAllowed,
    #[error("it is not cached")]
    NotCached,
    #[error(
        "it is not in the cache, and images of this repository that no mirror is known to have fetched stay as they are; `roadstead mirror adopt` hands them over"
    )]
    Unmanaged,
    #[error("the storage does not have it")]
    NoImage,
    #[error(
        "it is pinned; use `roadstead mirror unpin`, or change the setting `pinned` of the mirror"
    )]
    Pinned,
    #[error("a digest always names the same image; name a tag")]
    DigestRefreshed,
    #[error("there is no image for {wanted}; the index has {present}")]
    NoPlatform { wanted: String, present: String },
    #[error(
        "it could not be stored: the mirror is full (`maxsize`), or the log of the registry has the reason"
    )]
    NotStored,
    #[error("the mirror has no room for it without evicting other images (`maxsize`)")]
    NoSpareRoom,
    #[error("its attestation would take one of the last pulls that the upstream allows")]
    FewPullsLeft,
    #[error("the search for its signatures and other attachments has just failed")]
    SearchPaused,
    #[error("with its attachments, it has more than {manifests} manifests or {blobs} blobs")]
    TooManyParts { manifests: usize, blobs: usize },
    #[error("the image is cached, but not all of its signatures and other attachments: {0}")]
    Attachments(Box<Self>),
    #[error(transparent)]
    Pull(#[from] PullError),
    #[error(transparent)]
    Mirror(#[from] MirrorError),
    #[error(transparent)]
    Registry(#[from] RegistryError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Collect(#[from] CollectError),
}

impl OperatorError {
    pub(crate) fn is_rate_limit(&self) -> bool {
        matches!(
            self,
            Self::Pull(PullError::RateLimited { .. })
                | Self::Mirror(MirrorError::Upstream(PullError::RateLimited { .. }))
        )
    }
}
