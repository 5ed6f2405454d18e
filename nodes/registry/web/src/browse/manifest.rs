//! Manifests and configurations, read past the cache for pulls.

use roadstead_content::{ManifestContent, RegistryError};
use roadstead_oci::{Digest, Name};
use roadstead_storage_driver::layout;

use super::Browser;
use crate::about::parse_config;
use crate::config::ImageConfig;
use crate::manifest::{ArtifactKind, PageManifest};

/// Bytes of a configuration. Those of images with a long history have some tens of kilobytes.
const CONFIG_BYTES: usize = 1 << 20;

impl Browser {
    /// `None` if the repository does not contain it, or if it is no manifest of version 2.
    pub(super) async fn page_manifest(
        &self,
        name: &Name,
        digest: &Digest,
    ) -> Result<Option<PageManifest>, RegistryError> {
        let bytes = self.manifest_bytes(name, digest).await?;
        Ok(bytes.and_then(|bytes| PageManifest::parse(&bytes)))
    }

    /// `None` if the repository does not contain it.
    pub(super) async fn manifest_bytes(
        &self,
        name: &Name,
        digest: &Digest,
    ) -> Result<Option<ManifestContent>, RegistryError> {
        match self.backend.linked_manifest(name, digest).await? {
            Some(stored) => self.content.manifests.reader.peek(&stored).await,
            None => Ok(None),
        }
    }

    /// `None` for other content than images, charts and models, and for a configuration that is missing or too long.
    pub(super) async fn image_config(
        &self,
        name: &Name,
        manifest: &PageManifest,
    ) -> Result<Option<ImageConfig>, RegistryError> {
        let config = manifest.config.as_ref();
        let Some(config) = config.filter(|_| !matches!(manifest.kind, ArtifactKind::Other(_)))
        else {
            return Ok(None);
        };
        let Some(stored) = self.backend.linked_blob(name, &config.digest).await? else {
            return Ok(None);
        };
        let data = layout::blob_data(&stored);
        let bytes = self.backend.store.get_lenient(&data, CONFIG_BYTES).await?;
        Ok(bytes.and_then(|bytes| parse_config(&manifest.kind, &bytes)))
    }
}
