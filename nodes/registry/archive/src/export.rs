//! From the storage to a layout. It only reads, as a pull does, so a registry may serve the storage meanwhile.

mod earlier;
mod read_ahead;
mod store_source;

use std::collections::{HashMap, HashSet};
use std::path::Path;
use std::time::SystemTime;

use bytes::Bytes;
use futures::TryStreamExt as _;
use roadstead_commands::ImageStatus;
use roadstead_content::{Content, RegistryError};
use roadstead_images::RepositoryNames;
use roadstead_journal::History;
use roadstead_oci::{Descriptor, Digest, Manifest, Name, Shape, Tag};
use roadstead_storage_driver::{BlobCopier, StoreError};
use roadstead_util::{ITEMS_AT_ONCE, run_side_by_side};

use crate::error::{ArchiveError, refusal, refuse};
use crate::image::{Image, ManifestSource as _, PartKind, READ_TOGETHER, Repository, Root};
use crate::layout::Layout;
use crate::layout::docker::SavedImage;
use crate::layout::index::NewIndex;
use crate::layout::writer::LayoutWriter;
use crate::report::{Observer, Tracker};
use crate::selection::Selection;
use earlier::Earlier;
use read_ahead::{OpenBlob, ReadAhead, open_blob};
use store_source::StoreSource;

#[derive(Debug)]
pub struct ExportOptions {
    pub selection: Selection,
    /// Earlier exports, whose blobs are left out of the repositories that had them.
    pub since: Vec<Layout>,
    /// Includes images without a tag.
    pub untagged: bool,
    /// Accepts indexes of which the registry lacks some platforms.
    pub partial: bool,
    pub overwrite: bool,
}

/// The push time of a tag, given the time of its file.
type PushTimes = dyn Fn(&History, (&Tag, &Digest), Option<SystemTime>) -> Option<SystemTime> + Sync;

/// Writes a layout with each selected image that is whole. Blocks its thread while it writes.
pub async fn export(
    content: &Content,
    path: &Path,
    options: &ExportOptions,
    push_time: &PushTimes,
    observer: &mut dyn Observer,
) -> Result<(), ArchiveError> {
    let source = StoreSource::new(content, options, push_time);
    let (mut planned, mut sizes) = (Vec::new(), HashMap::new());
    let (mut names, earlier) = (
        RepositoryNames::new(None, ""),
        Earlier::new(content, &options.since),
    );
    while let Some(batch) = Box::pin(names.next_batch(&*content.backend.store, &source)).await? {
        let plans = batch.into_iter().map(async |name| {
            let repository = Box::pin(source.repository(name)).await?;
            let mut own = HashMap::new();
            let roots = Box::pin(repository.images(&source, &mut own)).await?;
            let omitted = Box::pin(earlier.blobs(&repository.name)).await?;
            own.retain(|digest, _| !omitted.contains(digest));
            let plan = RepositoryPlan {
                repository,
                roots,
                omitted,
            };
            Ok::<_, ArchiveError>((plan, own))
        });
        for (plan, own) in run_side_by_side(ITEMS_AT_ONCE, plans).await? {
            planned.push(plan);
            sizes.extend(own);
        }
    }
    let has_mirrors = !content.backend.config.mirrors.is_empty();
    let place = if has_mirrors && options.selection.is_default {
        "apart from its mirrors, which --repositories can select, the registry"
    } else {
        "the registry"
    };
    options.selection.refuse_unmatched(place)?;
    let mut images = Vec::new();
    for plan in &planned {
        images.extend(plan.roots.iter().map(|root| (plan, root)));
    }
    let mut export = Export {
        source: &source,
        writer: LayoutWriter::create(path, options.overwrite)?,
        index: NewIndex::new(
            options.selection.is_one_repository(),
            content.backend.config.http.host.as_deref(),
        ),
        for_docker: Vec::new(),
        copier: BlobCopier::default(),
        ahead: ReadAhead::default(),
        tracker: Tracker::new(observer, images.len(), sizes),
    };
    for together in images.chunks(READ_TOGETHER) {
        Box::pin(export.images(together)).await?;
    }
    let index = export.index.encode(&source.absent.lock())?;
    export.writer.finish(
        &index,
        serde_json::json!(export.for_docker).to_string().as_bytes(),
    )
}

/// The images that are exported from one repository.
struct RepositoryPlan {
    repository: Repository,
    roots: Vec<Root>,
    /// The blobs that an earlier export has.
    omitted: HashSet<Digest>,
}

struct Export<'a, 'o> {
    source: &'a StoreSource<'a>,
    writer: LayoutWriter,
    index: NewIndex,
    for_docker: Vec<SavedImage>,
    copier: BlobCopier,
    ahead: ReadAhead,
    tracker: Tracker<'o>,
}

impl Export<'_, '_> {
    /// Reads side by side, and writes in order: a tar file takes one member at a time.
    async fn images(&mut self, roots: &[(&RepositoryPlan, &Root)]) -> Result<(), ArchiveError> {
        let source = self.source;
        let reads = roots
            .iter()
            .map(async |(plan, root)| refusal(plan.repository.read(source, root).await));
        let images = run_side_by_side(ITEMS_AT_ONCE, reads).await?;

        self.ahead = ReadAhead::default();
        for ((plan, _), image) in roots.iter().zip(&images) {
            for blob in image.iter().flat_map(Image::blobs) {
                if !plan.omitted.contains(&blob.digest) && !self.writer.has(&blob.digest) {
                    self.ahead.expect(&plan.repository.name, blob);
                }
            }
        }

        for ((plan, root), image) in roots.iter().zip(images) {
            match image {
                Ok(image) => {
                    let written = refusal(Box::pin(self.write(&image, &plan.omitted)).await)?;
                    let status =
                        written.map_or_else(ImageStatus::Failed, |()| ImageStatus::Exported);
                    self.tracker.end(&image, status);
                }
                Err(why) => self.tracker.fail(&plan.repository.name, root, why),
            }
        }
        Ok(())
    }

    async fn write(
        &mut self,
        image: &Image,
        omitted: &HashSet<Digest>,
    ) -> Result<(), ArchiveError> {
        let name = &image.repository;
        for part in &image.parts {
            let is_omitted = part.kind != PartKind::Manifest && omitted.contains(&part.digest);
            if is_omitted || self.writer.has(&part.digest) {
                continue;
            }
            if part.kind == PartKind::Manifest {
                let bytes = self.manifest(name, &part.digest).await?;
                self.write_whole(&part.digest, &bytes)?;
            } else if !Box::pin(self.blob(name, &part.digest)).await? && part.kind == PartKind::Blob
            {
                return refuse(self.source.lacks(name, &format!("blob {}", part.digest)));
            }
        }
        // containerd finds an image by digest only under a name with that digest, also if it has a tag or an index.
        let mut pinned = self.source.options.selection.digests(name);
        pinned.retain(|it| image.manifests().any(|part| part.digest == **it));
        let pinned: Vec<_> = pinned.into_iter().cloned().map(Root::untagged).collect();
        for root in image.roots().chain(&pinned) {
            let bytes = self.manifest(name, &root.digest).await?;
            let is_attachment = *root != image.root && !pinned.contains(root);
            let added = self.index.add(name, root, &bytes, is_attachment);
            if let Some((digest, bytes)) = added.map_err(RegistryError::from)?
                && !self.writer.has(&digest)
            {
                self.write_whole(&digest, &bytes)?;
            }
        }
        Box::pin(self.list_for_docker(image)).await
    }

    /// That list has one platform for a name: this machine's, or else the first.
    async fn list_for_docker(&mut self, image: &Image) -> Result<(), ArchiveError> {
        let (name, mut next) = (&image.repository, Some(image.root.digest.clone()));
        let architecture = if cfg!(target_arch = "aarch64") {
            "arm64"
        } else {
            "amd64"
        };
        let is_native = |it: &Descriptor| {
            it.platform
                .as_ref()
                .is_some_and(|it| it.os == "linux" && it.architecture == architecture)
        };
        while let Some(digest) = next.take() {
            let manifest = Manifest::parse(&self.manifest(name, &digest).await?, None);
            match manifest.map_err(RegistryError::from)?.shape {
                Shape::Index { manifests } => {
                    let present = manifests
                        .into_iter()
                        .filter(|it| image.manifests().any(|part| part.digest == it.digest));
                    next = present.min_by_key(|it| !is_native(it)).map(|it| it.digest);
                }
                Shape::Image { config, layers } => {
                    let full_name = image
                        .root
                        .tag
                        .as_ref()
                        .map(|_| self.index.full_name(name, &image.root));
                    self.for_docker
                        .extend(SavedImage::of(full_name, &config, &layers));
                }
            }
        }
        Ok(())
    }

    fn write_whole(&mut self, digest: &Digest, bytes: &[u8]) -> Result<(), ArchiveError> {
        let mut file = self.writer.begin_blob(digest, bytes.len() as u64)?;
        file.write(bytes)?;
        self.tracker.advance(digest, bytes.len() as u64, true);
        file.commit_blob(digest)
    }

    async fn manifest(&self, name: &Name, digest: &Digest) -> Result<Bytes, ArchiveError> {
        match self.source.manifest(name, digest).await? {
            Some(bytes) => Ok(bytes),
            None => refuse(self.source.lacks(name, &format!("manifest {digest}"))),
        }
    }

    /// Returns whether the registry has the blob, with the right bytes.
    async fn blob(&mut self, name: &Name, digest: &Digest) -> Result<bool, ArchiveError> {
        let content = self.source.content;
        let opened = match self.ahead.take(content, digest).await? {
            Some(read) => Some(read),
            None => open_blob(content, name, digest).await?,
        };
        let Some(OpenBlob { size, pieces }) = opened else {
            return Ok(false);
        };

        let mut file = self.writer.begin_blob(digest, size)?;
        let write = async |piece: Bytes| {
            self.tracker.advance(digest, piece.len() as u64, true);
            file.write(&piece)
        };
        match self
            .copier
            .copy(digest, size, pieces.err_into(), write)
            .await
        {
            Ok(hashed) if hashed == *digest => file.commit_blob(digest).map(|()| true),
            Ok(_) | Err(ArchiveError::Registry(RegistryError::Store(StoreError::NotFound(_)))) => {
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }
}
