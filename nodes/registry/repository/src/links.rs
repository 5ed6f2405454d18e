//! Reading the links of a repository. An [`Inventory`](crate::Inventory) reads each link once: its content does not change
//! while the file has the same age and size.

use std::collections::hash_map::DefaultHasher;
use std::hash::{Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use futures::TryStreamExt as _;
use roadstead_oci::{Algorithm, Digest};
use roadstead_storage_driver::{
    Driver, ScanContent, ScannedEntry, ScannedFile, StoreError, StorePath, layout,
};

use crate::refusal::{CollectError, CollectRefusal};
use crate::walk::{self, LAYERS, below, side_by_side};

/// Links read by one call to the store.
const BATCH: usize = 64;

/// A link to a manifest or a layer.
#[derive(Debug, Clone)]
pub struct RepositoryLink {
    /// The digest in the link's path.
    pub name: Digest,
    pub target: LinkTarget,
    pub modified: Option<SystemTime>,
}

impl RepositoryLink {
    /// The digest under which the content is stored. `None` if requests do not find the link.
    pub fn content(&self) -> Option<&Digest> {
        match &self.target {
            LinkTarget::Name => Some(&self.name),
            LinkTarget::Other(content) => Some(content),
            LinkTarget::Torn | LinkTarget::Missing => None,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LinkTarget {
    /// The digest in the link's path.
    Name,
    /// Another digest: registries write such a link when a client names the content by another algorithm.
    Other(Digest),
    /// The file holds no digest.
    Torn,
    /// The link's directory contains no file.
    Missing,
}

/// Links known to hold the digest in their path, as hashes of name, age and size.
#[derive(Debug, Clone, Default)]
pub struct KnownLinks {
    fingerprints: Arc<[u64]>,
    /// For a reader that needs only names: no link is read.
    pub(crate) has_all: bool,
}

fn fingerprint(name: &str, file: &ScannedFile) -> u64 {
    let mut hasher = DefaultHasher::new();
    (name, file.modified, file.size).hash(&mut hasher);
    hasher.finish()
}

/// All links of one kind in a repository, sorted by name.
#[derive(Debug, Default)]
pub struct LinkListing {
    pub links: Vec<RepositoryLink>,
    /// Manifests whose directory has no link, sorted.
    pub emptied: Vec<Digest>,
    /// Targets of links whose names are of unsupported algorithms. Manifests may reference the content by those names.
    pub unsupported_targets: Vec<Digest>,
    pub known: KnownLinks,
    /// Links whose content was read.
    pub read: u64,
}

/// The links to manifests. A directory of an unknown name is refused: it may contain some.
pub async fn revisions(
    store: &dyn Driver,
    directory: &StorePath,
    known: &KnownLinks,
) -> Result<LinkListing, CollectError> {
    let mut links = LinkReader::new(store, known);
    for (algorithm, path) in walk::directories(store, directory).await? {
        let algorithm = algorithm.parse::<Algorithm>();
        let algorithm = algorithm.map_err(|_unknown| CollectRefusal::UnknownName.at(&path))?;
        for leaf in links.leaves(&path, algorithm).await? {
            links.add_revision(&path, algorithm, leaf).await?;
        }
    }
    Ok(links.finish())
}

/// The links to layers. No manifest references an entry whose name is no digest.
pub async fn layers(
    store: &dyn Driver,
    repository: &StorePath,
    known: KnownLinks,
) -> Result<LinkListing, CollectError> {
    let directory = &below(repository, LAYERS)?;
    let mut links = LinkReader::new(store, &known);
    for entry in walk::entries(store, directory).await? {
        let Ok(algorithm) = entry.name.parse::<Algorithm>() else {
            if let (true, Ok(path)) = (entry.is_directory, directory.join(&entry.name)) {
                let targets = targets_in(store, &path).await?;
                links.listing.unsupported_targets.extend(targets);
            }
            continue;
        };
        let path = below(directory, &entry.name)?;
        if !entry.is_directory {
            walk::check_file(store, &path).await?;
            continue;
        }
        for leaf in links.leaves(&path, algorithm).await? {
            if let Ok(name) = Digest::from_parts(algorithm, &leaf.name) {
                links.add(&leaf.name, name, leaf.file);
            }
        }
    }
    Ok(links.finish())
}

/// The targets of all links in a directory.
async fn targets_in(
    store: &dyn Driver,
    directory: &StorePath,
) -> Result<Vec<Digest>, CollectError> {
    let read = ScanContent::All(layout::LINK_LIMIT);
    let leaves = store.scan(directory, "link", read).await?;
    let contents = leaves.into_iter().filter_map(|leaf| leaf.file?.content);
    Ok(contents
        .filter_map(|content| layout::link_target(&content))
        .collect())
}

/// Reads the links of one kind, directory after directory.
struct LinkReader<'a> {
    store: &'a dyn Driver,
    known: &'a KnownLinks,
    listing: LinkListing,
    /// A hash for each link that was found to hold the digest in its path.
    fingerprints: Vec<u64>,
}

impl<'a> LinkReader<'a> {
    fn new(store: &'a dyn Driver, known: &'a KnownLinks) -> Self {
        Self {
            store,
            known,
            listing: LinkListing::default(),
            fingerprints: Vec::new(),
        }
    }

    fn finish(mut self) -> LinkListing {
        self.fingerprints.sort_unstable();
        self.listing.emptied.sort_unstable();
        self.listing.known.fingerprints = self.fingerprints.into();
        let links = &mut self.listing.links;
        links.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        self.listing
    }

    /// The entries of the directory of an algorithm, with their content, which is read unless the link is known.
    async fn leaves(
        &mut self,
        path: &StorePath,
        algorithm: Algorithm,
    ) -> Result<Vec<ScannedEntry>, CollectError> {
        let name = move |hex: &str| Some(Bytes::from(format!("{algorithm}:{hex}")));
        let (store, known) = (self.store, self.known);
        if known.fingerprints.is_empty() && !known.has_all {
            let read = ScanContent::All(layout::LINK_LIMIT);
            let leaves = store.scan(path, "link", read).await?;
            self.listing.read += leaves.iter().filter(|leaf| leaf.file.is_some()).count() as u64;
            return Ok(leaves);
        }
        let mut leaves = store.scan(path, "link", ScanContent::Nothing).await?;
        let (mut unknown, mut paths) = (Vec::new(), Vec::new());
        for leaf in &mut leaves {
            let Some(file) = &mut leaf.file else { continue };
            let fingerprint = fingerprint(&leaf.name, file);
            if known.has_all || known.fingerprints.binary_search(&fingerprint).is_ok() {
                file.content = name(&leaf.name);
            } else {
                paths.push(below(path, &format!("{}/link", leaf.name))?);
                unknown.push(&mut leaf.file);
            }
        }
        self.listing.read += unknown.len() as u64;
        let batches = paths.chunks(BATCH);
        let contents = side_by_side(batches.map(|it| store.get_each(it, layout::LINK_LIMIT)));
        for (content, file) in contents.try_concat().await?.into_iter().zip(unknown) {
            match (content, file) {
                (Ok(content), Some(file)) => file.content = Some(content),
                (Ok(_) | Err(StoreError::TooLarge { .. }), _) => {}
                (Err(StoreError::NotFound(_)), file) => *file = None,
                (Err(error), _) => return Err(error.into()),
            }
        }
        Ok(leaves)
    }

    async fn add_revision(
        &mut self,
        path: &StorePath,
        algorithm: Algorithm,
        leaf: ScannedEntry,
    ) -> Result<(), CollectError> {
        let ScannedEntry {
            name,
            is_directory,
            file,
        } = leaf;
        let digest = match Digest::from_parts(algorithm, &name) {
            Ok(digest) if is_directory => digest,
            _ => {
                let directory = walk::directory(self.store, path, &name, is_directory).await?;
                return match directory {
                    Some(path) => Err(CollectRefusal::UnknownName.at(&path)),
                    None => Ok(()),
                };
            }
        };
        if file.is_some() {
            self.add(&name, digest, file);
            return Ok(());
        }
        // Usually a deleted manifest. Any other entry in place of the file counts as a torn link, which can be
        // repaired.
        let link = below(path, &format!("{name}/link"))?;
        match walk::read_link(self.store, &link).await {
            Err(CollectError::Refused {
                refusal: CollectRefusal::TornLink,
                ..
            }) => self.listing.links.push(RepositoryLink {
                name: digest,
                target: LinkTarget::Torn,
                modified: None,
            }),
            read => {
                read?;
                self.listing.emptied.push(digest);
            }
        }
        Ok(())
    }

    fn add(&mut self, hex: &str, name: Digest, file: Option<ScannedFile>) {
        let (target, modified) = match file {
            None => (LinkTarget::Missing, None),
            Some(file) => {
                let target = match file.content.as_deref().and_then(layout::link_target) {
                    None => LinkTarget::Torn,
                    Some(digest) if digest == name => LinkTarget::Name,
                    Some(digest) => LinkTarget::Other(digest),
                };
                if target == LinkTarget::Name {
                    self.fingerprints.push(fingerprint(hex, &file));
                }
                (target, file.modified)
            }
        };
        self.listing.links.push(RepositoryLink {
            name,
            target,
            modified,
        });
    }
}
