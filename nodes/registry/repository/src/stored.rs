//! Reads the links of a store as strictly as a collection does, for callers that remove nothing.

use roadstead_storage_driver::{Driver, StorePath};

use crate::links::{self, KnownLinks, LinkListing};
use crate::refusal::CollectError;
use crate::tags::{TagEntry, tags_in};
use crate::walk::{REVISIONS, TAGS, below, repository_name};

/// The links of a repository.
#[derive(Debug)]
pub struct StoredRepository {
    /// The name by its directory, which need not be a valid repository name.
    pub name: String,
    pub tags: Vec<TagEntry>,
    pub manifests: LinkListing,
    pub layers: LinkListing,
}

impl StoredRepository {
    /// Reads in the reverse order of a push, so that a push in between leaves no reference without its link.
    pub async fn read(store: &dyn Driver, directory: &StorePath) -> Result<Self, CollectError> {
        let none = KnownLinks::default();
        Ok(Self {
            name: repository_name(directory).to_owned(),
            tags: tags_in(store, &below(directory, TAGS)?).await?,
            manifests: links::revisions(store, &below(directory, REVISIONS)?, &none).await?,
            layers: links::layers(store, directory, none).await?,
        })
    }
}
