//! Refuses to delete a part of an image whose tag may not be deleted.

use std::collections::HashSet;

use futures::future::try_join_all;
use roadstead_oci::{Digest, Name, References, Tag};
use roadstead_storage_driver::layout;

use super::Manifests;
use crate::error::RegistryError;

/// Images that are read at a time.
const AT_ONCE: usize = 16;

impl Manifests {
    /// Fails unless clients may delete this manifest or blob.
    pub async fn check_deletable(&self, name: &Name, digest: &Digest) -> Result<(), RegistryError> {
        self.backend.check_deletion()?;
        for tags in self.tags.undeletable_tags(name).await?.chunks(AT_ONCE) {
            try_join_all(tags.iter().map(|tag| self.refuse_part(name, tag, digest))).await?;
        }
        Ok(())
    }

    /// Fails if the digest is that of the tag's manifest, or of a platform, a configuration or a layer below it.
    async fn refuse_part(
        &self,
        name: &Name,
        tag: &Tag,
        part: &Digest,
    ) -> Result<(), RegistryError> {
        let root = self
            .backend
            .read_link(&layout::tag_current(name, tag))
            .await?;
        let (mut pending, mut seen) = (Vec::from_iter(root), HashSet::new());
        while let Some(digest) = pending.pop() {
            let content = self.reader.peek(&digest).await?;
            let references = content.map(|it| References::of(&it)).unwrap_or_default();
            if digest == *part || references.blobs.contains(part) {
                return self.tags.check_deletable(name, tag);
            }
            let children = references.manifests.into_iter();
            pending.extend(children.filter(|child| seen.insert(child.clone())));
        }
        Ok(())
    }
}
