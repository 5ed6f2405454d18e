//! What an image, a chart or a model says about itself.

use serde_json::Value;

use crate::config::{ImageConfig, ImageProperty};
use crate::manifest::{ArtifactKind, ModelFormat};

const DESCRIPTION: &str = "Description";
const REVISION: &str = "Revision";

/// Facts with the endings of their keys: that of the OCI image specification, and that of the older Label Schema.
const LABELS: [(&str, &str, &str); 5] = [
    (DESCRIPTION, "description", "description"),
    ("Version", "version", "version"),
    ("Source", "source", "vcs-url"),
    (REVISION, "revision", "vcs-ref"),
    ("Licence", "licenses", "license"),
];

/// Facts with their JSON pointers in a configuration.
type FactPointers = &'static [(&'static str, &'static str)];

/// Helm stores `Chart.yaml` as the configuration.
const CHART: FactPointers = &[
    (DESCRIPTION, "/description"),
    ("Version", "/version"),
    ("App version", "/appVersion"),
    ("Source", "/sources/0"),
    ("Licence", "/annotations/artifacthub.io~1license"),
    ("Kubernetes", "/kubeVersion"),
];

const MODEL_PACK: FactPointers = &[
    (DESCRIPTION, "/descriptor/description"),
    ("Version", "/descriptor/version"),
    ("Source", "/descriptor/sourceURL"),
    ("Licence", "/descriptor/licenses"),
    ("Family", "/descriptor/family"),
    ("Parameters", "/config/paramSize"),
    ("Precision", "/config/precision"),
    ("Quantization", "/config/quantization"),
    ("Format", "/config/format"),
];

const OLLAMA: FactPointers = &[
    ("Family", "/model_family"),
    ("Parameters", "/model_type"),
    ("Quantization", "/file_type"),
    ("Format", "/model_format"),
];

const DOCKER_MODEL: FactPointers = &[
    ("Family", "/config/architecture"),
    ("Parameters", "/config/parameters"),
    ("Quantization", "/config/quantization"),
    ("Format", "/config/format"),
];

/// `None` for other content than images, charts and models, and for a malformed configuration.
pub(crate) fn parse_config(kind: &ArtifactKind, bytes: &[u8]) -> Option<ImageConfig> {
    let pointers = match kind {
        ArtifactKind::Image
        | ArtifactKind::Index
        | ArtifactKind::Nameless
        | ArtifactKind::Other(_) => {
            return ImageConfig::parse(bytes).filter(|_| *kind == ArtifactKind::Image);
        }
        ArtifactKind::HelmChart | ArtifactKind::HelmLibrary => CHART,
        ArtifactKind::Model(ModelFormat::ModelPack) => MODEL_PACK,
        ArtifactKind::Model(ModelFormat::Ollama) => OLLAMA,
        ArtifactKind::Model(ModelFormat::Docker) => DOCKER_MODEL,
    };
    let document: Value = serde_json::from_slice(bytes).ok()?;
    let facts = pointers.iter().filter_map(|(name, pointer)| {
        let text = match document.pointer(pointer)? {
            Value::Array(all) => {
                let all: Vec<&str> = all.iter().filter_map(Value::as_str).collect();
                all.join(", ")
            }
            one => one.as_str()?.to_owned(),
        };
        (!text.is_empty()).then(|| ImageProperty::new(name, &text))
    });
    Some(ImageConfig {
        facts: facts.collect(),
        is_library_chart: document.get("type").is_some_and(|kind| kind == "library"),
        ..ImageConfig::default()
    })
}

/// The description, and the other facts.
#[derive(Debug, Default)]
pub(crate) struct About {
    pub(crate) description: Option<ImageProperty>,
    pub(crate) facts: Vec<ImageProperty>,
}

impl About {
    /// Annotations count before labels, which an image may have inherited from its base.
    pub(crate) fn new(annotations: &[&[ImageProperty]], config: Option<&ImageConfig>) -> Self {
        let mut facts = config.map_or_default(|it| it.facts.clone());
        let labels = config.iter().flat_map(|it| &it.labels);
        let all = annotations.iter().copied().flatten().chain(labels);
        let all = all.filter(|it| !it.value.trim().is_empty());
        for (name, key, older) in LABELS {
            let keys = [
                format!("org.opencontainers.image.{key}"),
                format!("org.label-schema.{older}"),
                older.to_owned(),
            ];
            let found = keys
                .iter()
                .find_map(|key| all.clone().find(|it| it.name == *key));
            if let Some(found) = found.filter(|_| facts.iter().all(|it| it.name != name)) {
                let is_commit =
                    name == REVISION && found.value.bytes().all(|it| it.is_ascii_hexdigit());
                let short = found.value.get(..12).filter(|_| is_commit);
                facts.push(ImageProperty::new(name, short.unwrap_or(&found.value)));
            }
        }
        let description = facts.iter().position(|it| it.name == DESCRIPTION);
        Self {
            description: description.map(|at| facts.remove(at)),
            facts,
        }
    }
}
