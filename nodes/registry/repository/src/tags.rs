//! Reads the tags of a repository.

use std::time::SystemTime;

use roadstead_oci::{Digest, Name, Tag};
use roadstead_storage_driver::{Driver, ScanContent, StoreError, layout};

/// A tag that has its link. A damaged one is reported too, and the caller decides about it.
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
}

/// All tags of a repository, in no order.
pub async fn read_tags(store: &dyn Driver, name: &Name) -> Result<Vec<TagEntry>, StoreError> {
    let (directory, read) = (layout::tags(name), ScanContent::All(layout::LINK_LIMIT));
    let entries = store.scan(&directory, layout::CURRENT_LINK, read).await?;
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
