//! The displayed fields of a manifest. Unlike a push, the parser accepts anything that other registries stored.

use std::collections::BTreeMap;
use std::time::SystemTime;

use roadstead_oci::Digest;
use serde::Deserialize;

use crate::config::{DeclaredPlatform, ImageConfig, ImageProperty, creation_time};
use crate::text::{NAME, shown};

/// In an index, BuildKit gives attestations the platform `unknown/unknown`.
const NO_PLATFORM: &str = "unknown";

/// The configuration of a cache that `BuildKit` exports.
pub(crate) const BUILD_CACHE: &str = "application/vnd.buildkit.cacheconfig.v0";

/// The kind of content, as far as it decides which clients can pull it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ArtifactKind {
    Image,
    /// Images for several platforms.
    Index,
    HelmChart,
    /// A chart that only other charts use. Its configuration tells, so only [`PageManifest::pulled_as`] gives this.
    HelmLibrary,
    /// An artifact whose layers have no file names, such as a signature. Only [`PageManifest::pulled_as`] gives this.
    Nameless,
    Model(ModelFormat),
    /// Its artifact type.
    Other(String),
}

/// The ways in which tools pack a machine learning model.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ModelFormat {
    Ollama,
    ModelPack,
    Docker,
}

/// A layer or a configuration.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ContentLink {
    #[serde(default)]
    pub media_type: String,
    pub digest: Digest,
    #[serde(default)]
    pub size: u64,
    annotations: Option<LinkAnnotations>,
}

/// The annotations of a descriptor that say what it is. Others, such as certificates, are long.
#[derive(Debug, Clone, Deserialize)]
struct LinkAnnotations {
    #[serde(rename = "org.opencontainers.image.title")]
    title: Option<String>,
    #[serde(rename = "org.cncf.model.filepath")]
    model_file: Option<String>,
    #[serde(rename = "predicateType")]
    cosign_predicate: Option<String>,
    #[serde(rename = "in-toto.io/predicate-type")]
    predicate: Option<String>,
    #[serde(rename = "vnd.docker.reference.digest")]
    attested: Option<String>,
}

impl ContentLink {
    /// The name of the file that was pushed.
    pub(crate) fn title(&self) -> Option<&str> {
        let named = self.annotations.as_ref()?;
        named.title.as_deref().or(named.model_file.as_deref())
    }

    /// The type of the in-toto statement in it.
    pub(crate) fn predicate(&self) -> Option<&str> {
        let named = self.annotations.as_ref()?;
        named
            .predicate
            .as_deref()
            .or(named.cosign_predicate.as_deref())
    }
}

/// A manifest in an index.
#[derive(Debug, Clone)]
pub(crate) struct ImageLink {
    pub digest: Digest,
    /// `linux/arm64/v8`. Absent for attestations and other content that no platform runs.
    pub platform: Option<String>,
    /// Whether it holds the attestations of a build.
    pub is_attestation: bool,
    /// The image of the same index that these are about.
    pub attested: Option<Digest>,
}

/// A parsed manifest.
#[derive(Debug, Clone)]
pub(crate) struct PageManifest {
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
    #[serde(rename = "mediaType")]
    media_type: Option<String>,
    digest: Digest,
    size: Option<u64>,
    platform: Option<DeclaredPlatform>,
    annotations: Option<LinkAnnotations>,
}

impl PageManifest {
    /// `None` for a document that is no manifest of version 2.
    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        let mut document: ManifestDocument = serde_json::from_slice(bytes).ok()?;
        document.unpack_build_cache();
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

    pub(crate) fn annotation(&self, name: &str) -> Option<&str> {
        let found = self.annotations.iter().find(|it| it.name == name);
        found.map(|it| it.value.as_str())
    }

    pub(crate) fn created(&self) -> Option<SystemTime> {
        creation_time(self.annotation("org.opencontainers.image.created")?)
    }

    /// The manifests of an index, without attestations.
    pub(crate) fn platforms(&self) -> impl Iterator<Item = &ImageLink> + Clone {
        self.images.iter().filter(|image| !image.is_attestation)
    }

    pub(crate) fn pulled_as(&self, config: Option<&ImageConfig>) -> ArtifactKind {
        let is_library = config.is_some_and(|config| config.is_library_chart);
        let has_files = self.layers.iter().any(|layer| layer.title().is_some());
        match &self.kind {
            ArtifactKind::HelmChart if is_library => ArtifactKind::HelmLibrary,
            ArtifactKind::Other(_) if !has_files => ArtifactKind::Nameless,
            kind => kind.clone(),
        }
    }

    /// The kind whose clients pull an index with this manifest as its first platform. Container engines refuse artifacts.
    pub(crate) fn kind_of_its_index(&self) -> ArtifactKind {
        match self.kind {
            ArtifactKind::Image | ArtifactKind::Index => ArtifactKind::Index,
            _ => ArtifactKind::Other(String::new()),
        }
    }

    /// Whether it is what a repository is for, rather than an attachment or the cache of a build.
    pub(crate) fn is_product(&self) -> bool {
        match self.kind {
            ArtifactKind::Index => self.platforms().any(|it| it.platform.is_some()),
            ArtifactKind::Other(_) => false,
            _ => self.subject.is_none(),
        }
    }

    /// The bytes that a client without any of them downloads, besides the manifest.
    pub(crate) fn size(&self) -> u64 {
        let content = self.layers.iter().chain(&self.config);
        content.fold(0, |sum: u64, link| sum.saturating_add(link.size))
    }
}

impl ManifestDocument {
    /// The older form of a build's cache is an index that lists layers and a configuration.
    fn unpack_build_cache(&mut self) {
        let is_config = |it: &IndexEntry| it.media_type.as_deref() == Some(BUILD_CACHE);
        let Some(entries) = self.manifests.take_if(|it| it.iter().any(is_config)) else {
            return;
        };
        for entry in entries {
            let link = ContentLink {
                media_type: entry.media_type.unwrap_or_default(),
                digest: entry.digest,
                size: entry.size.unwrap_or_default(),
                annotations: None,
            };
            if link.media_type == BUILD_CACHE {
                self.config = Some(link);
            } else {
                self.layers.get_or_insert_default().push(link);
            }
        }
    }

    fn kind(&self) -> ArtifactKind {
        if self.manifests.is_some() {
            return ArtifactKind::Index;
        }
        let config = self.config.as_ref();
        let config = config.map_or("", |config| config.media_type.as_str());
        let layers = || {
            self.layers
                .iter()
                .flatten()
                .map(|it| it.media_type.as_str())
        };
        if layers().any(|it| it.starts_with("application/vnd.ollama.image.")) {
            return ArtifactKind::Model(ModelFormat::Ollama);
        }
        match (self.artifact_type.as_deref(), config) {
            (Some("application/vnd.cncf.model.manifest.v1+json"), _)
            | (_, "application/vnd.cncf.model.config.v1+json") => {
                ArtifactKind::Model(ModelFormat::ModelPack)
            }
            _ if config.starts_with("application/vnd.docker.ai.model.config.") => {
                ArtifactKind::Model(ModelFormat::Docker)
            }
            (_, "application/vnd.cncf.helm.config.v1+json") => ArtifactKind::HelmChart,
            (
                None | Some(""),
                ""
                | "application/vnd.oci.image.config.v1+json"
                | "application/vnd.docker.container.image.v1+json",
            ) => match layers().next().filter(|it| is_document(it)) {
                Some(document) => ArtifactKind::Other(shown(document, NAME)),
                None => ArtifactKind::Image,
            },
            (Some(own), _) if !own.is_empty() => ArtifactKind::Other(shown(own, NAME)),
            (_, config) => ArtifactKind::Other(shown(config, NAME)),
        }
    }
}

/// cosign and `BuildKit` store documents with the configuration of an image, so that old registries accept them.
fn is_document(layer: &str) -> bool {
    layer.starts_with("text/") || layer.ends_with("json") || layer.ends_with("xml")
}

impl From<IndexEntry> for ImageLink {
    fn from(entry: IndexEntry) -> Self {
        let is_attestation = entry
            .platform
            .as_ref()
            .is_some_and(|it| it.os == NO_PLATFORM);
        let named = entry.platform.filter(|_| !is_attestation);
        Self {
            digest: entry.digest,
            platform: named.map(DeclaredPlatform::name),
            is_attestation,
            attested: entry.annotations.and_then(|it| it.attested?.parse().ok()),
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
                {"digest":"DIGEST","platform":{"os":"linux","architecture":"arm","variant":"v7","os.version":null}},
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
