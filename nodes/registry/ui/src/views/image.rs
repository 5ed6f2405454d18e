//! An image: what it consists of, how it is configured, and what refers to it.

use std::time::SystemTime;

use askama::Template;
use roadstead_oci::{Digest, Name, Reference, Tag};

use super::{Crumb, last_part, namespaces_above};
use crate::commands::{PullCommand, pull_commands};
use crate::config::{ImageConfig, ImageProperty};
use crate::format;
use crate::frame::Frame;
use crate::manifest::{ArtifactKind, ContentLink, PageManifest};

/// Rows of each table. Indexes and annotations can be as long as a manifest.
const ROWS: usize = 500;

/// A manifest that refers to the image: a signature, an SBOM, a report.
#[derive(Debug)]
pub struct Referrer {
    pub digest: Digest,
    pub artifact_type: String,
    /// The bytes of its manifest.
    pub size: u64,
}

#[derive(Debug, Template)]
#[template(path = "image.html")]
pub struct ImageView<'a> {
    pub frame: &'a Frame,
    pub name: Name,
    /// As in the path: a tag or a digest.
    pub reference: Reference,
    pub digest: Digest,
    pub media_type: String,
    /// When the tag was moved to this image.
    pub pushed: Option<SystemTime>,
    /// `None` for manifests of formats that the page cannot read.
    pub manifest: Option<PageManifest>,
    /// Absent in an index, and for other content than images.
    pub config: Option<ImageConfig>,
    /// The sizes of the images in an index, in its order.
    pub image_sizes: Vec<Option<u64>>,
    /// `None` if they are not known yet.
    pub referrers: Option<Vec<Referrer>>,
    pub more_referrers: bool,
    pub may_delete: bool,
}

/// A row of the table of layers: a step of the build, a layer, or both.
#[derive(Debug)]
struct LayerRow<'a> {
    text: &'a str,
    layer: Option<&'a ContentLink>,
}

/// A row of the table of platforms.
#[derive(Debug)]
struct PlatformRow<'a> {
    digest: &'a Digest,
    platform: &'a str,
    size: Option<u64>,
}

impl ImageView<'_> {
    fn crumbs(&self) -> Vec<Crumb> {
        namespaces_above(&self.name)
    }

    fn repository(&self) -> &str {
        last_part(&self.name)
    }

    fn title(&self) -> String {
        match &self.reference {
            Reference::Tag(tag) => format!("{}:{tag}", last_part(&self.name)),
            Reference::Digest(digest) => {
                format!("{}@{}", last_part(&self.name), format::short(digest))
            }
        }
    }

    fn commands(&self) -> Vec<PullCommand> {
        let kind = self.manifest.as_ref().map(|manifest| &manifest.kind);
        let kind = kind.unwrap_or(&ArtifactKind::Image);
        pull_commands(self.frame, &self.name, &self.reference, kind)
    }

    fn kind(&self) -> &str {
        match self.manifest.as_ref().map(|manifest| &manifest.kind) {
            Some(ArtifactKind::Image) => "Image",
            Some(ArtifactKind::Index) => "Images for several platforms",
            Some(ArtifactKind::HelmChart) => "Helm chart",
            Some(ArtifactKind::Other(kind)) => kind,
            None => &self.media_type,
        }
    }

    fn size(&self) -> Option<u64> {
        let manifest = self.manifest.as_ref()?;
        match manifest.kind {
            ArtifactKind::Index => None,
            _ => Some(manifest.size()),
        }
    }

    fn platforms(&self) -> Vec<PlatformRow<'_>> {
        let images = self.manifest.iter().flat_map(|manifest| &manifest.images);
        let sizes = self.image_sizes.iter().copied();
        let sizes = sizes.chain(std::iter::repeat(None));
        images
            .zip(sizes)
            .take(ROWS)
            .map(|(image, size)| PlatformRow {
                digest: &image.digest,
                platform: image.platform.as_deref().unwrap_or("attestation"),
                size,
            })
            .collect()
    }

    /// The steps of the build with their layers. Without a history that fits, the layers alone.
    fn layers(&self) -> Vec<LayerRow<'_>> {
        let Some(manifest) = &self.manifest else {
            return Vec::new();
        };
        let history = self.config.as_ref().map(|config| config.history.as_slice());
        let history = history.unwrap_or_default();
        let with_layer = history.iter().filter(|step| step.has_layer).count();
        let mut layers = manifest.layers.iter();
        if history.is_empty() || with_layer != manifest.layers.len() {
            return layers
                .take(ROWS)
                .map(|layer| LayerRow {
                    text: &layer.media_type,
                    layer: Some(layer),
                })
                .collect();
        }
        let steps = history.iter().take(ROWS).map(|step| LayerRow {
            text: &step.command,
            layer: step.has_layer.then(|| layers.next()).flatten(),
        });
        steps.collect()
    }

    /// The lists of named values, with their titles.
    fn setting_lists(&self) -> [(&'static str, &[ImageProperty]); 3] {
        let config = self.config.as_ref();
        let manifest = self.manifest.as_ref();
        [
            (
                "Configuration",
                first(config.map_or(&[], |config| &config.settings)),
            ),
            ("Labels", first(config.map_or(&[], |config| &config.labels))),
            (
                "Annotations",
                first(manifest.map_or(&[], |manifest| &manifest.annotations)),
            ),
        ]
    }

    fn tag(&self) -> Option<&Tag> {
        match &self.reference {
            Reference::Tag(tag) => Some(tag),
            Reference::Digest(_) => None,
        }
    }
}

fn first(settings: &[ImageProperty]) -> &[ImageProperty] {
    &settings[..settings.len().min(ROWS)]
}
