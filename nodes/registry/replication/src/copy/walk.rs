//! The parts of an image that a copy stores, and their order.

use std::collections::HashSet;

use futures::FutureExt as _;
use roadstead_config::RequiredPlatforms;
use roadstead_content::{Cause, PushRules, RegistryError};
use roadstead_images::{ContentId, ContentSizes};
use roadstead_mirror::{ImageTooLarge, RemoteWalk, WalkStep};
use roadstead_oci::{Child, Digest, Manifest, Reference};
use roadstead_quotas::SpaceReservation;
use roadstead_upstream::{PullError, PullIdentity};
use roadstead_util::run_side_by_side;

use super::{CopiedImage, Copier, CopyError, Urgency, may_be_manifest};
use crate::peer::PeerRepository;

/// Manifests whose blobs are copied at a time, and the blobs of each.
const MANIFESTS_AT_ONCE: usize = 2;
const BLOBS_AT_ONCE: usize = 4;

/// An index and the 10,000 manifests below it. A copy holds their bytes.
const WALK: RemoteWalk = RemoteWalk {
    most_manifests: 10_001,
    most_held: 16 << 20,
};

impl From<ImageTooLarge> for CopyError {
    fn from(_: ImageTooLarge) -> Self {
        Self::TooLarge
    }
}

pub(crate) struct ImageWalk<'a> {
    copier: &'a Copier,
    from: &'a PeerRepository,
    urgency: Urgency,
}

impl<'a> ImageWalk<'a> {
    pub(crate) fn new(copier: &'a Copier, from: &'a PeerRepository, urgency: Urgency) -> Self {
        Self {
            copier,
            from,
            urgency,
        }
    }

    /// Stores all that the `root` manifest refers to. `NotFound` means that the peer lacks `root` itself.
    pub(super) async fn parts(&self, root: &Digest) -> Result<CopiedImage, CopyError> {
        let read = |digest: Digest| self.read(digest).boxed();
        let mut images = WALK.manifests(root, read).boxed().await?;
        let found: HashSet<Digest> = images.iter().map(|image| image.digest.clone()).collect();
        let _space = Box::pin(self.reserve(&images)).await?;

        // A platform is pushed as soon as it is whole, so that a later failure does not leave its layers to the collection.
        let is_platform = |image: &CopiedImage| {
            image.digest != *root && !image.manifest.children().into_iter().any(may_be_manifest)
        };
        let (is_platform, found) = (&is_platform, &found);
        let copies = images.iter().map(|image| async move {
            let downloaded = self.blobs(image.manifest.children(), found).await?;
            if is_platform(image) {
                self.push(image).await?;
            }
            Ok::<_, CopyError>(downloaded)
        });
        let downloaded = run_side_by_side(MANIFESTS_AT_ONCE, copies).boxed().await?;
        let downloaded = downloaded.into_iter().fold(0, u64::saturating_add);

        for index in &images {
            if index.digest != *root && !is_platform(index) {
                self.push(index).await?;
            }
        }

        let image = images.pop().ok_or(PullError::NotFound)?;
        Ok(CopiedImage {
            downloaded,
            ..image
        })
    }

    /// Reserves quota for the whole image. Otherwise the first platforms of an index that does not fit would use it up.
    async fn reserve(&self, images: &[CopiedImage]) -> Result<SpaceReservation, RegistryError> {
        let mut sizes = ContentSizes::new();
        for image in images {
            sizes.insert(ContentId::of(&image.digest), image.bytes.len() as u64);
            for child in image.manifest.children() {
                if let Child::Blob(blob) = child {
                    sizes.insert(ContentId::of(&blob.digest), blob.size);
                }
            }
        }

        let quotas = &self.copier.content.quotas;
        quotas.reserve_sizes(&self.from.local, sizes).await
    }

    /// Stores an image without a tag.
    pub(super) async fn whole(&self, digest: &Digest) -> Result<(), CopyError> {
        let image = Box::pin(self.parts(digest)).await?;
        self.push(&image).await
    }

    /// Stores these references of a manifest.
    pub(crate) async fn children(&self, children: Vec<Child<'_>>) -> Result<(), CopyError> {
        let mut found = HashSet::new();
        for child in &children {
            let digest = &child.descriptor().digest;
            if may_be_manifest(*child) {
                match self.whole(digest).await {
                    Ok(()) => {
                        found.insert(digest.clone());
                    }
                    // The peer may have this entry as a blob, which is tried below.
                    Err(CopyError::Peer(PullError::NotFound)) => {}
                    Err(error) => return Err(error),
                }
            }
        }

        self.blobs(children, &found).await.map(drop)
    }

    /// Reads a manifest, and names the manifests that it lists. `None` if the peer has no manifest with this digest.
    async fn read(
        &self,
        digest: Digest,
    ) -> Result<Option<WalkStep<CopiedImage, Digest>>, CopyError> {
        let image = match self.manifest(&digest).await {
            Err(CopyError::Peer(PullError::NotFound)) => return Ok(None),
            image => image?,
        };

        let mut children = image.manifest.children();
        children.retain(|child| may_be_manifest(*child));
        let listed = children
            .iter()
            .map(|child| child.descriptor().digest.clone())
            .collect();
        Ok(Some(WalkStep {
            held: image.bytes.len(),
            found: image,
            children: listed,
        }))
    }

    /// The manifest from the repository, or else from the peer.
    async fn manifest(&self, digest: &Digest) -> Result<CopiedImage, CopyError> {
        let content = &self.copier.content;
        let from = self.from;
        let reference = Reference::Digest(digest.clone());

        let stored = content.manifests.find(&from.local, &reference).await;
        let stored = stored.map(|stored| stored.content.bytes);
        let (bytes, was_here) = match stored {
            Ok(bytes) => (bytes, true),
            Err(RegistryError::ManifestUnknown { .. }) => {
                let limit = content.backend.config.limits.manifest_size;
                let registry = &from.peer.registry;
                let identity = PullIdentity::Configured;
                let fetching = registry.manifest(identity, &from.remote, &reference, limit);
                let fetched = self.urgency.ask(&from.peer, Box::pin(fetching)).await?;
                (fetched.bytes, false)
            }
            Err(error) => return Err(error.into()),
        };

        let blocked = &content.backend.rules().blocked;
        blocked.check_manifest(&from.local, digest, &bytes)?;
        Ok(CopiedImage {
            digest: digest.clone(),
            manifest: Manifest::parse(&bytes, None).map_err(RegistryError::from)?,
            bytes,
            was_here,
            downloaded: 0,
        })
    }

    /// Stores as blobs all references that were not `found` as manifests. Returns the bytes that the repository lacked.
    async fn blobs(
        &self,
        mut children: Vec<Child<'_>>,
        found: &HashSet<Digest>,
    ) -> Result<u64, CopyError> {
        children.retain(|child| match child {
            Child::Manifest(listed) => !found.contains(&listed.digest),
            _ => true,
        });
        children.sort_unstable_by_key(|child| &child.descriptor().digest);
        children.dedup_by(|one, other| one.is_same_as(other));

        let copies = children.into_iter().map(|child| self.blob(child));
        let downloaded = run_side_by_side(BLOBS_AT_ONCE, copies).boxed().await?;
        Ok(downloaded.into_iter().fold(0, u64::saturating_add))
    }

    /// Stores a reference as a blob. An entry of an index may be one, too, as in the caches of `BuildKit`.
    async fn blob(&self, child: Child<'_>) -> Result<u64, CopyError> {
        let blob = child.descriptor();
        let config = &self.copier.content.backend.config;
        let copying = self
            .copier
            .blob(self.from, &blob.digest, blob.size, self.urgency);

        let has_url = blob.urls.iter().flatten().next().is_some();
        match (child, Box::pin(copying).await) {
            // The peer need not have a foreign layer: clients download it from its URLs.
            (Child::Foreign(_), Err(CopyError::Incomplete(_))) if has_url => Ok(0),
            (Child::Foreign(_), Err(CopyError::Peer(error))) if has_url && error.is_answer() => {
                Ok(0)
            }
            (Child::Manifest(_), Err(CopyError::Incomplete(digest))) => {
                match config.validation.indexes {
                    RequiredPlatforms::All => Err(CopyError::Sparse(digest)),
                    // The push of the index decides whether this platform is required.
                    RequiredPlatforms::None | RequiredPlatforms::List(_) => Ok(0),
                }
            }
            (_, copied) => copied,
        }
    }

    async fn push(&self, image: &CopiedImage) -> Result<(), CopyError> {
        if !image.was_here {
            let origin = &self.copier.origin(Cause::Replica, &self.from.peer.name);
            let manifests = &self.copier.content.manifests;
            let bytes = image.bytes.clone();
            let untagged = (&self.from.local, &image.digest, None);
            manifests
                .push_digest(untagged, bytes, origin, PushRules::default(), None)
                .await?;
        }
        Ok(())
    }
}
