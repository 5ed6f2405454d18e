//! The manifests of an image: its own, and those in an index.

use std::collections::HashSet;

use roadstead_oci::{Child, Digest, Manifest};

use crate::error::RegistryError;
use crate::manifest_reader::ManifestReader;

impl ManifestReader {
    /// The digests of a manifest and of all manifests below it. A missing or damaged one counts as having none below it.
    pub async fn tree(&self, root: &Digest) -> Result<Vec<Digest>, RegistryError> {
        let (mut found, mut seen) = (vec![root.clone()], HashSet::from([root.clone()]));
        let mut read = 0;
        while let Some(digest) = found.get(read).cloned() {
            read += 1;
            let Some(content) = self.bytes(&digest).await? else {
                continue;
            };
            let Ok(manifest) = Manifest::parse(&content, None) else {
                continue;
            };
            for child in manifest.children() {
                if let Child::Manifest(child) = child
                    && seen.insert(child.digest.clone())
                {
                    found.push(child.digest.clone());
                }
            }
        }
        Ok(found)
    }
}
