//! Platforms whose images an operator wants: `linux/arm64`, `linux/arm/v7`, or `all`.

use std::fmt;
use std::str::FromStr;

use serde::Deserialize;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WantedPlatform(
    /// `None`: all.
    Option<ImagePlatform>,
);

/// The platform of an image in an index.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct ImagePlatform {
    pub os: String,
    pub architecture: String,
    variant: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a platform has the form linux/amd64 or linux/arm/v7; `all` stands for every platform")]
pub struct PlatformError;

impl ImagePlatform {
    /// Clients leave out the only variant of 64-bit ARM.
    pub fn variant(&self) -> Option<&str> {
        let variant = self.variant.as_deref();
        variant.filter(|it| !it.is_empty() && (self.architecture.as_str(), *it) != ("arm64", "v8"))
    }

    /// Attestations have the platform `unknown/unknown`.
    pub fn is_known(&self) -> bool {
        self.os != "unknown"
    }
}

impl WantedPlatform {
    /// The platform of this process.
    pub fn own() -> Self {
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
    pub fn includes(&self, platform: Option<&ImagePlatform>) -> bool {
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
