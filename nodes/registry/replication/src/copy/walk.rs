//! The walk through one image, from its manifest to its blobs.

use std::collections::HashSet;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::future::try_join_all;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, TryStreamExt as _};
use roadstead_config::RequiredPlatforms;
use roadstead_content::{Cause, ContentId, ContentSizes, RegistryError, SpaceReservation};
use roadstead_oci::{Child, Digest, Manifest, Reference};
use roadstead_upstream::{PullError, PullIdentity};
use roadstead_util::walk_children_first;

use super::{CopiedImage, Copier, CopyError, Urgency, may_be_manifest};
use crate::peer::PeerRepository;

/// Blobs of one manifest, and manifests whose blobs are copied at a time.
const BLOBS_AT_ONCE: usize = 4;
const MANIFESTS_AT_ONCE: usize = 2;

/// Bounds on the work and the memory that the manifests below a peer's index can cause.
const MOST_MANIFESTS: usize = 10_000;
const MOST_BYTES: usize = 16 << 20;

pub(crate) struct ImageWalk<'a> {
    copier: &'a Copier,
    from: &'a PeerRepository,
    urgency: Urgency,
    manifests: AtomicUsize,
    bytes: AtomicUsize,
}

impl<'a> ImageWalk<'a> {
    pub(crate) fn new(copier: &'a Copier, from: &'a PeerRepository, urgency: Urgency) -> Self {
        Self {
            copier,
            from,
            urgency,
            manifests: AtomicUsize::new(0),
            bytes: AtomicUsize::new(0),
        }
    }

    /// Stores all that the manifest refers to. `NotFound` is about this manifest.
    pub(super) async fn parts(&self, root: &Digest) -> Result<CopiedImage, CopyError> {
        let read = |digest: Digest| self.read(root, digest).boxed();
        let images = walk_children_first(root, read).await?;
        let mut images: Vec<CopiedImage> = images.into_iter().flatten().collect();
        let found: HashSet<Digest> = images.iter().map(|it| it.digest.clone()).collect();
        let _space = Box::pin(self.reserve(&images)).await?;
        let mut downloaded = 0_u64;
        for together in images.chunks(MANIFESTS_AT_ONCE) {
            let copies = together
                .iter()
                .map(|it| self.blobs(it.manifest.children(), &found).boxed());
            let copies: Vec<_> = copies.collect();
            downloaded = try_join_all(copies)
                .await?
                .into_iter()
                .fold(downloaded, u64::saturating_add);
            for image in together {
                if image.digest != *root {
                    self.push(image).await?;
                }
            }
        }
        let image = images.pop().ok_or(PullError::NotFound)?;
        Ok(CopiedImage {
            downloaded,
            ..image
        })
    }

    /// Without it, the first platforms of an index that does not fit would use up the quota.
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
        self.push(&Box::pin(self.parts(digest)).await?).await
    }

    /// Stores these references of a manifest.
    pub(crate) async fn children(&self, children: Vec<Child<'_>>) -> Result<(), CopyError> {
        let mut found = HashSet::new();
        for child in &children {
            let digest = &child.descriptor().digest;
            if may_be_manifest(*child) {
                match self.whole(digest).await {
                    Ok(()) => found.extend([digest.clone()]),
                    Err(CopyError::Peer(PullError::NotFound)) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        self.blobs(children, &found).await.map(drop)
    }

    /// A manifest and those in it. `None` for an entry of an index that is no manifest at the peer.
    async fn read(
        &self,
        root: &Digest,
        digest: Digest,
    ) -> Result<(Option<CopiedImage>, Vec<Digest>), CopyError> {
        if self.manifests.fetch_add(1, Ordering::Relaxed) > MOST_MANIFESTS
            || (digest != *root && self.bytes.load(Ordering::Relaxed) > MOST_BYTES)
        {
            return Err(CopyError::TooLarge);
        }
        let image = match self.manifest(&digest).await {
            Err(CopyError::Peer(PullError::NotFound)) => return Ok((None, Vec::new())),
            image => image?,
        };
        self.bytes.fetch_add(image.bytes.len(), Ordering::Relaxed);
        let mut children = image.manifest.children();
        children.retain(|it| may_be_manifest(*it));
        let listed = children
            .iter()
            .map(|it| it.descriptor().digest.clone())
            .collect();
        Ok((Some(image), listed))
    }

    /// The manifest from the repository, or else from the peer.
    async fn manifest(&self, digest: &Digest) -> Result<CopiedImage, CopyError> {
        let (content, from) = (&self.copier.content, self.from);
        let reference = Reference::Digest(digest.clone());
        let stored = content.manifests.find(&from.local, &reference).await;
        let stored = stored.map(|stored| stored.content.bytes);
        let (bytes, was_here) = match stored {
            Ok(bytes) => (bytes, true),
            Err(RegistryError::ManifestUnknown { .. }) => {
                let limit = content.backend.config.limits.manifest_size;
                let (registry, identity) = (&from.peer.registry, PullIdentity::Configured);
                let fetching = registry.manifest(identity, &from.remote, &reference, limit);
                let fetched = self.urgency.ask(&from.peer, Box::pin(fetching)).await?;
                (fetched.bytes, false)
            }
            Err(error) => return Err(error.into()),
        };
        let blocked = &content.backend.blocked;
        blocked.check_manifest(&from.local, digest, &bytes)?;
        Ok(CopiedImage {
            digest: digest.clone(),
            manifest: Manifest::parse(&bytes, None).map_err(RegistryError::from)?,
            bytes,
            was_here,
            downloaded: 0,
        })
    }

    /// Stores the references that are not among the `found` manifests. Returns the bytes that the repository lacked.
    async fn blobs(
        &self,
        mut children: Vec<Child<'_>>,
        found: &HashSet<Digest>,
    ) -> Result<u64, CopyError> {
        children
            .retain(|it| !matches!(it, Child::Manifest(listed) if found.contains(&listed.digest)));
        children.sort_unstable_by_key(|child| &child.descriptor().digest);
        children.dedup_by(|one, other| one.is_same_as(other));
        let (mut running, mut downloaded) = (FuturesUnordered::new(), 0_u64);
        loop {
            while running.len() < BLOBS_AT_ONCE
                && let Some(child) = children.pop()
            {
                running.push(self.blob(child).boxed());
            }
            match running.try_next().await? {
                Some(bytes) => downloaded = downloaded.saturating_add(bytes),
                None => return Ok(downloaded),
            }
        }
    }

    /// An entry of an index may be a blob, too, as in the caches of `BuildKit`.
    async fn blob(&self, child: Child<'_>) -> Result<u64, CopyError> {
        let (blob, config) = (child.descriptor(), &self.copier.content.backend.config);
        let copying = self
            .copier
            .blob(self.from, &blob.digest, blob.size, self.urgency);
        let has_url = blob.urls.iter().flatten().next().is_some();
        match (child, Box::pin(copying).await) {
            // Clients get it from its URLs.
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
            let (manifests, bytes) = (&self.copier.content.manifests, image.bytes.clone());
            let untagged = (&self.from.local, &image.digest, None);
            manifests.push_digest(untagged, bytes, origin, None).await?;
        }
        Ok(())
    }
}
