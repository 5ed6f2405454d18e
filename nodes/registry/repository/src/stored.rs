//! What a store holds, read as strictly as for a collection, for readers that remove nothing.

use roadstead_oci::Digest;
use roadstead_storage_driver::{Driver, ScanContent, StorePath, layout};

use crate::links::{self, KnownLinks, LinkListing, LinkTarget};
use crate::refusal::CollectError;
use crate::walk::{self, below};
use crate::walk::{LAYERS, REVISIONS, TAGS, repository_name};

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
    /// Sorted by name, as are the following lists.
    pub manifests: Vec<StoredLink>,
    pub layers: Vec<StoredLink>,
    /// Links of which only the directory is left.
    pub former_manifests: Vec<Digest>,
    pub former_layers: Vec<Digest>,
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
        let links = Self::read_without_tags(store, directory).await?;
        Ok(Self { tags, ..links })
    }

    /// In a bucket, each tag would cost a request.
    pub async fn read_without_tags(
        store: &dyn Driver,
        directory: &StorePath,
    ) -> Result<Self, CollectError> {
        let none = KnownLinks::default();
        let mut manifests = links::revisions(store, &below(directory, REVISIONS)?, &none).await?;
        let layers = links::layers(store, &below(directory, LAYERS)?, &none).await?;
        Ok(Self {
            name: repository_name(directory).to_owned(),
            tags: Vec::new(),
            former_manifests: std::mem::take(&mut manifests.emptied),
            former_layers: former(&layers),
            manifests: existing(manifests),
            layers: existing(layers),
        })
    }
}

fn former(listing: &LinkListing) -> Vec<Digest> {
    let links = listing.links.iter();
    let gone = links.filter(|link| link.target == LinkTarget::Missing);
    gone.map(|link| link.name.clone()).collect()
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
