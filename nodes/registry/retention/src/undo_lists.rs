//! The lists of removed tags, after their tags can no longer be restored.
//!
//! A list stays until the garbage collection has removed the images in it, since it reads there what it may remove.

use roadstead_content::RegistryError;
use roadstead_metadata_client::Timestamp;
use roadstead_repository::{RemovedTag, removed_tags, store_time};
use roadstead_storage_driver::{StorePath, layout};

use crate::Retention;

impl Retention {
    /// Forgets images that are gone, or are tagged again. To be called after a run, which sees in the lists that
    /// the image of a signature was in the registry. Entries of an unreadable repository stay.
    pub async fn clean_up(&self) -> Result<(), RegistryError> {
        let store = self.store();
        let lists = removed_tags(store).await?;
        if lists.is_empty() {
            return Ok(());
        }
        let now = Timestamp::from(store_time(store).await?);
        for mut list in lists {
            let (mut kept, before) = (Vec::new(), list.tags.len());
            for tag in std::mem::take(&mut list.tags) {
                if now < tag.until || !(self.is_tagged(&tag).await || self.is_collected(&tag).await)
                {
                    kept.push(tag);
                }
            }
            list.tags = kept;
            if list.tags.len() < before {
                list.save(store).await?;
            }
        }
        Ok(())
    }

    /// Whether the garbage collection has removed all released manifests.
    async fn is_collected(&self, tag: &RemovedTag) -> bool {
        let links = tag.released.iter();
        let links = links.map(|digest| layout::revision_link(&tag.repository, digest));
        let links: Vec<StorePath> = links.collect();
        let exist = self.store().which_exist(&links).await;
        exist.is_ok_and(|it| !it.contains(&true))
    }

    /// Whether the tag has the image again, or still.
    async fn is_tagged(&self, tag: &RemovedTag) -> bool {
        let link = layout::tag_current(&tag.repository, &tag.tag);
        matches!(self.content.backend.read_link(&link).await, Ok(Some(it)) if it == tag.digest)
    }
}
