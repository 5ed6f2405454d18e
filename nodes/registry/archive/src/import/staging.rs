//! Checks the images of an import, and stages the bytes that the registry lacks.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use roadstead_commands::ImageStatus;
use roadstead_content::RegistryError;
use roadstead_oci::{Digest, Name, Tag};
use roadstead_storage_driver::{BlobCopier, Driver, Optional as _, StagedUpload, layout};
use roadstead_util::{ITEMS_AT_ONCE, REQUESTS_AT_ONCE, run_side_by_side};

use super::batch::OpenBatch;
use super::{ImportOptions, Receiver, importer, send};
use crate::error::{ArchiveError, found, refusal, refuse};
use crate::image::{Image, ManifestSource as _, Part, PartKind, Repository, Root};
use crate::layout::{Extent, LayoutSource};
use crate::report::Tracker;

pub(super) struct Staging<'a, 'o, R, P> {
    source: &'a LayoutSource<'a>,
    options: &'a ImportOptions,
    receiver: Option<R>,
    at_peer: P,
    tracker: RefCell<Tracker<'o>>,
    copier: BlobCopier,
    batch: OpenBatch,
    /// Blobs whose files in the layout have matched their digests. The storage has them, or gets them with a batch.
    checked: HashSet<Digest>,
    /// Images that are sent with all their bytes: the registry has lost or is collecting a part that it seemed to have.
    repeated: HashSet<String>,
    to_repeat: Vec<Image>,
}

struct CheckedImage {
    image: Image,
    /// What the registry is expected to do.
    status: ImageStatus,
    lacking: Vec<LackingBlob>,
}

/// A blob that the repository lacks, and the layout has.
struct LackingBlob {
    digest: Digest,
    size: u64,
    work: BlobWork,
}

/// What the command does with a blob's file in the layout.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BlobWork {
    /// The storage has the blob, but not for this repository.
    Check,
    Stage,
    /// Also if an earlier batch had it.
    StageAgain,
}

enum BlobState {
    InRepository,
    Lacking(LackingBlob),
    /// A foreign layer, which clients download from elsewhere.
    Absent,
}

impl<'a, 'o, R, P> Staging<'a, 'o, R, P>
where
    R: Receiver,
    P: AsyncFn(&Name, &Tag) -> Result<Option<Digest>, RegistryError>,
{
    pub(super) fn new(
        source: &'a LayoutSource<'a>,
        options: &'a ImportOptions,
        receiver: Option<R>,
        at_peer: P,
        tracker: Tracker<'o>,
    ) -> Self {
        Self {
            source,
            options,
            receiver,
            at_peer,
            tracker: RefCell::new(tracker),
            copier: BlobCopier::default(),
            batch: OpenBatch::default(),
            checked: HashSet::new(),
            repeated: HashSet::new(),
            to_repeat: Vec::new(),
        }
    }

    /// Adds these images to the batch, and delivers it whenever it is full.
    pub(super) async fn add(&mut self, roots: &[(&Repository, Root)]) -> Result<(), ArchiveError> {
        let source = self.source;
        let reads = roots
            .iter()
            .map(async |(repository, root)| refusal(repository.read(source, root).await));
        let read = run_side_by_side(ITEMS_AT_ONCE, reads).await?;

        let mut images = Vec::new();
        for ((repository, root), image) in roots.iter().zip(read) {
            match image {
                Ok(image) => images.push(image),
                Err(why) => self.tracker.get_mut().fail(&repository.name, root, why),
            }
        }

        Box::pin(self.add_images(images)).await?;
        Box::pin(self.repeat()).await
    }

    /// Delivers the batch, and then the images that have to be repeated.
    pub(super) async fn deliver_all(&mut self) -> Result<(), ArchiveError> {
        while !self.batch.images.is_empty() {
            Box::pin(self.deliver()).await?;
            Box::pin(self.repeat()).await?;
        }
        Ok(())
    }

    async fn repeat(&mut self) -> Result<(), ArchiveError> {
        while !self.to_repeat.is_empty() {
            let images = std::mem::take(&mut self.to_repeat);
            Box::pin(self.add_images(images)).await?;
        }
        Ok(())
    }

    async fn add_images(&mut self, images: Vec<Image>) -> Result<(), ArchiveError> {
        let checks = images.into_iter().map(|image| self.check(image));
        let checked = run_side_by_side(ITEMS_AT_ONCE, checks).await?;

        let mut waiting = checked.into_iter().peekable();
        while waiting.peek().is_some() {
            let together = self.fill_batch(&mut waiting);
            let damaged = Box::pin(self.copy_blobs(&together)).await?;
            for checked in together {
                Box::pin(self.add_to_batch(checked, &damaged)).await?;
            }
            if self.batch.is_full() {
                Box::pin(self.deliver()).await?;
            }
        }
        Ok(())
    }

    /// Takes waiting images until the batch is full.
    fn fill_batch(&self, waiting: &mut impl Iterator<Item = CheckedImage>) -> Vec<CheckedImage> {
        let mut together = Vec::new();
        let mut bytes = 0_u64;
        let mut parts = 0;
        for checked in waiting {
            let sizes = checked.lacking.iter().map(|blob| blob.size);
            bytes = sizes.fold(bytes, u64::saturating_add);
            parts += checked.image.parts.len();

            together.push(checked);
            if self.batch.is_full_with(bytes, parts) {
                break;
            }
        }
        together
    }

    async fn check(&self, mut image: Image) -> Result<CheckedImage, ArchiveError> {
        let checking = async {
            let content = self.source.content;
            let status = Box::pin(importer::check(content, &image, self.options.overwrite)).await?;
            Box::pin(self.refuse_replacement(&image)).await?;
            Ok((status, Box::pin(self.lacking_blobs(&mut image)).await?))
        };

        let (status, lacking) = match refusal(checking.await)? {
            Ok((ImageStatus::Unchanged, lacking)) if !lacking.is_empty() => {
                (ImageStatus::Imported, lacking)
            }
            Ok(checked) => checked,
            Err(why) => (ImageStatus::Failed(why), Vec::new()),
        };
        Ok(CheckedImage {
            image,
            status,
            lacking,
        })
    }

    /// Clients already pull such a tag here, by read-through.
    async fn refuse_replacement(&self, image: &Image) -> Result<(), ArchiveError> {
        let name = &image.repository;
        for root in image.roots() {
            let Some(tag) = &root.tag else { continue };
            let current = (self.at_peer)(name, tag).await?;
            if let Some(current) = current.filter(|it| *it != root.digest) {
                return refuse(format!(
                    "tag {tag} of {name} is immutable, and has another image at a peer ({current}); import under another name with --to or --prefix"
                ));
            }
        }
        Ok(())
    }

    /// Fails before any blob is copied if the layout lacks one, too. Drops absent foreign layers from the image.
    async fn lacking_blobs(&self, image: &mut Image) -> Result<Vec<LackingBlob>, ArchiveError> {
        let name = &image.repository;
        let is_repeated = self.repeated.contains(&image.root.name_in(name));
        let lookups = image
            .blobs()
            .map(|blob| self.blob_state(name, blob, is_repeated));
        let states = run_side_by_side(REQUESTS_AT_ONCE, lookups).await?;

        let mut lacking = Vec::new();
        let mut absent = HashSet::new();
        for (blob, state) in image.blobs().zip(states) {
            match state {
                BlobState::InRepository => {}
                BlobState::Lacking(blob) => lacking.push(blob),
                BlobState::Absent => absent.extend([blob.digest.clone()]),
            }
        }

        image
            .parts
            .retain(|it| it.kind != PartKind::Foreign || !absent.contains(&it.digest));
        Ok(lacking)
    }

    /// Other repositories do not count: a layout that only names the digest of a private layer must not get it.
    async fn blob_state(
        &self,
        name: &Name,
        blob: &Part,
        is_repeated: bool,
    ) -> Result<BlobState, ArchiveError> {
        let content = self.source.content;
        let digest = &blob.digest;

        let data = layout::blob_data(digest);
        let (in_repository, in_storage) = tokio::join!(
            Box::pin(content.blobs.find(name, digest)),
            content.backend.store.open(&data)
        );
        let is_here = found(in_repository)?.is_some();
        if is_here && !is_repeated {
            return Ok(BlobState::InRepository);
        }

        let size = match self.source.layout.blob(digest)? {
            Some(file) => file.size,
            None if is_here => return Ok(BlobState::InRepository),
            None if blob.kind == PartKind::Foreign => return Ok(BlobState::Absent),
            None => {
                return refuse(format!(
                    "neither the layout nor the repository {name} has blob {digest}; if the layout was exported with --since, import the earlier exports first, under the same names, otherwise copy it again"
                ));
            }
        };

        let work = if is_repeated {
            BlobWork::StageAgain
        } else if in_storage.optional()?.is_some() {
            BlobWork::Check
        } else {
            BlobWork::Stage
        };
        Ok(BlobState::Lacking(LackingBlob {
            digest: digest.clone(),
            size,
            work,
        }))
    }

    /// Reads each lacking blob once. Returns the reason for each that cannot be imported.
    async fn copy_blobs(
        &mut self,
        images: &[CheckedImage],
    ) -> Result<HashMap<Digest, String>, ArchiveError> {
        let mut blobs = Vec::from_iter(images.iter().flat_map(|checked| &checked.lacking));
        let mut seen = HashSet::new();
        blobs.retain(|blob| {
            let is_done = match blob.work {
                BlobWork::Check | BlobWork::Stage => self.checked.contains(&blob.digest),
                BlobWork::StageAgain => self.batch.blobs.contains_key(&blob.digest),
            };
            !is_done && seen.insert(&blob.digest)
        });

        let copies = blobs
            .iter()
            .map(async |blob| refusal(self.copy_blob(blob).await));
        let copied = run_side_by_side(REQUESTS_AT_ONCE, copies).await?;

        let mut damaged = HashMap::new();
        for (blob, copied) in blobs.into_iter().zip(copied) {
            let digest = blob.digest.clone();
            match copied {
                Ok(None) => {}
                Ok(Some(staged)) => {
                    self.batch.blob_bytes += staged.length;
                    self.batch.blobs.insert(digest.clone(), staged.into());
                }
                Err(why) => {
                    damaged.insert(digest, why);
                    continue;
                }
            }
            self.checked.insert(digest);
        }
        Ok(damaged)
    }

    /// `None` if the blob was only checked.
    async fn copy_blob(&self, blob: &LackingBlob) -> Result<Option<StagedUpload>, ArchiveError> {
        let digest = &blob.digest;
        let Some(file) = self.source.layout.blob(digest)? else {
            return refuse(format!("blob {digest} has vanished from the layout"));
        };

        let mut writer = None;
        if let Some(store) = self.store().filter(|_| blob.work != BlobWork::Check) {
            let stage = writer.insert(store.stage("import").await?);
            stage.expect_length(file.size);
        }

        let pieces = stream::iter(file.offsets()).then(|at| read_piece(file.clone(), at));
        let write = async |piece: Bytes| {
            let length = piece.len() as u64;
            self.tracker
                .borrow_mut()
                .advance(digest, length, writer.is_some());
            if let Some(writer) = &mut writer {
                writer.write(vec![piece]).await?;
            }
            Ok(())
        };
        let hashed = self.copier.copy(digest, file.size, pieces, write).await?;
        file.check(&hashed, digest)?;

        let Some(writer) = writer else {
            return Ok(None);
        };
        let staged = writer.finish().await?;
        let undelivered = &self.options.undelivered.0;
        undelivered.lock().insert(staged.staging_key.clone());
        Ok(Some(staged))
    }

    fn store(&self) -> Option<&dyn Driver> {
        self.receiver.as_ref().map(Receiver::store)
    }

    /// Reports the image instead if the registry has nothing to do for it.
    async fn add_to_batch(
        &mut self,
        checked: CheckedImage,
        damaged: &HashMap<Digest, String>,
    ) -> Result<(), ArchiveError> {
        let CheckedImage {
            mut image,
            mut status,
            lacking,
        } = checked;
        if let Some(why) = lacking.iter().find_map(|blob| damaged.get(&blob.digest)) {
            status = ImageStatus::Failed(why.clone());
        }

        let has_ended = matches!(status, ImageStatus::Unchanged | ImageStatus::Failed(_));
        if has_ended || self.receiver.is_none() {
            self.tracker.get_mut().end(&image, status);
            return Ok(());
        }

        if let Err(why) = refusal(self.stage_manifests(&mut image).await)? {
            self.tracker.get_mut().end(&image, ImageStatus::Failed(why));
            return Ok(());
        }
        self.tracker.get_mut().pass(&image);
        self.batch.images.push(image);
        Ok(())
    }

    /// Also tells each part where its bytes are.
    async fn stage_manifests(&mut self, image: &mut Image) -> Result<(), ArchiveError> {
        for part in &mut image.parts {
            let digest = &part.digest;
            if part.kind == PartKind::Manifest
                && !self.batch.manifests.contains_key(digest)
                && let Some(receiver) = &self.receiver
                && let Some(bytes) = self.source.manifest(&image.repository, digest).await?
            {
                let tracker = self.tracker.get_mut();
                tracker.advance(digest, bytes.len() as u64, true);
                let place = self.batch.write(receiver.store(), bytes).await?;
                self.batch.manifests.insert(digest.clone(), place);
            }

            let places = match part.kind {
                PartKind::Manifest => &self.batch.manifests,
                PartKind::Blob | PartKind::Foreign => &self.batch.blobs,
            };
            part.staged = places.get(digest).cloned();
        }
        Ok(())
    }

    async fn deliver(&mut self) -> Result<(), ArchiveError> {
        let batch = std::mem::take(&mut self.batch);
        let Some(receiver) = self.receiver.as_mut().filter(|_| !batch.images.is_empty()) else {
            return Ok(());
        };

        let files = Vec::from_iter(batch.images.iter().flat_map(Image::staged_files).cloned());

        let tracker = self.tracker.get_mut();
        tracker.set_waiting(true);
        let (answered, ended) = send(batch, receiver, self.options.overwrite).await?;
        tracker.set_waiting(false);

        // They have been published or discarded.
        for staging_key in &files {
            self.options.undelivered.0.lock().remove(staging_key);
        }

        for (image, reply) in answered {
            if reply.lacks_part && self.repeated.insert(image.root.name_in(&image.repository)) {
                self.to_repeat.push(image);
            } else {
                tracker.end(&image, reply.status);
            }
        }
        ended
    }
}

/// On another thread: a slow medium must not delay the renewal of the claim on the storage.
async fn read_piece(file: Extent, at: u64) -> Result<Bytes, ArchiveError> {
    match tokio::task::spawn_blocking(move || file.piece(at)).await {
        Ok(piece) => piece,
        Err(lost) => refuse(format!("could not read the layout: {lost}")),
    }
}
