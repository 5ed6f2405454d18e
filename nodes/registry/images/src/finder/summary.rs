//! The little that a search keeps of a manifest. Without I/O.

use roadstead_oci::{Digest, Manifest, References, Shape};
use serde::Deserialize;

use super::{DigestRole, SoughtDigest};

/// The media types of configurations that name a platform.
const IMAGE_CONFIGS: [&str; 2] = [
    "application/vnd.oci.image.config.v1+json",
    "application/vnd.docker.container.image.v1+json",
];

/// Longer than any real platform. A client chooses the text.
const LONGEST_PLATFORM: usize = 64;

#[derive(Debug, Default)]
pub(super) struct ManifestSummary {
    pub(super) children: Vec<ListedManifest>,
    pub(super) sought_blob: Option<(DigestRole, Digest)>,
    pub(super) image_config: Option<Digest>,
    pub(super) is_referrer: bool,
}

#[derive(Debug)]
pub(super) struct ListedManifest {
    pub(super) digest: Digest,
    pub(super) platform: Option<String>,
}

/// In an entry of an index, and at the top of a configuration.
#[derive(Deserialize)]
struct Platform {
    os: String,
    architecture: String,
    variant: Option<String>,
}

#[derive(Deserialize)]
struct IndexPlatforms {
    manifests: Vec<IndexEntry>,
}

#[derive(Deserialize)]
struct IndexEntry {
    platform: Option<Platform>,
}

impl Platform {
    /// `None` for an attestation, which has `unknown/unknown`.
    fn text(self) -> Option<String> {
        let is_known = !self.os.is_empty() && self.os != "unknown";
        let variant = self.variant.filter(|variant| !variant.is_empty());

        let parts: Vec<String> = [self.os, self.architecture]
            .into_iter()
            .chain(variant)
            .collect();
        let text = parts.join("/");
        let is_plain =
            text.len() <= LONGEST_PLATFORM && text.bytes().all(|byte| byte.is_ascii_graphic());
        (is_known && is_plain).then_some(text)
    }
}

pub(super) fn platform_of_config(bytes: &[u8]) -> Option<String> {
    serde_json::from_slice::<Platform>(bytes).ok()?.text()
}

impl ManifestSummary {
    pub(super) fn of(bytes: &[u8], sought: Option<&SoughtDigest>) -> Self {
        let Ok(manifest) = Manifest::parse(bytes, None) else {
            return Self::of_other_format(bytes, sought);
        };

        let mut summary = Self {
            is_referrer: manifest.subject.is_some(),
            ..Self::default()
        };
        match manifest.shape {
            Shape::Image { config, layers } => {
                let layers = layers
                    .iter()
                    .map(|layer| (DigestRole::Layer, &layer.digest));
                let blobs = layers.chain([(DigestRole::Configuration, &config.digest)]);
                summary.sought_blob = find(blobs, sought);

                let names_platform = IMAGE_CONFIGS.contains(&config.media_type.as_str());
                summary.image_config = names_platform.then_some(config.digest);
            }
            Shape::Index { manifests } => {
                // A parsed manifest lacks the variants.
                let entries = serde_json::from_slice::<IndexPlatforms>(bytes);
                let mut entries = entries.map_or_default(|index| index.manifests).into_iter();
                for listed in manifests {
                    let platform = entries.next().and_then(|entry| entry.platform?.text());
                    let digest = listed.digest;
                    summary.children.push(ListedManifest { digest, platform });
                }
            }
        }
        summary
    }

    /// For a manifest that only another registry accepts: any digest in it may be a layer.
    fn of_other_format(bytes: &[u8], sought: Option<&SoughtDigest>) -> Self {
        let references = References::of(bytes);
        let blobs = references
            .blobs
            .iter()
            .map(|blob| (DigestRole::Layer, blob));
        let children = references.manifests.iter().map(|digest| ListedManifest {
            digest: digest.clone(),
            platform: None,
        });

        Self {
            children: children.collect(),
            sought_blob: find(blobs, sought),
            image_config: None,
            is_referrer: !references.subjects.is_empty(),
        }
    }
}

fn find<'a>(
    mut blobs: impl Iterator<Item = (DigestRole, &'a Digest)>,
    sought: Option<&SoughtDigest>,
) -> Option<(DigestRole, Digest)> {
    let sought = sought?;
    let (role, digest) = blobs.find(|(_role, digest)| sought.matches(digest))?;
    Some((role, digest.clone()))
}
