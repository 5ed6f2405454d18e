//! From the storage to a layout. It only reads, as a pull does, so a registry may serve the storage meanwhile.

mod read_ahead;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::path::Path;
use std::time::SystemTime;

use bytes::Bytes;
use futures::TryStreamExt as _;
use futures::future::try_join_all;
use parking_lot::Mutex;
use roadstead_commands::ImageStatus;
use roadstead_content::{Content, RegistryError};
use roadstead_images::{RepositoryFilter, RepositoryNames};
use roadstead_journal::History;
use roadstead_oci::{Descriptor, Digest, Manifest, Name, References, Shape, Tag};
use roadstead_repository::{read_revisions, read_tags};
use roadstead_storage_driver::{BlobCopier, StoreError};
use roadstead_util::{ITEMS_AT_ONCE, run_side_by_side};

use crate::error::{ArchiveError, refusal, refuse};
use crate::image::{Image, ManifestSource, PartKind, READ_TOGETHER, Repository, Root, parts_of};
use crate::import::names::EntryName;
use crate::layout::docker::SavedImage;
use crate::layout::index::NewIndex;
use crate::layout::writer::LayoutWriter;
use crate::layout::{Layout, LayoutSource, needs_all_platforms};
use crate::partial_platforms::partial_manifests;
use crate::report::{Observer, Tracker};
use crate::selection::Selection;
use read_ahead::{OpenBlob, ReadAhead, RecentManifests, open_blob};

/// Manifests that are read at a time, in the search for referrers.
const AT_ONCE: usize = 16;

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
    let source = StoreSource {
        content,
        options,
        push_time,
        absent: Mutex::default(),
        partial: Mutex::default(),
        recent: RecentManifests::default(),
    };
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

/// The images of earlier exports.
struct Earlier<'a> {
    content: &'a Content,
    /// By repository. Other tools name none: their images count for each.
    images: HashMap<Option<Name>, Vec<(&'a Layout, &'a Digest)>>,
}

impl<'a> Earlier<'a> {
    fn new(content: &'a Content, layouts: &'a [Layout]) -> Self {
        let mut images: HashMap<_, Vec<_>> = HashMap::new();
        for layout in layouts {
            for entry in &layout.entries {
                let names = entry.annotations.as_ref();
                let name = names.and_then(|it| EntryName::of(it, false).ok()?.repository);
                images
                    .entry(name)
                    .or_default()
                    .push((layout, &entry.digest));
            }
        }
        Self { content, images }
    }

    /// Their blobs in one repository, including those that they left out themselves: an import takes an omitted blob from
    /// no other. An image that cannot be read adds none, so its blobs are exported again.
    async fn blobs(&self, name: &Name) -> Result<HashSet<Digest>, ArchiveError> {
        let (content, mut blobs) = (self.content, HashSet::new());
        for key in [Some(name.clone()), None] {
            for &(layout, digest) in self.images.get(&key).into_iter().flatten() {
                let source = EarlierSource {
                    source: LayoutSource { layout, content },
                    has_manifests: matches!(layout.blob(digest), Ok(Some(_))),
                };
                let parts = refusal(Box::pin(parts_of(&source, name, digest)).await)?;
                let parts = parts.into_iter().flatten();
                blobs.extend(
                    parts
                        .filter(|it| it.kind == PartKind::Blob)
                        .map(|it| it.digest),
                );
            }
        }
        Ok(blobs)
    }
}

/// The manifests that an earlier export had. Only for a copy of its index does the registry supply them.
struct EarlierSource<'a> {
    source: LayoutSource<'a>,
    has_manifests: bool,
}

impl ManifestSource for EarlierSource<'_> {
    async fn manifest(&self, name: &Name, digest: &Digest) -> Result<Option<Bytes>, ArchiveError> {
        let layout = self.source.layout;
        if layout.absent.as_ref().is_some_and(|it| it.contains(digest))
            || (self.has_manifests && layout.blob(digest)?.is_none())
        {
            return Ok(None);
        }
        self.source.manifest(name, digest).await
    }

    fn missing(&self, _: &Name, _: &Digest, _is_platform: bool) -> Option<String> {
        None
    }
}

struct StoreSource<'a> {
    content: &'a Content,
    options: &'a ExportOptions,
    push_time: &'a PushTimes,
    /// The platforms that the registry lacks.
    absent: Mutex<BTreeSet<Digest>>,
    /// Manifests that count as absent, since a mirror has only parts of their platforms.
    partial: Mutex<HashMap<Name, HashSet<Digest>>>,
    recent: RecentManifests,
}

impl StoreSource<'_> {
    /// The oldest tag comes first, so that an import keeps their order for retention.
    async fn repository(&self, name: Name) -> Result<Repository, ArchiveError> {
        let (store, selection) = (&*self.content.backend.store, &self.options.selection);
        let history = self.content.backend.journal.push_times(&name, None).await;
        let tags = read_tags(store, &name).await?.into_iter().filter_map(|it| {
            let (tag, digest, time) = it.valid()?;
            Some((
                (self.push_time)(&history, (&tag, &digest), time),
                tag,
                digest,
            ))
        });
        let mut tags: Vec<_> = tags.collect();
        tags.sort_unstable();
        let mut repository = Repository::new(name.clone());
        for (_, tag, digest) in tags {
            let is_selected = selection.select(Some(&name), Some(&tag), &digest);
            let tag = Some(tag);
            repository.add(Root { tag, digest }, is_selected);
        }
        for digest in selection.digests(&name) {
            if refusal(self.manifest(&name, digest).await)? != Ok(None) {
                repository.add(
                    Root::untagged(digest.clone()),
                    selection.select(Some(&name), None, digest),
                );
            }
        }
        if !repository.selected.is_empty() || self.options.untagged {
            Box::pin(self.add_untagged(&mut repository)).await?;
        }
        if self.content.backend.is_mirrored(&name) {
            let partial = Box::pin(partial_manifests(self.content, &repository)).await;
            self.partial.lock().insert(name, partial);
        }
        Ok(repository)
    }

    fn is_partial(&self, name: &Name, manifest: &Digest) -> bool {
        let partial = self.partial.lock();
        partial
            .get(name)
            .is_some_and(|manifests| manifests.contains(manifest))
    }

    /// Adds the referrers of all that the selected tags lead to, or else all manifests.
    async fn add_untagged(&self, repository: &mut Repository) -> Result<(), RegistryError> {
        let (name, reader) = (repository.name.clone(), &self.content.manifests.reader);
        let manifests = read_revisions(&*self.content.backend.store, &name).await?;
        let manifests: BTreeSet<Digest> = manifests.into_iter().map(|it| it.0).collect();
        let is_linked = |it: &Digest| manifests.contains(it);
        let (mut next, mut index, mut seen) = (Vec::new(), None, HashSet::new());
        if self.options.untagged {
            next.extend(manifests.iter().cloned());
        } else {
            next.extend(repository.selected.iter().map(|it| it.digest.clone()));
            index = self.content.referrers.index_of(&name).await?;
        }
        while !next.is_empty() {
            next.retain(|it| seen.insert(it.clone()));
            for some in std::mem::take(&mut next).chunks(AT_ONCE) {
                let read = try_join_all(some.iter().map(|it| reader.references(it))).await?;
                for (digest, read) in some.iter().zip(read) {
                    let read = read.unwrap_or_default();
                    next.extend(index.iter().flat_map(|it| it.referrers(digest, None)));
                    next.extend(repository.attached_to(digest).map(|it| it.digest.clone()));
                    // An index may list layers, which must not be read as manifests.
                    next.extend(read.manifests.iter().filter(|it| is_linked(it)).cloned());
                    if !is_linked(digest) {
                        continue;
                    }
                    if Box::pin(self.lists_deleted_referrer(&read, &is_linked)).await? {
                        repository
                            .replace_list(digest, read.manifests.into_iter().filter(is_linked));
                        continue;
                    }
                    repository.add_referrer(digest, read.subjects);
                    if self.options.untagged
                        && self.options.selection.select(Some(&name), None, digest)
                    {
                        repository.add(Root::untagged(digest.clone()), true);
                    }
                }
            }
        }
        Ok(())
    }

    /// No registry accepts such a list, so the other referrers in it travel without it.
    async fn lists_deleted_referrer(
        &self,
        index: &References,
        is_linked: &impl Fn(&Digest) -> bool,
    ) -> Result<bool, RegistryError> {
        if !index.subjects.is_empty() || index.manifests.iter().all(is_linked) {
            return Ok(false);
        }
        for entry in &index.manifests {
            let entry = self.content.manifests.reader.references(entry).await?;
            if entry.is_none_or(|it| it.subjects.is_empty()) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn lacks(&self, name: &Name, what: &str) -> String {
        let remedy = if self.content.backend.is_mirrored(name) {
            "fetch the image with roadstead mirror prefetch"
        } else {
            "unless the image was just deleted, run roadstead verify --content, and push the image again"
        };
        format!("{what} is missing or damaged in the registry; {remedy}")
    }
}

/// A mirror has only the parts that clients have pulled: it is exported only if a pattern names it.
impl RepositoryFilter for StoreSource<'_> {
    fn has(&self, name: &Name) -> bool {
        let (backend, selection) = (&self.content.backend, &self.options.selection);
        let is_mirror = backend.config.proxy.is_none() && backend.is_mirrored(name);
        selection.has_repository(name) && !(is_mirror && selection.is_default)
    }

    fn may_have(&self, beginning: &str) -> bool {
        self.options.selection.may_have(beginning)
    }
}

impl ManifestSource for StoreSource<'_> {
    async fn manifest(&self, name: &Name, digest: &Digest) -> Result<Option<Bytes>, ArchiveError> {
        if self.is_partial(name, digest) {
            return Ok(None);
        }
        self.recent.read(self.content, name, digest).await
    }

    fn missing(&self, name: &Name, digest: &Digest, is_platform: bool) -> Option<String> {
        let part = if self.is_partial(name, digest) {
            format!("a manifest, a layer or the attestation of {digest}")
        } else {
            format!("manifest {digest}")
        };
        let lacks = self.lacks(name, &part);
        if !is_platform {
            return Some(lacks);
        }
        self.absent.lock().insert(digest.clone());
        (needs_all_platforms(self.content) && !self.options.partial)
            .then(|| format!("{lacks}, or export the index without this platform with --partial"))
    }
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
