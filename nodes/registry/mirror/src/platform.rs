//! Chooses the images of an index by their platforms.

use std::collections::HashSet;

use roadstead_commands::{ImagePlatform, WantedPlatform};
use roadstead_oci::{Digest, Manifest};
use serde::Deserialize;

use crate::error::OperatorError;

/// An image of an index.
#[derive(Debug, Deserialize)]
pub(crate) struct PlatformImage {
    pub(crate) digest: Digest,
    platform: Option<ImagePlatform>,
}

#[derive(Deserialize)]
struct IndexDocument {
    #[serde(default)]
    manifests: Vec<PlatformImage>,
}

/// The images of an index with their platforms, without attestations.
pub(crate) fn images_of(index: &[u8]) -> Vec<PlatformImage> {
    let document = serde_json::from_slice::<IndexDocument>(index);
    let mut images = document.map_or_else(|_no_index| Vec::new(), |index| index.manifests);

    if let Ok(index) = Manifest::parse(index, None) {
        let platforms: HashSet<_> = index.platforms().map(|entry| &entry.digest).collect();
        images.retain(|image| platforms.contains(&image.digest));
    }
    images
}

/// The images of an index for these platforms. Each platform has to be there.
pub(crate) fn chosen_images(
    images: &[PlatformImage],
    wanted: &[WantedPlatform],
) -> Result<Vec<Digest>, OperatorError> {
    let matches =
        |wanted: &WantedPlatform, image: &PlatformImage| wanted.includes(image.platform.as_ref());

    for wanted in wanted {
        if !images.is_empty() && !images.iter().any(|image| matches(wanted, image)) {
            let present = images.iter().filter_map(|image| image.platform.as_ref());
            let present: Vec<String> = present.map(ToString::to_string).collect();
            return Err(OperatorError::NoPlatform {
                wanted: wanted.to_string(),
                present: present.join(", "),
            });
        }
    }

    let chosen = images
        .iter()
        .filter(|image| wanted.iter().any(|wanted| matches(wanted, image)));
    Ok(chosen.map(|image| image.digest.clone()).collect())
}

impl PlatformImage {
    /// Whether one of these images is for the same platform.
    pub(crate) fn has_platform_among(&self, images: &[Self]) -> bool {
        let Some(own) = self.platform.as_ref().filter(|own| own.is_known()) else {
            return false;
        };
        let mut others = images.iter().filter_map(|image| image.platform.as_ref());
        others.any(|other| {
            own.os == other.os
                && own.architecture == other.architecture
                && own.variant() == other.variant()
        })
    }
}
