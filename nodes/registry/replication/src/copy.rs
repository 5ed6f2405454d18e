//! Copies one image from a peer by the push path: its blobs, then the manifests of an index, then its own manifest.

mod blobs;
mod repair;
mod walk;

use std::sync::Arc;

use bytes::Bytes;
use roadstead_content::{Cause, Content, Origin, RegistryError};
use roadstead_journal::Recording;
use roadstead_mirror::Downloads;
use roadstead_oci::{Child, Digest, Manifest};
use roadstead_upstream::PullError;

use crate::peer::{PeerRepository, USER_AGENT};
pub(crate) use blobs::Urgency;
pub use repair::{PeerRepairs, offer_repairs};
pub(crate) use walk::ImageWalk;

/// Why an image is not here.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    #[error(transparent)]
    Peer(PullError),
    #[error(
        "the peer redirects to a host that fails or is blocked ({0}); allow this site to reach it, or switch off the peer's redirects"
    )]
    Redirected(String),
    #[error("the peer lacks {0}, a part of the image; push the image there again")]
    Incomplete(Digest),
    #[error(
        "the peer lacks {0}, an entry of the index; push it there, or allow incomplete indexes here by validation.manifests.indexes.platforms"
    )]
    Sparse(Digest),
    #[error("could not store blob {0}; {why}", why = .1.as_deref().unwrap_or("the log of this registry has the reason"))]
    NotStored(Digest, Option<String>),
    #[error("the image has more than 10,000 manifests, or more than 16 MiB of them")]
    TooLarge,
    #[error(transparent)]
    Registry(#[from] RegistryError),
}

impl From<PullError> for CopyError {
    fn from(error: PullError) -> Self {
        match error {
            PullError::OtherHost(why) => Self::Redirected(why),
            error => Self::Peer(error),
        }
    }
}

/// The index of a `BuildKit` cache lists layers and a configuration. The CNCF registry answers 500 if it is asked for
/// one of them as a manifest.
pub(crate) fn may_be_manifest(child: Child<'_>) -> bool {
    let media_type = &child.descriptor().media_type;
    let blob_kinds = [".layer.", ".rootfs.", "config."];
    matches!(child, Child::Manifest(_)) && !blob_kinds.iter().any(|kind| media_type.contains(kind))
}

/// The manifest of an image whose parts are here.
#[derive(Debug, Clone)]
pub struct CopiedImage {
    pub digest: Digest,
    pub bytes: Bytes,
    pub manifest: Manifest,
    /// Whether the repository had the manifest before.
    pub was_here: bool,
    /// The bytes of the blobs that the repository lacked.
    pub downloaded: u64,
}

impl CopiedImage {
    /// The digests that the manifest refers to, and its own digest.
    pub(crate) fn digests(&self) -> impl Iterator<Item = &Digest> {
        let children = self.manifest.children().into_iter();
        let children = children.map(|child| &child.descriptor().digest);
        children.chain([&self.digest])
    }
}

/// Copies images. One serves the whole process, so that copies and clients share downloads. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Copier {
    pub(crate) content: Arc<Content>,
    downloads: Arc<Downloads>,
    /// Whether copies send no events, as during a repair.
    is_quiet: bool,
}

impl Copier {
    pub fn new(content: &Arc<Content>) -> Self {
        Self {
            content: Arc::clone(content),
            downloads: Downloads::new(content, "replicated"),
            is_quiet: false,
        }
    }

    /// The `User-Agent` and the actor tell the events of replication from those of clients.
    pub(crate) fn origin(&self, cause: Cause, peer: &str) -> Origin {
        let mut origin = Origin::of(cause).quiet_if(self.is_quiet);
        origin.actor.request.user_agent = USER_AGENT.into();
        origin.actor.peer = Some(peer.to_owned());
        origin.reporting.is_local = true;

        if cause == Cause::Replica {
            // Until replication has read its link back, a client's change of that link counts as a conflict.
            origin.reporting.recording = Recording::Background;
        } else {
            origin.ends_removals = true;
        }
        origin
    }

    /// Ends the downloads. Large ones keep their bytes for the next process.
    pub fn stop(&self) {
        self.downloads.stop();
    }

    /// Stores all that a manifest refers to, within `bandwidth`. The caller pushes the manifest, with its tag: that push
    /// checks the references again, so no tag is written if a garbage collection has taken a part in between.
    pub async fn parts(
        &self,
        from: &PeerRepository,
        digest: &Digest,
    ) -> Result<CopiedImage, CopyError> {
        let walk = ImageWalk::new(self, from, Urgency::Background);
        Box::pin(walk.parts(digest)).await
    }
}
