//! An image with its configuration and its referrers.

use std::time::{Duration, SystemTime};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_content::{Missing, ReferrersQuery, RegistryError};
use roadstead_oci::{Digest, Manifest, Name, Reference};
use roadstead_storage_driver::layout;
use tokio::time::timeout;

use super::Browser;
use crate::{ImageConfig, PageManifest, Referrer};

/// Bytes of a configuration. Those of images with a long history have some tens of kilobytes.
const CONFIG_BYTES: usize = 1 << 20;

/// Images of an index whose sizes are read, and the number that is read at a time.
const SIZES: usize = 64;
const AT_ONCE: usize = 8;

/// Referrers that a page shows.
const REFERRERS: usize = 50;

/// The first search after a start reads all manifests of a repository. It continues where it stopped.
const REFERRERS_WITHIN: Duration = Duration::from_secs(1);

/// The displayed details of one image.
#[derive(Debug)]
pub struct ImageContent {
    pub digest: Digest,
    pub media_type: String,
    /// When the tag was moved to this image.
    pub pushed: Option<SystemTime>,
    pub manifest: Option<PageManifest>,
    pub config: Option<ImageConfig>,
    /// The sizes of the first images of an index.
    pub image_sizes: Vec<Option<u64>>,
    /// `None` if they are not known yet.
    pub referrers: Option<Vec<Referrer>>,
    pub more_referrers: bool,
}

impl Browser {
    pub async fn image(
        &self,
        name: &Name,
        reference: &Reference,
    ) -> Result<ImageContent, RegistryError> {
        let unknown = |why| RegistryError::manifest_unknown(name, reference, why);
        let (digest, pushed) = match reference {
            Reference::Digest(digest) => (digest.clone(), None),
            Reference::Tag(tag) => {
                let link = layout::tag_current(name, tag);
                let digest = self.backend.read_link(&link).await?;
                let digest = digest.ok_or_else(|| unknown(Missing::TagUnknown))?;
                (digest, self.backend.store.modified(&link).await?)
            }
        };
        let bytes = self.manifest_bytes(name, &digest).await?;
        let bytes = bytes.ok_or_else(|| unknown(Missing::NotInRepository))?;
        let manifest = PageManifest::parse(&bytes);
        let media_type = Manifest::content_type(&bytes).into_owned();
        drop(bytes);
        let (config, image_sizes) = match &manifest {
            Some(manifest) => (
                self.image_config(name, manifest).await?,
                self.image_sizes(name, manifest).await?,
            ),
            None => (None, Vec::new()),
        };
        let (referrers, more_referrers) = self.referrers(name, &digest).await?;
        Ok(ImageContent {
            digest,
            media_type,
            pushed,
            manifest,
            config,
            image_sizes,
            referrers,
            more_referrers,
        })
    }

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
    async fn manifest_bytes(
        &self,
        name: &Name,
        digest: &Digest,
    ) -> Result<Option<roadstead_content::ManifestContent>, RegistryError> {
        match self.backend.linked_manifest(name, digest).await? {
            Some(stored) => self.content.manifests.reader.peek(&stored).await,
            None => Ok(None),
        }
    }

    /// `None` for other content than images, and for a configuration that is missing or too long.
    pub(super) async fn image_config(
        &self,
        name: &Name,
        manifest: &PageManifest,
    ) -> Result<Option<ImageConfig>, RegistryError> {
        let Some(config) = &manifest.config else {
            return Ok(None);
        };
        let Some(stored) = self.backend.linked_blob(name, &config.digest).await? else {
            return Ok(None);
        };
        let data = layout::blob_data(&stored);
        let bytes = self.backend.store.get_lenient(&data, CONFIG_BYTES).await?;
        Ok(bytes.and_then(|bytes| ImageConfig::parse(&bytes)))
    }

    async fn image_sizes(
        &self,
        name: &Name,
        manifest: &PageManifest,
    ) -> Result<Vec<Option<u64>>, RegistryError> {
        let images = manifest.images.iter().take(SIZES);
        let sizes: Vec<_> = images
            .map(|image| self.image_size(name, &image.digest))
            .collect();
        stream::iter(sizes).buffered(AT_ONCE).try_collect().await
    }

    async fn referrers(
        &self,
        name: &Name,
        subject: &Digest,
    ) -> Result<(Option<Vec<Referrer>>, bool), RegistryError> {
        let query = ReferrersQuery {
            subject,
            artifact_type: None,
            last: None,
            limit: REFERRERS,
        };
        let listed = timeout(REFERRERS_WITHIN, self.content.referrers.list(name, query)).await;
        let Ok(listed) = listed else {
            return Ok((None, false));
        };
        let page = listed?;
        let referrers = page.items.into_iter().map(|found| Referrer {
            artifact_type: found
                .artifact_type
                .filter(|kind| !kind.is_empty())
                .unwrap_or(found.media_type),
            digest: found.digest,
            size: found.size,
        });
        Ok((Some(referrers.collect()), page.more))
    }
}
