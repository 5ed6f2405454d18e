//! Refuses to delete a part of an image whose tag may not be deleted.

use std::collections::HashSet;

use futures::FutureExt as _;
use futures::future::try_join_all;
use roadstead_oci::{Digest, Name, References};
use roadstead_repository::{TagEntry, read_tags};
use roadstead_util::walk_children_first;

use super::Manifests;
use crate::error::RegistryError;

/// Images that are read at a time.
const AT_ONCE: usize = 16;

impl Manifests {
    /// Fails unless clients may delete this manifest or blob.
    pub async fn check_deletable(&self, name: &Name, digest: &Digest) -> Result<(), RegistryError> {
        self.backend.check_deletion()?;
        let rules = &self.backend.immutable;
        if !rules.has_undeletable_in(name) {
            return Ok(());
        }
        let tags = read_tags(&*self.backend.store, name).await?;
        let mut tags: Vec<_> = tags.into_iter().filter_map(TagEntry::valid).collect();
        // The manifest's own tag refuses before other images are read, and each image is read once.
        tags.sort_by_cached_key(|(tag, image, _)| (image != digest, tag.clone()));
        let mut seen = HashSet::new();
        tags.retain(|(tag, image, _)| {
            rules.is_undeletable(name, tag) && seen.insert(image.clone())
        });
        for tags in tags.chunks(AT_ONCE) {
            let found = try_join_all(tags.iter().map(|it| self.has_part(&it.1, digest))).await?;
            if let Some(((tag, ..), _)) = tags.iter().zip(found).find(|(_, found)| *found) {
                return self.tags.check_deletable(name, tag);
            }
        }
        Ok(())
    }

    /// Whether the digest is that of the image, or of a platform, a configuration or a layer below it.
    async fn has_part(&self, image: &Digest, part: &Digest) -> Result<bool, RegistryError> {
        let read = |digest: Digest| async move {
            let content = self.reader.peek(&digest).await?;
            let references = content.map(|it| References::of(&it)).unwrap_or_default();
            let is_found = digest == *part || references.blobs.contains(part);
            Ok::<_, RegistryError>((is_found, references.manifests))
        };
        let found = walk_children_first(image, |it| read(it).boxed()).await?;
        Ok(found.contains(&true))
    }
}
