//! What a store holds, read as strictly as for a collection, for readers that remove nothing.

use roadstead_oci::{Algorithm, Digest};
use roadstead_storage_driver::{Driver, ScanContent, StorePath, layout};

use crate::links::{self, KnownLinks, LinkListing, LinkTarget};
use crate::refusal::CollectError;
use crate::walk::{self, below};
use crate::{LAYERS, REVISIONS, TAGS, blobs, repository_name};

/// A link to a manifest or a layer.
#[derive(Debug)]
pub struct StoredLink {
    /// The digest in its path.
    pub name: Digest,
    /// The digest in its file, if that holds one.
    pub target: Option<Digest>,
}

/// The links of a repository.
#[derive(Debug)]
pub struct StoredRepository {
    /// It need not be valid.
    pub name: String,
    /// Each with the digest in its file, if that holds one.
    pub tags: Vec<(String, Option<Digest>)>,
    /// Sorted by name, as are the layers.
    pub manifests: Vec<StoredLink>,
    pub layers: Vec<StoredLink>,
}

impl StoredRepository {
    /// The directories of all repositories, sorted.
    pub async fn directories(store: &dyn Driver) -> Result<Vec<StorePath>, CollectError> {
        walk::repositories(store).await
    }

    /// Reads in the reverse order of a push, so that a push in between leaves no reference without its link.
    pub async fn read(store: &dyn Driver, directory: &StorePath) -> Result<Self, CollectError> {
        let (tags, content) = (
            below(directory, TAGS)?,
            ScanContent::All(layout::LINK_LIMIT),
        );
        let tags = store.scan(&tags, layout::CURRENT_LINK, content).await?;
        let tags = tags.into_iter().filter_map(|tag| {
            let content = tag.file?.content;
            Some((tag.name, content.as_deref().and_then(layout::link_target)))
        });
        let tags = tags.collect();
        let none = KnownLinks::default();
        let manifests = links::revisions(store, &below(directory, REVISIONS)?, &none).await?;
        let layers = links::layers(store, &below(directory, LAYERS)?, &none).await?;
        Ok(Self {
            name: repository_name(directory).to_owned(),
            tags,
            manifests: existing(manifests),
            layers: existing(layers),
        })
    }
}

fn existing(listing: LinkListing) -> Vec<StoredLink> {
    let links = listing.links.into_iter().filter_map(|link| {
        let target = match link.target {
            LinkTarget::Name => Some(link.name.clone()),
            LinkTarget::Other(target) => Some(target),
            LinkTarget::Torn => None,
            LinkTarget::Missing => return None,
        };
        Some(StoredLink {
            name: link.name,
            target,
        })
    });
    links.collect()
}

/// The directory of the blobs whose digests begin with the same two hex digits.
#[derive(Debug)]
pub struct BlobDirectory {
    algorithm: Algorithm,
    path: StorePath,
}

impl BlobDirectory {
    /// All of them, in the order of their digests.
    pub async fn all(store: &dyn Driver) -> Result<Vec<Self>, CollectError> {
        let shards = blobs::shards(store).await?.into_iter();
        Ok(shards
            .map(|(algorithm, path)| Self { algorithm, path })
            .collect())
    }

    /// Whether all of its digests are below this one.
    pub fn precedes(&self, digest: &Digest) -> bool {
        layout::blob(digest)
            .parent()
            .is_some_and(|its| self.path < its)
    }

    /// Its blobs with their sizes, sorted.
    pub async fn blobs(&self, store: &dyn Driver) -> Result<Vec<(Digest, u64)>, CollectError> {
        let entries = store.scan(&self.path, "data", ScanContent::Nothing).await?;
        let first_digits = Some(self.path.name());
        let blobs = entries.into_iter().filter_map(|entry| {
            let digest = Digest::from_parts(self.algorithm, &entry.name).ok()?;
            (entry.name.get(..2) == first_digits).then_some((digest, entry.file?.size))
        });
        let mut blobs: Vec<_> = blobs.collect();
        blobs.sort_unstable();
        Ok(blobs)
    }
}
