//! The manifests of an image: its own, and those in an index.

use roadstead_oci::{Digest, Manifest, Shape};
use roadstead_util::walk_children_first;

use crate::error::RegistryError;
use crate::manifest_reader::ManifestReader;

impl ManifestReader {
    /// The digests of a manifest and of all manifests below it. A missing or damaged one counts as having none below it.
    pub async fn tree(&self, root: &Digest) -> Result<Vec<Digest>, RegistryError> {
        let read = |digest: Digest| async move {
            let content = self.bytes(&digest).await?;
            let children = match content
                .and_then(|it| Manifest::parse(&it, None).ok())
                .map(|it| it.shape)
            {
                Some(Shape::Index { manifests }) => manifests,
                _ => Vec::new(),
            };
            Ok::<_, RegistryError>((digest, children.into_iter().map(|it| it.digest).collect()))
        };
        Ok(walk_children_first(root, read)
            .await?
            .into_iter()
            .rev()
            .collect())
    }
}
