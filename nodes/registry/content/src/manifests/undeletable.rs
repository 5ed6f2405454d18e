//! Refuses to delete a part of an image whose tag may not be deleted.

use std::collections::HashSet;

use futures::FutureExt as _;
use futures::future::try_join_all;
use roadstead_images::RegistryError;
use roadstead_oci::{Digest, Name};
use roadstead_repository::{TagEntry, read_tags};
use roadstead_storage_driver::layout;
use roadstead_util::walk_children_first;

use super::Manifests;

/// Images read at a time. The subject index is used only for more, since its first search reads the whole repository.
const AT_ONCE: usize = 32;

impl Manifests {
    /// Fails unless clients may delete this manifest or blob.
    pub async fn check_deletable(&self, name: &Name, digest: &Digest) -> Result<(), RegistryError> {
        self.backend.check_deletion()?;
        let rules = self.backend.rules.immutable.get();
        if !rules.has_undeletable_in(name) {
            return Ok(());
        }
        let tags = read_tags(&*self.backend.store, name).await?;
        let mut tags: Vec<_> = tags.into_iter().filter_map(TagEntry::valid).collect();
        // The manifest's own tags come first, so that they refuse the deletion early. Each image is read once.
        tags.sort_by_cached_key(|(tag, image, _)| (image != digest, tag.clone()));
        let mut seen = HashSet::new();
        tags.retain(|(tag, image, _)| {
            rules.is_undeletable(name, tag) && seen.insert(image.clone())
        });
        // The subject index records no layers, so for a layer, or if the index is unavailable, each image is read.
        let (layer, mut index) = (layout::layer_link(name, digest), None);
        if tags.len() > AT_ONCE && !self.backend.exists(&layer).await? {
            index = self.referrers.searched(name, false).await.ok().flatten();
        }
        let index = index.as_ref();
        // Whether the digest is that of this manifest, or of its configuration or a layer.
        let read = move |manifest: Digest| async move {
            let named = match index.and_then(|it| it.references(&manifest)) {
                Some(known) => known,
                None => self.reader.references(&manifest).await?.unwrap_or_default(),
            };
            let is_found = manifest == *digest || named.blobs.contains(digest);
            Ok::<_, RegistryError>((is_found, named.manifests))
        };
        let read = move |manifest: Digest| read(manifest).boxed();
        for tags in tags.chunks(AT_ONCE) {
            let walks = tags.iter().map(|it| walk_children_first(&it.1, read));
            let found = try_join_all(walks).await?;
            if let Some(at) = found.iter().position(|it| it.contains(&true)) {
                return self.tags.check_deletable(name, &tags[at].0);
            }
        }
        Ok(())
    }
}
