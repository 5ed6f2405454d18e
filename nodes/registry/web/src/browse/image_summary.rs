//! What lists show of an image. It never changes, so it is remembered: a list costs its manifests once, and the cache for
//! pulls is left alone.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use roadstead_content::RegistryError;
use roadstead_images::ManifestContent;
use roadstead_oci::{Digest, Manifest};
use roadstead_repository::ManifestKey;
use roadstead_storage_driver::layout;
use tokio::time::Instant;

use super::RepositoryReader;
use super::findings::ReportFile;
use crate::about::{About, parse_config};
use crate::attachment::{attachments, chart_signature, label};
use crate::config::ImageConfig;
use crate::manifest::{ArtifactKind, PageManifest};
use crate::text::shown;
use crate::views::marks::Attached;

/// Bytes of a configuration. Those of images with a long history have some tens of kilobytes.
const CONFIG_BYTES: usize = 1 << 20;

/// Images of an index that are read for its size. Docker's official images have about ten.
const IMAGES: usize = 16;

/// A row has room for few platforms, and visitors look for these.
const COMMON_PLATFORMS: [&str; 2] = ["linux/amd64", "linux/arm64"];

/// Bytes of a description.
const DESCRIPTION: usize = 300;

/// A mirror fetches platforms and configurations when a client asks for them, so a summary without one is made again.
const INCOMPLETE_FOR: Duration = Duration::from_secs(10);

/// An image as a row of a list.
#[derive(Debug, Default)]
pub(super) struct ImageSummary {
    /// The kind whose clients pull it. `None` if the manifest is missing or cannot be read.
    pub(super) kind: Option<ArtifactKind>,
    pub(super) label: String,
    pub(super) description: Option<String>,
    /// Bytes of the image, or of the largest image of an index.
    pub(super) size: Option<u64>,
    /// The most common ones first.
    pub(super) platforms: Vec<String>,
    /// The number of all, of which `platforms` has the first.
    pub(super) platform_count: usize,
    /// The images of an index.
    pub(super) parts: Vec<Digest>,
    pub(super) has_more_parts: bool,
    /// What it carries itself: the SBOM of a build, the signature of a chart.
    pub(super) carries: Attached,
    /// The badges that an image gets if this manifest is attached to it.
    pub(super) gives: Attached,
    /// Its files that may be reports about that image.
    pub(super) reports: Vec<ReportFile>,
    pub(super) is_product: bool,
    /// Its own and those of its platforms: a pull of any counts for the image.
    manifests: Vec<ManifestKey>,
    expires: Option<Instant>,
}

impl RepositoryReader {
    pub(super) fn known_summary(&self, digest: &Digest) -> Option<Arc<ImageSummary>> {
        let key = (self.name.clone(), digest.clone());
        let known = self.browser.summaries.lock().get(&key).cloned();
        known.filter(|it| it.expires.is_none_or(|it| it > Instant::now()))
    }

    pub(super) async fn summary(
        &self,

        digest: &Digest,
    ) -> Result<Arc<ImageSummary>, RegistryError> {
        if let Some(known) = self.known_summary(digest) {
            return Ok(known);
        }
        let bytes = self.manifest_bytes(digest).await?;
        let Some(manifest) = bytes.as_ref().and_then(|it| PageManifest::parse(it)) else {
            let label = bytes.and_then(|it| old_format(&Manifest::content_type(&it)));
            let label = label.unwrap_or("unreadable manifest");
            // Not remembered: a mirror and a repaired store add manifests to existing tags.
            return Ok(Arc::new(ImageSummary {
                label: label.to_owned(),
                ..ImageSummary::default()
            }));
        };
        drop(bytes);
        let summary = Arc::new(Box::pin(self.summarize(digest, manifest)).await?);
        let key = (self.name.clone(), digest.clone());
        self.browser.summaries.lock().put(key, Arc::clone(&summary));
        Ok(summary)
    }

    /// `None` if no pull is recorded.
    pub(super) fn last_pull(&self, summary: &ImageSummary) -> Option<SystemTime> {
        let keys = summary.manifests.iter();
        keys.filter_map(|key| self.content.pulls.last_pull(*key))
            .max()
    }

    async fn summarize(
        &self,

        digest: &Digest,
        manifest: PageManifest,
    ) -> Result<ImageSummary, RegistryError> {
        let parts = manifest
            .platforms()
            .take(IMAGES)
            .map(|it| it.digest.clone());
        let parts: Vec<Digest> = parts.collect();
        let manifests = parts.iter().chain([digest]);
        let mut summary = ImageSummary {
            label: label(&manifest),
            manifests: manifests
                .map(|it| ManifestKey::of(&self.name, it))
                .collect(),
            carries: Attached::of(chart_signature(digest, &manifest).as_slice()),
            gives: Attached::of(&attachments(digest, &manifest)),
            reports: ReportFile::all_in(digest, &manifest),
            is_product: manifest.is_product(),
            parts,
            has_more_parts: manifest.platforms().count() > IMAGES,
            ..ImageSummary::default()
        };
        let mut is_complete = true;
        let config = if manifest.kind == ArtifactKind::Index {
            let platforms = manifest.platforms().filter_map(|it| it.platform.clone());
            summary.platforms = platforms.collect();
            summary.platforms.sort_by_key(|platform| {
                !COMMON_PLATFORMS
                    .iter()
                    .any(|common| platform.starts_with(common))
            });
            is_complete = self.add_parts(&manifest, &mut summary).await?;
            None
        } else {
            summary.size = Some(manifest.size());
            self.image_config(&manifest).await?
        };
        let platform = config.as_ref().map(|it| it.platform.clone());
        summary
            .platforms
            .extend(platform.filter(|it| !it.is_empty()));
        summary.platform_count = summary.platforms.len();
        summary.platforms.truncate(IMAGES);
        summary.platforms.shrink_to_fit();

        is_complete &= config.is_some()
            || matches!(manifest.kind, ArtifactKind::Index | ArtifactKind::Other(_));
        summary.description = description(&manifest, config.as_ref()).or(summary.description);
        summary.expires = (!is_complete).then(|| Instant::now() + INCOMPLETE_FOR);
        summary
            .kind
            .get_or_insert_with(|| manifest.pulled_as(config.as_ref()));
        Ok(summary)
    }

    /// Adds what the manifests of an index say. Returns whether the repository has them all.
    async fn add_parts(
        &self,

        index: &PageManifest,
        summary: &mut ImageSummary,
    ) -> Result<bool, RegistryError> {
        let mut is_complete = true;
        let attestations = index.images.iter().filter(|it| it.is_attestation);
        let links = index
            .platforms()
            .take(IMAGES)
            .chain(attestations.take(IMAGES));
        let links: Vec<_> = links.collect();
        for link in links {
            match self.page_manifest(&link.digest).await? {
                None => is_complete = false,
                Some(part) if link.is_attestation => {
                    summary.carries.sbom |= Attached::of(&attachments(&link.digest, &part)).sbom;
                }
                Some(part) if part.kind == ArtifactKind::Index => {}
                Some(part) => {
                    if summary.size.is_none() {
                        let config = self.image_config(&part).await?;
                        summary.kind = Some(part.kind_of_its_index());
                        summary.description = description(&part, config.as_ref());
                    }
                    summary.size = summary.size.max(Some(part.size()));
                }
            }
        }
        Ok(is_complete)
    }
}

/// The name of Docker's first format, which the CNCF registry may have stored.
pub(super) fn old_format(media_type: &str) -> Option<&'static str> {
    let is_schema_1 = media_type.ends_with(".manifest.v1+prettyjws");
    is_schema_1.then_some("Docker schema 1")
}

fn description(manifest: &PageManifest, config: Option<&ImageConfig>) -> Option<String> {
    let about = About::new(&[&manifest.annotations], config);
    about.description.map(|it| shown(&it.value, DESCRIPTION))
}

/// Manifests and configurations, read past the cache for pulls.
impl RepositoryReader {
    /// `None` if the repository does not contain it, or if it is no manifest of version 2.
    pub(super) async fn page_manifest(
        &self,

        digest: &Digest,
    ) -> Result<Option<PageManifest>, RegistryError> {
        let bytes = self.manifest_bytes(digest).await?;
        Ok(bytes.and_then(|bytes| PageManifest::parse(&bytes)))
    }

    /// `None` if the repository does not contain it.
    pub(super) async fn manifest_bytes(
        &self,

        digest: &Digest,
    ) -> Result<Option<ManifestContent>, RegistryError> {
        match self.backend().linked_manifest(&self.name, digest).await? {
            Some(stored) => self.content.manifests.reader.peek(&stored).await,
            None => Ok(None),
        }
    }

    /// `None` for other content than images, charts and models, and for a configuration that is missing or too long.
    pub(super) async fn image_config(
        &self,

        manifest: &PageManifest,
    ) -> Result<Option<ImageConfig>, RegistryError> {
        let config = manifest.config.as_ref();
        let Some(config) = config.filter(|_| !matches!(manifest.kind, ArtifactKind::Other(_)))
        else {
            return Ok(None);
        };
        let linked = self.backend().linked_blob(&self.name, &config.digest);
        let Some(stored) = linked.await? else {
            return Ok(None);
        };
        let data = layout::blob_data(&stored);
        let bytes = self.store().get_lenient(&data, CONFIG_BYTES).await?;
        Ok(bytes.and_then(|bytes| parse_config(&manifest.kind, &bytes)))
    }
}
