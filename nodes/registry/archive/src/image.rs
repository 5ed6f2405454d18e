//! An image with all that travels with it: its platforms, signatures and other referrers.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::ops::Range;

use bytes::Bytes;
use roadstead_oci::{Child, Descriptor, Digest, Manifest, MediaType, Name, Tag, TagError};
use roadstead_storage_driver::StagedUpload;
use roadstead_tag_rules::subject_of;
use roadstead_util::{ITEMS_AT_ONCE, run_side_by_side, walk_children_first};
use serde::{Deserialize, Serialize};

use crate::error::{ArchiveError, refusal, refuse};

/// Blobs and manifests of one image, which bounds the memory.
const MAX_PARTS: usize = 100_000;

/// Images whose parts a command has in memory together.
pub(crate) const READ_TOGETHER: usize = 128;

/// A manifest that is named by a tag or by an entry of a layout.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "StoredRoot", into = "StoredRoot")]
pub(crate) struct Root {
    pub(crate) tag: Option<Tag>,
    pub(crate) digest: Digest,
}

type StoredRoot = (Option<String>, Digest);

impl TryFrom<StoredRoot> for Root {
    type Error = TagError;

    fn try_from((tag, digest): StoredRoot) -> Result<Self, TagError> {
        let tag = tag.map(|it| it.parse()).transpose()?;
        Ok(Self { tag, digest })
    }
}

impl From<Root> for StoredRoot {
    fn from(root: Root) -> Self {
        (root.tag.as_ref().map(Tag::to_string), root.digest)
    }
}

impl Root {
    pub(crate) fn untagged(digest: Digest) -> Self {
        Self { tag: None, digest }
    }

    pub(crate) fn name_in(&self, repository: &Name) -> String {
        match &self.tag {
            Some(tag) => format!("{repository}:{tag}"),
            None => format!("{repository}@{}", self.digest),
        }
    }

    /// The image to which the tag attaches this manifest.
    fn subject(&self) -> Option<Digest> {
        subject_of(self.tag.as_ref()?).filter(|subject| *subject != self.digest)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum PartKind {
    Blob,
    /// A layer that clients may download from another server: it is copied if it is there.
    Foreign,
    Manifest,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Part {
    pub(crate) kind: PartKind,
    pub(crate) digest: Digest,
    pub(crate) size: u64,
    /// Where an import has left its bytes, unless the registry has them.
    pub(crate) staged: Option<StagedPart>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum StagedPart {
    /// A place in the file of the batch.
    InBatch(Range<u64>),
    /// A file of its own, which becomes the blob.
    File { staging_key: String, length: u64 },
}

impl From<StagedUpload> for StagedPart {
    fn from(staged: StagedUpload) -> Self {
        Self::File {
            staging_key: staged.staging_key,
            length: staged.length,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Image {
    pub(crate) repository: Name,
    pub(crate) root: Root,
    pub(crate) attachments: Vec<Root>,
    /// Each part comes before the manifests that contain it.
    pub(crate) parts: Vec<Part>,
}

impl Image {
    /// The image's own comes last.
    pub(crate) fn roots(&self) -> impl Iterator<Item = &Root> {
        self.attachments.iter().chain([&self.root])
    }

    /// The tag and the index, if this is only a list of referrers that the repository already has.
    pub(crate) fn as_referrers_list(&self) -> Option<(&Tag, &Part)> {
        match (&self.parts[..], self.root.subject()) {
            ([list], Some(_)) => Some((self.root.tag.as_ref()?, list)),
            _ => None,
        }
    }

    pub(crate) fn manifests(&self) -> impl Iterator<Item = &Part> {
        self.parts.iter().filter(|it| it.kind == PartKind::Manifest)
    }

    pub(crate) fn blobs(&self) -> impl Iterator<Item = &Part> {
        self.parts.iter().filter(|it| it.kind != PartKind::Manifest)
    }

    /// The staging keys of the blobs that have their own files.
    pub(crate) fn staged_files(&self) -> impl Iterator<Item = &String> {
        self.parts.iter().filter_map(|part| match &part.staged {
            Some(StagedPart::File { staging_key, .. }) => Some(staging_key),
            Some(StagedPart::InBatch(_)) | None => None,
        })
    }
}

/// The storage, or a layout.
pub(crate) trait ManifestSource {
    /// Bytes that match the digest.
    async fn manifest(&self, name: &Name, digest: &Digest) -> Result<Option<Bytes>, ArchiveError>;

    /// Cause and remedy for a missing manifest. `None` if an index may lack this `platform`.
    fn missing(&self, name: &Name, digest: &Digest, is_platform: bool) -> Option<String>;
}

/// The manifests that a command has found in a repository.
#[derive(Debug)]
pub(crate) struct Repository {
    pub(crate) name: Name,
    pub(crate) selected: Vec<Root>,
    /// Selected images that have failed for their names. Their platforms and attachments fail with them.
    pub(crate) refused: Vec<Root>,
    /// By subject, whether they are selected or not.
    attached: HashMap<Digest, Vec<Root>>,
}

impl Repository {
    pub(crate) fn new(name: Name) -> Self {
        Self {
            name,
            selected: Vec::new(),
            refused: Vec::new(),
            attached: HashMap::new(),
        }
    }

    pub(crate) fn add(&mut self, root: Root, is_selected: bool) {
        if let Some(subject) = root.subject() {
            self.attached.entry(subject).or_default().push(root.clone());
        }
        if is_selected {
            self.selected.push(root);
        }
    }

    pub(crate) fn add_referrer(&mut self, referrer: &Digest, subjects: Vec<Digest>) {
        for subject in subjects {
            let root = Root::untagged(referrer.clone());
            self.attached.entry(subject).or_default().push(root);
        }
    }

    /// Drops the tags that attach a list of referrers. If one was selected, these referrers are selected instead.
    pub(crate) fn replace_list(&mut self, list: &Digest, referrers: impl Iterator<Item = Digest>) {
        let is_list = |root: &Root| root.digest == *list && root.subject().is_some();
        if self.selected.iter().any(is_list) {
            self.selected.extend(referrers.map(Root::untagged));
        }
        for roots in self.attached.values_mut().chain([&mut self.selected]) {
            roots.retain(|it| !is_list(it));
        }
    }

    /// The selected images, without those that travel with another one. Adds the sizes of their parts.
    pub(crate) async fn images(
        &self,
        source: &impl ManifestSource,
        sizes: &mut HashMap<Digest, u64>,
    ) -> Result<Vec<Root>, ArchiveError> {
        let is_ordinary = |root: &&Root| root.tag.is_some() && root.subject().is_none();
        let (ordinary, others): (Vec<&Root>, Vec<&Root>) =
            self.selected.iter().partition(is_ordinary);
        let (mut images, mut carried) = (Vec::new(), HashSet::new());
        let refused = Vec::from_iter(&self.refused);
        for (root, image) in self.read_each(source, &refused).await? {
            self.carry(root, image, &mut carried, &mut HashMap::new());
        }
        for roots in ordinary.chunks(READ_TOGETHER) {
            for (root, image) in self.read_each(source, roots).await? {
                self.carry(root, image, &mut carried, sizes);
                images.push(root.clone());
            }
        }

        // An image is larger than each image that it carries.
        let others = Vec::from_iter(others.into_iter().filter(|it| !carried.contains(*it)));
        let mut by_size = self.read_each(source, &others).await?;
        by_size.sort_by_key(|(_, image)| {
            let size = |it: &Image| it.parts.len() + it.attachments.len();
            Reverse(image.as_ref().map_or(usize::MAX, size))
        });
        for (root, image) in by_size {
            if !carried.contains(root) {
                self.carry(root, image, &mut carried, sizes);
                images.push(root.clone());
            }
        }
        Ok(images)
    }

    /// Each root with its image, unless that is refused.
    async fn read_each<'r>(
        &self,
        source: &impl ManifestSource,
        roots: &[&'r Root],
    ) -> Result<Vec<(&'r Root, Option<Image>)>, ArchiveError> {
        let reads = roots.iter().map(async |root| {
            let image = refusal(self.read(source, root).await)?;
            Ok((*root, image.ok()))
        });
        run_side_by_side(ITEMS_AT_ONCE, reads).await
    }

    fn carry(
        &self,
        root: &Root,
        image: Option<Image>,
        carried: &mut HashSet<Root>,
        sizes: &mut HashMap<Digest, u64>,
    ) {
        // Also if the image fails: its attachments, and theirs, fail with it. Those of its platforms may be unknown then,
        // and are copied on their own.
        let mut attached: Vec<&Root> = self.attached_to(&root.digest).collect();
        while let Some(attachment) = attached.pop() {
            if carried.insert(attachment.clone()) {
                attached.extend(self.attached_to(&attachment.digest));
            }
        }
        if let Some(image) = image {
            carried.extend(image.roots().cloned());
            carried.extend(
                image
                    .manifests()
                    .map(|it| Root::untagged(it.digest.clone())),
            );
            sizes.extend(image.parts.into_iter().map(|it| (it.digest, it.size)));
        }
    }

    pub(crate) fn attached_to(&self, subject: &Digest) -> impl Iterator<Item = &Root> + use<'_> {
        self.attached.get(subject).into_iter().flatten()
    }

    /// Reads all manifests of an image and of its attachments.
    pub(crate) async fn read(
        &self,
        source: &impl ManifestSource,
        root: &Root,
    ) -> Result<Image, ArchiveError> {
        let (mut roots, mut parts) = (vec![root.clone()], Vec::new());
        let (mut known_roots, mut known_parts) = (HashSet::from([root]), HashSet::new());
        let mut walked = 0;
        while let Some(top) = roots.get(walked).map(|it| it.digest.clone()) {
            walked += 1;
            for part in parts_of(source, &self.name, &top).await? {
                if !known_parts.insert((part.kind, part.digest.clone())) {
                    continue;
                }
                if part.kind == PartKind::Manifest {
                    let attached = self.attached_to(&part.digest);
                    roots.extend(attached.filter(|it| known_roots.insert(*it)).cloned());
                }
                parts.push(part);
            }
            refuse_many(parts.len() + roots.len())?;
        }
        Ok(Image {
            repository: self.name.clone(),
            root: root.clone(),
            attachments: roots.split_off(1),
            parts,
        })
    }
}

/// A manifest and all below it, children first. A blob may be repeated.
pub(crate) async fn parts_of(
    source: &impl ManifestSource,
    name: &Name,
    top: &Digest,
) -> Result<Vec<Part>, ArchiveError> {
    let count = &std::cell::Cell::new(0);
    let read = |digest: Digest| async move {
        let Some(bytes) = source.manifest(name, &digest).await? else {
            let why = source.missing(name, &digest, digest != *top);
            return why.map_or_else(|| Ok((Vec::new(), Vec::new())), refuse);
        };
        let (parts, manifests) = children(digest, &bytes)?;
        count.set(count.get() + parts.len() + manifests.len());
        refuse_many(count.get())?;
        Ok((parts, manifests))
    };
    let parts = walk_children_first(top, read).await?;
    Ok(parts.into_iter().flatten().collect())
}

/// The blobs of a manifest with the manifest itself, and the manifests in it.
fn children(digest: Digest, bytes: &[u8]) -> Result<(Vec<Part>, Vec<Digest>), ArchiveError> {
    let manifest = match Manifest::parse(bytes, None) {
        Ok(manifest) => manifest,
        Err(error) => {
            return refuse(format!(
                "manifest {digest} is neither an OCI nor a Docker schema 2 manifest ({}); build or convert the image again",
                error.to_string().escape_debug()
            ));
        }
    };
    let part = |kind, digest, size| Part {
        kind,
        digest,
        size,
        staged: None,
    };
    let has_urls = |layer: &Descriptor| layer.urls.as_ref().is_some_and(|it| !it.is_empty());
    let (mut parts, mut manifests) = (Vec::new(), Vec::new());
    for child in manifest.children() {
        let Descriptor { digest, size, .. } = child.descriptor();
        match child {
            Child::Manifest(it) if may_be_manifest(&it.media_type) => {
                manifests.push(digest.clone());
            }
            Child::Foreign(it) if has_urls(it) => {
                parts.push(part(PartKind::Foreign, digest.clone(), *size));
            }
            // The index of a build cache lists layers.
            _ => parts.push(part(PartKind::Blob, digest.clone(), *size)),
        }
    }
    parts.push(part(PartKind::Manifest, digest, bytes.len() as u64));
    Ok((parts, manifests))
}

pub(crate) fn may_be_manifest(media_type: &str) -> bool {
    media_type.is_empty() || MediaType::of_manifest(media_type).is_some()
}

fn refuse_many(parts: usize) -> Result<(), ArchiveError> {
    if parts > MAX_PARTS {
        return refuse(format!(
            "the image and its attachments have more than {MAX_PARTS} blobs and manifests; divide it"
        ));
    }
    Ok(())
}
