//! The parts of an image that a mirror stores: for `prefetch`, for `pin`, and after a client's pull.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use futures::FutureExt as _;
use parking_lot::Mutex;
use roadstead_commands::WantedPlatform;
use roadstead_content::{RegistryError, StoredManifest};
use roadstead_oci::{Child, Digest, Manifest, Reference};
use roadstead_util::{ITEMS_AT_ONCE, run_side_by_side};

use super::answers::{LastAnswer, Question};
use super::attachments::AttachmentSearch;
use super::{BlobSource as _, MirroredRepository};
use crate::error::{MirrorError, OperatorError};
use crate::platform::{chosen_images, images_of};
use crate::remote_walk::{ImageTooLarge, RemoteWalk, WalkStep};

/// Blobs that are downloaded at a time beside a client, as by docker.
const AT_ONCE: usize = 3;

/// Bounds the requests and the memory that one image can cause.
const MAX_MANIFESTS: usize = 1000;
const MAX_BLOBS: usize = 100_000;

/// The same without an operator's command. Some referrers are whole images in another format.
const MAX_UNASKED_MANIFESTS: usize = 50;
const MAX_UNASKED_ATTACHMENT_BYTES: u64 = 100_000_000;

/// The last pulls of an upstream's limit are left to clients: a fifth of what Docker Hub allows without a login.
const FEW_PULLS: u64 = 20;

/// For this time, pulls cause no further request for an attestation that the upstream lacks.
const LOST_FOR: Duration = Duration::from_hours(1);

/// With their sizes.
pub(crate) type Blobs = BTreeMap<Digest, u64>;

/// The images of an index that the walk takes.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Platforms<'a> {
    /// An operator has asked for these, so the walk may use up pulls at the upstream.
    Wanted(&'a [WantedPlatform]),
    /// Those whose manifests the mirror has.
    Cached,
    One(&'a Digest),
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct ImageWalk<'a> {
    pub(crate) repository: &'a MirroredRepository,
    pub(crate) root: &'a Digest,
    pub(crate) platforms: Platforms<'a>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Part {
    /// An index, or a platform.
    Image(Digest),
    /// It belongs to the [whole image](roadstead_content::WholeImages).
    Attestation(Digest),
    /// An attachment of an attestation, without which Docker's pull fails.
    AttestationSignature(Digest),
    Attachment(Digest),
}

impl From<ImageTooLarge> for OperatorError {
    fn from(ImageTooLarge(walk): ImageTooLarge) -> Self {
        Self::TooManyParts {
            manifests: walk.most_manifests,
            blobs: walk.most_held,
        }
    }
}

impl ImageWalk<'_> {
    /// Stores the manifests of the image and of its attestations, and returns their blobs.
    pub(crate) async fn store_manifests(self) -> Result<Blobs, OperatorError> {
        self.walk(None).await
    }

    /// Stores signatures and other referrers, and the answers that there are none.
    pub(crate) async fn store_attachments(self) -> Result<(), OperatorError> {
        if !self.is_prefetch() {
            self.repository.learn_pull_limit(self.root).await?;
        }

        let search = if self.is_unasked() {
            Box::pin(AttachmentSearch::in_background(self.repository)).await
        } else {
            AttachmentSearch::for_operator(self.repository)
        };
        let blobs = self.walk(Some(&search)).await?;
        if self.is_unasked() {
            let blobs = smallest_within(blobs, MAX_UNASKED_ATTACHMENT_BYTES);
            return self.store_lacking(blobs, &HashSet::new()).await.map(drop);
        }
        self.store_blobs(&blobs, |_size| {}).await
    }

    /// Stores blobs that no client has asked for, unless that would evict an image. Clients are downloading those in `under_way`.
    /// Returns whether any other was lacking.
    pub(super) async fn store_lacking(
        self,
        blobs: Blobs,
        under_way: &HashSet<Digest>,
    ) -> Result<bool, OperatorError> {
        let repository = self.repository;

        let mut lacking = Blobs::new();
        let mut bytes = 0_u64;
        for (digest, size) in blobs {
            if repository.blobs().cached_blob(&digest).await.is_some() {
                continue;
            }
            bytes = bytes.saturating_add(size);
            if !under_way.contains(&digest) {
                lacking.insert(digest, size);
            }
        }
        if lacking.is_empty() {
            return Ok(false);
        }

        let evictor = &repository.mirror.shared.evictor;
        let room = evictor.reserve_spare_room(&repository.name, bytes);
        let _room = room.ok_or(OperatorError::NoSpareRoom)?;
        self.store_blobs(&lacking, |_size| {}).await?;
        Ok(true)
    }

    /// A blob that fails does not stop the others. `stored` gets the size of each.
    pub(crate) async fn store_blobs(
        self,
        blobs: &Blobs,
        stored: impl FnMut(u64) + Send,
    ) -> Result<(), OperatorError> {
        let stored = &Mutex::new(stored);
        let downloads = blobs.iter().map(|(digest, size)| async move {
            match self.store_blob(digest, *size).await {
                Ok(()) => stored.lock()(*size),
                // The others would wait for the same timeout.
                Err(OperatorError::Pull(error)) if !error.is_answer() => return Err(error),
                Err(refusal) => return Ok(Some(refusal)),
            }
            Ok(None)
        });

        let at_once = if self.is_unasked() {
            AT_ONCE
        } else {
            ITEMS_AT_ONCE
        };
        let refusals = run_side_by_side(at_once, downloads).boxed().await?;
        refusals.into_iter().flatten().next().map_or(Ok(()), Err)
    }

    fn is_prefetch(self) -> bool {
        matches!(self.platforms, Platforms::Wanted(_))
    }

    fn is_unasked(self) -> bool {
        matches!(self.platforms, Platforms::One(_))
    }

    /// Docker cannot pull the image without its attestation, so that is worth a pull, except for the last ones.
    fn may_download_attestation(self) -> bool {
        let allowance = self.repository.mirror.upstream.allowance();
        !self.is_unasked() || allowance.is_none_or(|pulls| pulls > FEW_PULLS)
    }

    fn bounds(self) -> RemoteWalk {
        let most_manifests = if self.is_unasked() {
            MAX_UNASKED_MANIFESTS
        } else {
            MAX_MANIFESTS
        };
        RemoteWalk {
            most_manifests,
            most_held: MAX_BLOBS,
        }
    }

    /// Returns the blobs of the attachments that `search` finds, or else those of the image.
    async fn walk(self, search: Option<&AttachmentSearch<'_>>) -> Result<Blobs, OperatorError> {
        let root = Part::Image(self.root.clone());
        let read = move |part: Part| async move { self.read(&part, search).await }.boxed();
        let found = self.bounds().manifests(&root, read).boxed().await?;
        Ok(found.into_iter().flatten().collect())
    }

    async fn read(
        self,
        part: &Part,
        search: Option<&AttachmentSearch<'_>>,
    ) -> Result<Option<WalkStep<Blobs, Part>>, OperatorError> {
        let for_attachments = search.is_some();
        let Some(stored) = Box::pin(self.manifest(part, for_attachments)).await? else {
            return Ok(None);
        };
        let is_attachment = matches!(part, Part::Attachment(_) | Part::AttestationSignature(_));

        let mut blobs = Blobs::new();
        let mut children = Vec::new();
        let manifest = Manifest::parse(&stored.content, None).map_err(RegistryError::from)?;
        for child in manifest.children() {
            match child {
                Child::Blob(blob) if is_attachment == for_attachments => {
                    blobs.extend([(blob.digest.clone(), blob.size)]);
                }
                Child::Manifest(listed) if is_attachment => {
                    children.push(Part::Attachment(listed.digest.clone()));
                }
                Child::Blob(_) | Child::Manifest(_) | Child::Foreign(_) => {}
            }
        }
        if !is_attachment {
            children = self.parts_of_index(&manifest, &stored.content).await?;
        }

        if let Some(search) = search {
            let finding = search.find(&stored.digest);
            children.extend(Box::pin(finding).await?.into_iter().map(Part::Attachment));

            if let Part::Attestation(attestation) = part {
                let signatures = Box::pin(self.signatures_of(attestation)).await;
                children.retain(|child| !matches!(child, Part::Attachment(digest) if signatures.contains(digest)));
                children.extend(signatures.into_iter().map(Part::AttestationSignature));
            }
        }
        Ok(Some(WalkStep {
            held: blobs.len(),
            found: blobs,
            children,
        }))
    }

    /// The referrers of an attestation that Docker pulls.
    async fn signatures_of(self, attestation: &Digest) -> Vec<Digest> {
        let question = Question::Referrers(attestation.clone());
        let listed = match self.repository.last_answer(&question).await {
            LastAnswer::Known(answer) => answer.listed.into(),
            // The search downloads no tag, and a registry without the API has the list in one.
            _ if self.may_download_attestation() => {
                let listing = Box::pin(self.repository.listed_referrers(attestation));
                listing.await.unwrap_or_default()
            }
            _ => return Vec::new(),
        };

        listed
            .iter()
            .filter(|referrer| referrer.is_attestation_signature())
            .map(|signature| signature.digest.clone())
            .collect()
    }

    /// The chosen platforms with their attestations.
    async fn parts_of_index(
        self,
        index: &Manifest,
        bytes: &[u8],
    ) -> Result<Vec<Part>, OperatorError> {
        let images = images_of(bytes);
        let mut chosen = Vec::new();
        match self.platforms {
            Platforms::Wanted(wanted) => chosen = chosen_images(&images, wanted)?,
            Platforms::One(digest) => chosen.push(digest.clone()),
            Platforms::Cached => {
                for image in images.iter().take(MAX_MANIFESTS) {
                    if self.cached(&image.digest).await.is_some() {
                        chosen.push(image.digest.clone());
                    }
                }
            }
        }

        let mut parts = Vec::new();
        for image in images {
            if chosen.contains(&image.digest) {
                parts.push(Part::Image(image.digest));
            }
        }
        for attestation in index.attestations() {
            if chosen.contains(&attestation.image) {
                parts.push(Part::Attestation(attestation.manifest));
            }
        }
        Ok(parts)
    }

    /// `None` if the walk leaves it out.
    async fn manifest(
        self,
        part: &Part,
        for_attachments: bool,
    ) -> Result<Option<StoredManifest>, OperatorError> {
        let repository = self.repository;
        let (digest, may_download) = match part {
            Part::Image(digest) => (digest, self.is_prefetch()),
            Part::Attestation(digest) if for_attachments => (digest, false),
            Part::Attestation(digest) => (digest, self.must_fetch_attestation(digest).await?),
            Part::AttestationSignature(digest) => (digest, self.may_download_attestation()),
            // Any upstream may count it as a pull.
            Part::Attachment(digest) => (digest, !self.is_unasked()),
        };

        if may_download {
            match Box::pin(repository.manifest_by_digest(digest)).await {
                // A list of referrers can outlast its entries, and an index may have been copied without its attestations.
                Err(MirrorError::Registry(RegistryError::ManifestUnknown { .. }))
                    if !matches!(part, Part::Image(_)) =>
                {
                    let key = (repository.name.clone(), digest.clone());
                    repository.mirror.lost_manifests.insert(key, (), LOST_FOR);
                    return Ok(None);
                }
                fetched => drop(fetched?),
            }
        }
        let Some(stored) = self.cached(digest).await else {
            return if may_download {
                Err(OperatorError::NotStored)
            } else {
                Ok(None)
            };
        };

        let blocked = &repository.content().backend.rules().blocked;
        blocked.check_manifest(&repository.name, digest, &stored.content)?;
        if self.is_prefetch() {
            repository.record_pull(digest);
        }
        Ok(Some(stored))
    }

    async fn must_fetch_attestation(self, digest: &Digest) -> Result<bool, OperatorError> {
        let repository = self.repository;
        let key = (repository.name.clone(), digest.clone());
        let is_lost = self.is_unasked() && repository.mirror.lost_manifests.get(&key).is_some();
        if is_lost || self.cached(digest).await.is_some() {
            return Ok(false);
        }

        if self.is_unasked() {
            Box::pin(repository.learn_pull_limit(self.root)).await?;
        }
        if !self.may_download_attestation() {
            return Err(OperatorError::FewPullsLeft);
        }
        Ok(true)
    }

    async fn cached(self, digest: &Digest) -> Option<StoredManifest> {
        Box::pin(
            self.repository
                .cached_manifest(&Reference::Digest(digest.clone())),
        )
        .await
    }

    async fn store_blob(self, digest: &Digest, size: u64) -> Result<(), OperatorError> {
        let repository = self.repository;
        let blobs = repository.blobs();
        if self.is_prefetch() {
            repository.record_pull(digest);
        }
        if blobs.cached_blob(digest).await.is_some() {
            return Ok(());
        }

        // An operator may have evicted the image meanwhile.
        if self.cached(self.root).await.is_none() {
            return Err(OperatorError::NotCached);
        }
        if !self.is_prefetch()
            && let Some(error) = repository.mirror.failed.recent(&repository.name, digest)
        {
            return Err(error.into());
        }

        if repository.has_room(size) {
            Box::pin(blobs.store_blob(digest)).await?;
        }
        blobs
            .cached_blob(digest)
            .await
            .map(drop)
            .ok_or(OperatorError::NotStored)
    }
}

fn smallest_within(blobs: Blobs, bytes: u64) -> Blobs {
    let mut blobs = Vec::from_iter(blobs);
    blobs.sort_by_key(|(_, size)| *size);

    let mut sum = 0_u64;
    blobs.retain(|(_, size)| {
        sum = sum.saturating_add(*size);
        sum <= bytes
    });
    blobs.into_iter().collect()
}
