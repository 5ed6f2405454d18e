//! Reads the tags of a repository.

use std::time::SystemTime;

use roadstead_oci::{Digest, Name, Tag};
use roadstead_storage_driver::{
    DirectoryEntry, Driver, Optional as _, ScanContent, StoreError, StorePath, layout,
};

/// A tag whose link exists. The link may be damaged; the caller decides what that means.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TagEntry {
    /// Another program may have written a name that is no valid tag.
    pub name: String,
    /// `None` if the link holds no digest.
    pub target: Option<Digest>,
    pub modified: Option<SystemTime>,
}

impl TagEntry {
    pub fn tag(&self) -> Option<Tag> {
        self.name.parse().ok()
    }

    /// The tag, its target and its time, if a client can pull it.
    pub fn valid(self) -> Option<(Tag, Digest, Option<SystemTime>)> {
        Some((self.tag()?, self.target?, self.modified))
    }
}

/// All tags of a repository, in no order.
pub async fn read_tags(store: &dyn Driver, name: &Name) -> Result<Vec<TagEntry>, StoreError> {
    tags_in(store, &layout::tags(name)).await
}

pub(crate) async fn tags_in(
    store: &dyn Driver,
    tags: &StorePath,
) -> Result<Vec<TagEntry>, StoreError> {
    let read = ScanContent::All(layout::LINK_LIMIT);
    let entries = store.scan(tags, layout::CURRENT_LINK, read).await?;
    let tags = entries.into_iter().filter_map(|entry| {
        let file = entry.file?;
        Some(TagEntry {
            name: entry.name,
            target: file.content.as_deref().and_then(layout::link_target),
            modified: file.modified,
        })
    });
    Ok(tags.collect())
}

/// The first tags after a name, in byte order. Without its link a tag is left out: a push is writing it, or was interrupted.
pub async fn list_tags(
    store: &dyn Driver,
    name: &Name,
    after: Option<&str>,
    limit: usize,
) -> Result<Vec<Tag>, StoreError> {
    let (directory, mut tags) = (layout::tags(name), Vec::<Tag>::new());
    let (mut after, mut step) = (after.map(str::to_owned), limit);
    while step > 0 {
        let names = store.list_holding(&directory, layout::CURRENT_LINK, after.as_deref(), step);
        let names = names.await?;
        let linked = names.iter().filter(|(_, has_link)| *has_link);
        tags.extend(linked.filter_map(|(name, _)| name.parse().ok()));
        if names.len() < step {
            break;
        }
        after = names.last().map(|(name, _)| name.clone());
        step = limit.saturating_sub(tags.len());
    }
    Ok(tags)
}

/// Cheaper than [`list_tags`], since it does not check the links: some of the names may not be tags.
pub async fn tag_names(
    store: &dyn Driver,
    name: &Name,
    after: Option<&str>,
    limit: usize,
) -> Result<Vec<DirectoryEntry>, StoreError> {
    let names = store.list(&layout::tags(name), after, limit).await;
    Ok(names.optional()?.unwrap_or_default())
}

/// The first [`tag_names`] of each of these repositories.
pub async fn tag_names_of_each(
    store: &dyn Driver,
    names: &[Name],
    limit: usize,
) -> Result<Vec<Vec<DirectoryEntry>>, StoreError> {
    let directories: Vec<_> = names.iter().map(layout::tags).collect();
    store.list_each(&directories, limit).await
}
