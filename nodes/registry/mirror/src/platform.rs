//! Platforms whose images an operator wants: `linux/arm64`, `linux/arm/v7`, or `all`.

use std::collections::HashSet;
use std::fmt;
use std::str::FromStr;

use roadstead_oci::{Digest, Manifest};
use serde::Deserialize;

use crate::error::OperatorError;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WantedPlatform(
    /// `None`: all.
    Option<ImagePlatform>,
);

/// The platform of an image in an index.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(crate) struct ImagePlatform {
    os: String,
    architecture: String,
    variant: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a platform has the form linux/amd64 or linux/arm/v7; `all` stands for every platform")]
pub struct PlatformError;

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

impl ImagePlatform {
    /// Clients leave out the only variant of 64-bit ARM.
    fn variant(&self) -> Option<&str> {
        let variant = self.variant.as_deref();
        variant.filter(|it| !it.is_empty() && (self.architecture.as_str(), *it) != ("arm64", "v8"))
    }

    /// Attestations have the platform `unknown/unknown`.
    fn is_known(&self) -> bool {
        self.os != "unknown"
    }
}

impl WantedPlatform {
    /// The platform of this process.
    pub(crate) fn own() -> Self {
        let architecture = match std::env::consts::ARCH {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        };
        Self(Some(ImagePlatform {
            os: std::env::consts::OS.to_owned(),
            architecture: architecture.to_owned(),
            variant: None,
        }))
    }

    /// An image without a platform runs anywhere, according to its index.
    pub(crate) fn includes(&self, platform: Option<&ImagePlatform>) -> bool {
        let (Some(platform), Self(Some(wanted))) = (platform, self) else {
            return platform.is_none_or(ImagePlatform::is_known);
        };
        let variant = wanted.variant();
        wanted.os == platform.os
            && wanted.architecture == platform.architecture
            && (variant.is_none() || variant == platform.variant())
    }
}

impl FromStr for WantedPlatform {
    type Err = PlatformError;

    fn from_str(text: &str) -> Result<Self, PlatformError> {
        if text == "all" {
            return Ok(Self(None));
        }
        let is_word = |part: &&str| {
            !part.is_empty() && part.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_')
        };
        let parts: Vec<&str> = text.split('/').collect();
        if !matches!(parts.len(), 2 | 3) || !parts.iter().all(is_word) {
            return Err(PlatformError);
        }
        Ok(Self(Some(ImagePlatform {
            os: parts[0].to_owned(),
            architecture: parts[1].to_owned(),
            variant: parts.get(2).map(|variant| (*variant).to_owned()),
        })))
    }
}

impl fmt::Display for ImagePlatform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.os, self.architecture)?;
        match self.variant.as_deref() {
            Some(variant) if !variant.is_empty() => write!(f, "/{variant}"),
            _ => Ok(()),
        }
    }
}

impl fmt::Display for WantedPlatform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            None => f.write_str("all"),
            Some(platform) => platform.fmt(f),
        }
    }
}

roadstead_oci::serialized_as_text!(WantedPlatform);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn platforms_are_compared_as_clients_do() {
        let includes = |wanted: &str, present: &str| {
            let [wanted, present]: [WantedPlatform; 2] =
                [wanted, present].map(|platform| platform.parse().unwrap());
            wanted.includes(present.0.as_ref())
        };
        assert!(includes("linux/arm64", "linux/arm64/v8"));
        assert!(includes("linux/arm64/v8", "linux/arm64"));
        assert!(includes("linux/arm", "linux/arm/v6"));
        assert!(!includes("linux/arm/v7", "linux/arm/v6"));
        assert!(!includes("linux/amd64", "windows/amd64"));
        assert!(includes("all", "linux/s390x") && !includes("all", "unknown/unknown"));
        for wrong in ["", "linux", "linux/", "/amd64", "a/b/c/d", "linux/amd 64"] {
            assert_eq!(
                wrong.parse::<WantedPlatform>(),
                Err(PlatformError),
                "{wrong}"
            );
        }
    }
}
