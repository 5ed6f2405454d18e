//! The displayed fields of a manifest. Unlike a push, the parser accepts anything that other registries stored.

use std::collections::BTreeMap;

use roadstead_oci::Digest;
use serde::Deserialize;

use crate::config::ImageProperty;
use crate::format::platform_name;

/// Platforms with names of their own in an index: `unknown/unknown` stands for attestations.
const NO_PLATFORM: &str = "unknown";

/// The kind of content, as far as it decides which clients can pull it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ArtifactKind {
    Image,
    /// Images for several platforms.
    Index,
    HelmChart,
    /// Its artifact type.
    Other(String),
}

/// A layer or a configuration.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ContentLink {
    #[serde(default)]
    pub media_type: String,
    pub digest: Digest,
    #[serde(default)]
    pub size: u64,
}

/// A manifest in an index.
#[derive(Debug, Clone)]
pub struct ImageLink {
    pub digest: Digest,
    /// `linux/arm64/v8`. Absent for attestations and other content that no platform runs.
    pub platform: Option<String>,
}

/// A parsed manifest.
#[derive(Debug, Clone)]
pub struct PageManifest {
    pub kind: ArtifactKind,
    pub config: Option<ContentLink>,
    pub layers: Vec<ContentLink>,
    pub images: Vec<ImageLink>,
    pub subject: Option<Digest>,
    pub annotations: Vec<ImageProperty>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ManifestDocument {
    artifact_type: Option<String>,
    config: Option<ContentLink>,
    layers: Option<Vec<ContentLink>>,
    manifests: Option<Vec<IndexEntry>>,
    subject: Option<ContentLink>,
    annotations: Option<BTreeMap<String, String>>,
}

#[derive(Deserialize)]
struct IndexEntry {
    digest: Digest,
    platform: Option<DeclaredPlatform>,
}

#[derive(Deserialize)]
struct DeclaredPlatform {
    #[serde(default)]
    os: String,
    #[serde(default)]
    architecture: String,
    #[serde(default)]
    variant: String,
}

impl PageManifest {
    /// `None` for a document that is no manifest of version 2.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let document: ManifestDocument = serde_json::from_slice(bytes).ok()?;
        if document.config.is_none() && document.manifests.is_none() {
            return None;
        }
        Some(Self {
            kind: document.kind(),
            config: document.config,
            layers: document.layers.unwrap_or_default(),
            images: document
                .manifests
                .unwrap_or_default()
                .into_iter()
                .map(ImageLink::from)
                .collect(),
            subject: document.subject.map(|subject| subject.digest),
            annotations: ImageProperty::all(document.annotations.unwrap_or_default()),
        })
    }

    /// The bytes that a client without any of them downloads, besides the manifest.
    pub fn size(&self) -> u64 {
        let content = self.layers.iter().chain(&self.config);
        content.fold(0, |sum: u64, link| sum.saturating_add(link.size))
    }
}

impl ManifestDocument {
    fn kind(&self) -> ArtifactKind {
        if self.manifests.is_some() {
            return ArtifactKind::Index;
        }
        let config = self.config.as_ref();
        let config = config.map_or("", |config| config.media_type.as_str());
        match (self.artifact_type.as_deref(), config) {
            (_, "application/vnd.cncf.helm.config.v1+json") => ArtifactKind::HelmChart,
            (
                None | Some(""),
                ""
                | "application/vnd.oci.image.config.v1+json"
                | "application/vnd.docker.container.image.v1+json",
            ) => ArtifactKind::Image,
            (Some(own), _) if !own.is_empty() => ArtifactKind::Other(own.to_owned()),
            (_, config) => ArtifactKind::Other(config.to_owned()),
        }
    }
}

impl From<IndexEntry> for ImageLink {
    fn from(entry: IndexEntry) -> Self {
        let platform = entry.platform.filter(|named| named.os != NO_PLATFORM);
        Self {
            digest: entry.digest,
            platform: platform
                .map(|named| platform_name(&named.os, &named.architecture, &named.variant)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> PageManifest {
        let digest = format!("sha256:{}", "0".repeat(64));
        PageManifest::parse(text.replace("DIGEST", &digest).as_bytes()).unwrap()
    }

    #[test]
    fn an_index_names_the_platforms_of_its_images() {
        let index = parse(
            r#"{"manifests":[
                {"digest":"DIGEST","platform":{"os":"linux","architecture":"arm","variant":"v7"}},
                {"digest":"DIGEST","platform":{"os":"unknown","architecture":"unknown"}}]}"#,
        );
        assert_eq!(index.kind, ArtifactKind::Index);
        let platforms: Vec<Option<&str>> = index
            .images
            .iter()
            .map(|image| image.platform.as_deref())
            .collect();
        assert_eq!(platforms, [Some("linux/arm/v7"), None]);
    }

    #[test]
    fn the_kind_follows_the_artifact_type_and_the_configuration() {
        for (fields, kind) in [
            (r#""config":{"digest":"DIGEST"}"#, ArtifactKind::Image),
            (
                r#""config":{"digest":"DIGEST","mediaType":"application/vnd.cncf.helm.config.v1+json"}"#,
                ArtifactKind::HelmChart,
            ),
            (
                r#""artifactType":"x/y","config":{"digest":"DIGEST","mediaType":"application/vnd.oci.empty.v1+json"}"#,
                ArtifactKind::Other("x/y".to_owned()),
            ),
            (
                r#""config":{"digest":"DIGEST","mediaType":"a/b"}"#,
                ArtifactKind::Other("a/b".to_owned()),
            ),
        ] {
            assert_eq!(parse(&format!("{{{fields}}}")).kind, kind, "{fields}");
        }
        assert!(PageManifest::parse(b"{}").is_none());
        assert!(PageManifest::parse(b"no manifest").is_none());
    }
}
