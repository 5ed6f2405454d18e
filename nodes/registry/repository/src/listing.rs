//! Lists the manifests and then the tags of a repository. A push writes them in that order, so an image does not look
//! untagged for longer than it is.

use std::collections::BTreeMap;

use roadstead_oci::{Digest, Name};
use roadstead_storage_driver::{Driver, ScanContent, ScannedEntry, StorePath, layout};

use crate::links::{self, KnownLinks, LinkListing, LinkTarget, RepositoryLink};
use crate::refusal::{CollectError, CollectRefusal, DamagedEntry};
use crate::revisions::read_revisions;
use crate::tags::read_tags;
use crate::walk::{self, REVISIONS, TAGS, below};

#[derive(Default)]
pub(crate) struct Listing {
    pub(crate) revisions: LinkListing,
    pub(crate) tags: BTreeMap<String, Digest>,
    pub(crate) unreadable: Vec<DamagedEntry>,
    pub(crate) unreadable_tags: Vec<DamagedEntry>,
}

impl Listing {
    /// A cheap listing: it assumes that each link to a manifest is intact, and looks for no misnamed directories.
    pub(crate) async fn quick(store: &dyn Driver, name: &Name) -> Result<Self, CollectError> {
        let mut listing = Self::default();
        for (name, modified) in read_revisions(store, name).await? {
            listing.revisions.links.push(RepositoryLink {
                name,
                target: LinkTarget::Name,
                modified,
            });
        }
        for tag in read_tags(store, name).await? {
            if let Some(target) = tag.target {
                listing.tags.insert(tag.name, target);
            } else {
                let torn = CollectRefusal::TornLink.entry(&tag.name);
                listing.unreadable_tags.push(torn);
            }
        }
        Ok(listing)
    }

    /// Lists the links to manifests, including those below a misspelt `_manifests` or `revisions` directory.
    pub(crate) async fn of_manifests(
        store: &dyn Driver,
        repository: &StorePath,
        known: &KnownLinks,
    ) -> Result<Self, CollectError> {
        let (mut listing, directory) = (Self::default(), below(repository, REVISIONS)?);
        listing.revisions = links::revisions(store, &directory, known).await?;
        if listing.revisions.links.is_empty()
            && let Some(mut found) = walk::misnamed(store, repository, REVISIONS).await?
        {
            listing.unreadable = vec![CollectRefusal::Misnamed.entry(&found)];
            if found.parent().as_ref() == Some(repository) {
                found = below(&found, "revisions")?;
            }
            match links::revisions(store, &found, &KnownLinks::default()).await {
                // A client may have given such a name to a nested repository.
                Err(CollectError::Refused { .. }) => {}
                listed => listing.revisions = listed?,
            }
        }
        Ok(listing)
    }

    /// A thorough listing, which misses no entry that may keep a manifest. `links` are known from the last listing.
    pub(crate) async fn strict(
        store: &dyn Driver,
        repository: &StorePath,
        links: &KnownLinks,
    ) -> Result<Self, CollectError> {
        let mut listing = Self::of_manifests(store, repository, links).await?;
        let directory = &below(repository, TAGS)?;
        let read = ScanContent::All(layout::LINK_LIMIT);
        let leaves = store.scan(directory, layout::CURRENT_LINK, read).await?;
        if leaves.is_empty() {
            walk::entries(store, directory).await?;
        }
        for leaf in leaves {
            match read_tag(store, directory, &leaf).await {
                Ok(target) => listing.tags.extend(target.map(|it| (leaf.name, it))),
                Err(error) => listing.unreadable_tags.push(error.into_entry()?),
            }
        }
        let has_manifests = !listing.revisions.links.is_empty() && listing.unreadable.is_empty();
        if has_manifests && listing.tags.is_empty() {
            let found = walk::misnamed(store, repository, TAGS).await?;
            let found = found.map(|it| CollectRefusal::Misnamed.entry(&it));
            listing.unreadable_tags.extend(found);
        }
        Ok(listing)
    }
}

async fn read_tag(
    store: &dyn Driver,
    directory: &StorePath,
    leaf: &ScannedEntry,
) -> Result<Option<Digest>, CollectError> {
    let tag = walk::directory(store, directory, &leaf.name, leaf.is_directory).await?;
    let Some(tag) = tag else { return Ok(None) };
    let link = below(&tag, layout::CURRENT_LINK)?;
    match &leaf.file {
        None => match walk::misnamed(store, &tag, layout::CURRENT_LINK).await? {
            Some(found) => Err(CollectRefusal::Misnamed.at(&found)),
            None => walk::read_link(store, &link).await,
        },
        Some(file) => {
            let target = file.content.as_deref().and_then(layout::link_target);
            target
                .map(Some)
                .ok_or_else(|| CollectRefusal::TornLink.at(&link))
        }
    }
}
