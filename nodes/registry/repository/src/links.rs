//! Reading the links of a repository. An [`Inventory`](crate::Inventory) reads each link once: its content does not change
//! while the file has the same age and size.

use std::collections::hash_map::DefaultHasher;
use std::hash::{Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use roadstead_oci::{Algorithm, Digest};
use roadstead_storage_driver::{
    Driver, ScanContent, ScannedEntry, ScannedFile, StoreError, StorePath, layout,
};

use crate::refusal::{CollectError, CollectRefusal};
use crate::walk::{self, below};

/// Links read by one call to the store, and concurrent calls.
const BATCH: usize = 64;
const CONCURRENT_BATCHES: usize = 8;

/// A link to a manifest or a layer.
#[derive(Debug, Clone)]
pub struct RepositoryLink {
    /// The digest in the link's path.
    pub name: Digest,
    pub target: LinkTarget,
    pub modified: Option<SystemTime>,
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
pub struct KnownLinks(Arc<[u64]>);

impl KnownLinks {
    fn contains(&self, name: &str, file: &ScannedFile) -> bool {
        self.0.binary_search(&fingerprint(name, file)).is_ok()
    }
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
    pub(crate) emptied: Vec<Digest>,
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
    directory: &StorePath,
    known: &KnownLinks,
) -> Result<LinkListing, CollectError> {
    let mut links = LinkReader::new(store, known);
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
    let read = ScanContent::Unless(layout::LINK_LIMIT, &|_name| None);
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
    /// Of the links that hold the digest in their path.
    fingerprints: Vec<u64>,
}

/// A link's position in a listing, and its path.
type UnreadLink = (usize, StorePath);

async fn contents<'a>(
    store: &dyn Driver,
    batch: &'a [UnreadLink],
) -> Result<(&'a [UnreadLink], Vec<Result<Bytes, StoreError>>), StoreError> {
    let paths: Vec<StorePath> = batch.iter().map(|(_, path)| path.clone()).collect();
    let contents = store.get_each(&paths, layout::LINK_LIMIT).await?;
    Ok((batch, contents))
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
        self.listing.known = KnownLinks(self.fingerprints.into());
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
        let read = if self.known.0.is_empty() {
            ScanContent::Unless(layout::LINK_LIMIT, &name)
        } else {
            ScanContent::Nothing
        };
        let mut leaves = self.store.scan(path, "link", read).await?;
        if matches!(read, ScanContent::Nothing) {
            self.read_unknown(path, algorithm, &mut leaves).await?;
        } else {
            self.listing.read += leaves.iter().filter(|leaf| leaf.file.is_some()).count() as u64;
        }
        Ok(leaves)
    }

    async fn read_unknown(
        &mut self,
        path: &StorePath,
        algorithm: Algorithm,
        leaves: &mut [ScannedEntry],
    ) -> Result<(), CollectError> {
        let mut unknown = Vec::new();
        for (at, leaf) in leaves.iter_mut().enumerate() {
            match &mut leaf.file {
                Some(file) if self.known.contains(&leaf.name, file) => {
                    let name = format!("{algorithm}:{}", leaf.name);
                    file.content = Some(name.into());
                }
                Some(_) => unknown.push((at, below(path, &format!("{}/link", leaf.name))?)),
                None => {}
            }
        }
        self.listing.read += unknown.len() as u64;
        let reads: Vec<_> = unknown
            .chunks(BATCH)
            .map(|batch| contents(self.store, batch))
            .collect();
        let mut batches = stream::iter(reads).buffer_unordered(CONCURRENT_BATCHES);
        while let Some(batch) = batches.next().await {
            let (batch, contents) = batch?;
            for (&(at, _), content) in batch.iter().zip(contents) {
                match content {
                    Ok(content) => {
                        if let Some(file) = &mut leaves[at].file {
                            file.content = Some(content);
                        }
                    }
                    Err(StoreError::TooLarge { .. }) => {}
                    Err(StoreError::NotFound(_)) => leaves[at].file = None,
                    Err(error) => return Err(error.into()),
                }
            }
        }
        Ok(())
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
