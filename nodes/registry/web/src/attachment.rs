//! Signatures, SBOMs and reports: what the files in an attached manifest are.

use std::cmp::Reverse;
use std::time::SystemTime;

use roadstead_oci::Digest;

use crate::manifest::{ArtifactKind, BUILD_CACHE, ContentLink, ModelFormat, PageManifest};
use crate::report::Report;
use crate::text::{NAME, file_name, shown};

/// Files of one manifest, from the last: cosign appends a layer for each signature and attestation.
pub(crate) const FILES: usize = 64;

/// cosign 3 signs with a statement of this type, in the same bundle as an attestation.
const COSIGN_SIGNATURE: &str = "https://sigstore.dev/cosign/sign/v1";

/// The layer of a chart that `helm package --sign` makes.
const CHART_SIGNATURE: &str = "application/vnd.cncf.helm.chart.provenance.v1.prov";

/// In the order in which a page lists them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum AttachmentKind {
    Signature,
    Sbom,
    Provenance,
    Report,
    Other,
}

/// Words in a predicate type, a media type or a file's name, and what they mean. The first one counts.
const WORDS: [(&str, AttachmentKind, &str); 13] = [
    ("openvex", AttachmentKind::Other, "VEX (OpenVEX)"),
    (
        "cyclonedx.org/vex",
        AttachmentKind::Other,
        "VEX (CycloneDX)",
    ),
    ("spdx", AttachmentKind::Sbom, "SBOM (SPDX)"),
    ("cyclonedx", AttachmentKind::Sbom, "SBOM (CycloneDX)"),
    (".cdx.", AttachmentKind::Sbom, "SBOM (CycloneDX)"),
    ("syft", AttachmentKind::Sbom, "SBOM (Syft)"),
    ("sarif", AttachmentKind::Report, "Report (SARIF)"),
    ("vuln", AttachmentKind::Report, "Vulnerability report"),
    ("sbom", AttachmentKind::Sbom, "SBOM"),
    ("trivy", AttachmentKind::Report, "Vulnerability report"),
    ("grype", AttachmentKind::Report, "Vulnerability report"),
    (
        "slsa.dev/provenance",
        AttachmentKind::Provenance,
        "Provenance (SLSA)",
    ),
    ("provenance", AttachmentKind::Provenance, "Provenance"),
];

/// A file that is attached to an image.
#[derive(Debug)]
pub(crate) struct Attachment {
    pub(crate) kind: AttachmentKind,
    /// `SBOM (SPDX)`
    pub(crate) label: String,
    pub(crate) manifest: Digest,
    /// `None` for a manifest without layers.
    pub(crate) file: Option<AttachedFile>,
    pub(crate) created: Option<SystemTime>,
    /// The part of the image that it is about, unless that is the whole: `linux/amd64`.
    pub(crate) part: Option<String>,
    pub(crate) report: Option<Report>,
    /// Its artifact type and media type. A scanner attaches all its reports under the same.
    pub(crate) series: String,
    /// The file is an attestation, which has the document inside.
    pub(crate) is_wrapped: bool,
}

#[derive(Debug)]
pub(crate) struct AttachedFile {
    pub(crate) digest: Digest,
    pub(crate) size: u64,
    pub(crate) name: String,
}

impl AttachedFile {
    /// `what` names a file without a title.
    pub(crate) fn new(layer: &ContentLink, what: &str) -> Self {
        let ending = match layer.media_type.as_str() {
            CHART_SIGNATURE => ".prov",
            kind if kind.ends_with("json") => ".json",
            kind if kind.ends_with("xml") => ".xml",
            kind if kind.ends_with("tar+gzip") => ".tgz",
            _ => "",
        };
        let made = format!("{what}-{}{ending}", crate::format::short(&layer.digest));
        Self {
            digest: layer.digest.clone(),
            size: layer.size,
            name: file_name(layer.title().unwrap_or(&made)),
        }
    }
}

impl AttachmentKind {
    fn word(self) -> &'static str {
        match self {
            Self::Signature => "Signature",
            Self::Sbom => "SBOM",
            Self::Provenance => "Provenance",
            Self::Report => "Report",
            Self::Other => "Attachment",
        }
    }
}

/// The files of an attached manifest, the last one first. The ending of its tag proves nothing about them.
pub(crate) fn attachments(digest: &Digest, manifest: &PageManifest) -> Vec<Attachment> {
    let layers = manifest.layers.iter().rev().take(FILES).map(Some);
    let layers = layers.chain(manifest.layers.is_empty().then_some(None));
    let each = layers.map(|layer| {
        let (kind, label) = classify(manifest, layer);
        Attachment {
            kind,
            label,
            manifest: digest.clone(),
            file: layer.map(|it| AttachedFile::new(it, &kind.word().to_lowercase())),
            created: manifest.created(),
            part: None,
            report: None,
            series: series(manifest, layer),
            is_wrapped: layer.is_some_and(is_attestation),
        }
    });
    each.collect()
}

/// The positions of the newest report of each scanner for each platform. A blank or ambiguous one hides no conclusive one.
pub(crate) fn deciding_reports(files: &[Attachment]) -> Vec<usize> {
    let reports = files.iter().enumerate().filter_map(|(at, file)| {
        let report = file.report.as_ref()?;
        let newness = Reverse(report.scanned.or(file.created));
        let rank = (report.evidence(), newness, Reverse(report.critical()));
        Some(((&file.part, &report.scanner), rank, at))
    });

    let mut reports: Vec<_> = reports.collect();
    reports.sort_unstable();
    reports.dedup_by_key(|(scan, ..)| *scan);
    reports.into_iter().map(|(.., at)| at).collect()
}

/// The signature that a chart carries in its own manifest.
pub(crate) fn chart_signature(digest: &Digest, manifest: &PageManifest) -> Option<Attachment> {
    let mut layers = manifest.layers.iter();
    let layer = layers.find(|it| it.media_type == CHART_SIGNATURE)?;
    Some(Attachment {
        kind: AttachmentKind::Signature,
        label: "Signature (Helm provenance)".to_owned(),
        manifest: digest.clone(),
        file: Some(AttachedFile::new(layer, "chart")),
        created: manifest.created(),
        part: None,
        report: None,
        series: String::new(),
        is_wrapped: false,
    })
}

fn series(manifest: &PageManifest, layer: Option<&ContentLink>) -> String {
    let artifact_type = match &manifest.kind {
        ArtifactKind::Other(kind) => kind.as_str(),
        _ => "",
    };
    let media_type = layer.map_or("", |it| it.media_type.as_str());
    format!("{artifact_type} {}", shown(media_type, NAME))
}

fn is_attestation(layer: &ContentLink) -> bool {
    let mut wrappers = ["dsse", "in-toto", "sigstore.bundle"].into_iter();
    wrappers.any(|word| layer.media_type.contains(word))
}

/// What a manifest is, in a few words.
pub(crate) fn label(manifest: &PageManifest) -> String {
    let fixed = match &manifest.kind {
        ArtifactKind::Image => "Image",
        ArtifactKind::Index => match manifest
            .platforms()
            .filter(|it| it.platform.is_some())
            .count()
        {
            0 => "Index",
            1 => "Image",
            _ => "Image for several platforms",
        },
        ArtifactKind::HelmChart | ArtifactKind::HelmLibrary => "Helm chart",
        ArtifactKind::Model(ModelFormat::Ollama) => "Model (Ollama)",
        ArtifactKind::Model(ModelFormat::ModelPack) => "Model (ModelPack)",
        ArtifactKind::Model(ModelFormat::Docker) => "Model (Docker)",
        ArtifactKind::Other(kind) if kind == BUILD_CACHE => "Build cache (BuildKit)",
        ArtifactKind::Nameless | ArtifactKind::Other(_) => {
            return classify(manifest, manifest.layers.last()).1;
        }
    };
    fixed.to_owned()
}

fn classify(manifest: &PageManifest, layer: Option<&ContentLink>) -> (AttachmentKind, String) {
    let media_type = layer.map_or("", |it| it.media_type.as_str());
    let artifact_type = match &manifest.kind {
        ArtifactKind::Other(kind) => kind.as_str(),
        _ => media_type,
    };
    let predicate = layer.and_then(ContentLink::predicate);
    let predicate = predicate.or_else(|| manifest.annotation("dev.sigstore.bundle.predicateType"));
    let is = |word: &str| media_type.contains(word) || artifact_type.contains(word);
    let bundled = manifest.annotation("dev.sigstore.bundle.content");
    let is_statement = predicate.is_some() || bundled == Some("dsse-envelope");
    let signature = |label: &str| (AttachmentKind::Signature, label.to_owned());
    if predicate == Some(COSIGN_SIGNATURE) || is("cosign.simplesigning") {
        return signature("Signature (cosign)");
    } else if is("vnd.cncf.notary.signature") {
        return signature("Signature (Notation)");
    } else if !is_statement && bundled == Some("message-signature") {
        return signature("Signature (Sigstore)");
    } else if !is_statement
        && [media_type, artifact_type]
            .into_iter()
            .any(is_signature_type)
    {
        return signature("Signature");
    }
    let title = layer.and_then(ContentLink::title);
    let hints = [predicate, Some(media_type), Some(artifact_type), title];
    for hint in hints.into_iter().flatten().map(str::to_ascii_lowercase) {
        if let Some((_, kind, label)) = WORDS.iter().find(|(word, ..)| hint.contains(word)) {
            return (*kind, (*label).to_owned());
        }
    }
    let label = match predicate {
        Some(predicate) => format!("Attestation ({})", shown(predicate, NAME)),
        None if is_statement || is("dsse") || is("in-toto") => "Attestation".to_owned(),
        None if is("vnd.dev.sigstore.bundle") => "Sigstore bundle".to_owned(),
        None if artifact_type.is_empty() => "Attachment".to_owned(),
        None => shown(artifact_type, NAME),
    };
    (AttachmentKind::Other, label)
}

/// `application/pgp-signature` and `x.signature.v1+json`, but not `x.signature-policy`.
fn is_signature_type(media_type: &str) -> bool {
    media_type.split("signature").skip(1).any(|rest| {
        let version = rest.strip_prefix(".v");
        rest.is_empty()
            || rest.starts_with(['/', '+', ';'])
            || version.is_some_and(|it| it.starts_with(|first: char| first.is_ascii_digit()))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn label_of(artifact_type: &str, layer: &str, of_layer: &Value, of_manifest: &Value) -> String {
        let digest = format!("sha256:{}", "0".repeat(64));
        let manifest = json!({
            "artifactType": artifact_type, "config": {"digest": digest}, "annotations": of_manifest,
            "layers": [{"mediaType": layer, "digest": digest, "annotations": of_layer}],
        });
        label(&PageManifest::parse(manifest.to_string().as_bytes()).unwrap())
    }

    #[test]
    fn a_bundle_is_a_signature_only_if_its_statement_is_one() {
        let bundle = "application/vnd.dev.sigstore.bundle.v0.3+json";
        for (predicate, expected) in [
            (COSIGN_SIGNATURE, "Signature (cosign)"),
            ("https://spdx.dev/Document", "SBOM (SPDX)"),
            ("https://slsa.dev/provenance/v1", "Provenance (SLSA)"),
            (
                "https://cosign.sigstore.dev/attestation/vuln/v1",
                "Vulnerability report",
            ),
            (
                "https://x.example/signature",
                "Attestation (https://x.example/signature)",
            ),
        ] {
            let annotations = json!({"dev.sigstore.bundle.predicateType": predicate});
            assert_eq!(
                label_of(bundle, bundle, &Value::Null, &annotations),
                expected
            );
        }
    }

    #[test]
    fn layers_tell_their_kind_by_type_predicate_or_name() {
        let tar = "application/vnd.oci.image.layer.v1.tar";
        let (dsse, none) = ("application/vnd.dsse.envelope.v1+json", Value::Null);
        let cosign = json!({"predicateType": "https://cyclonedx.org/bom"});
        let buildkit = json!({"in-toto.io/predicate-type": "https://spdx.dev/Document"});
        let named = json!({"org.opencontainers.image.title": "scan.SARIF"});
        for (artifact_type, layer, annotations, expected) in [
            (
                "",
                "application/vnd.dev.cosign.simplesigning.v1+json",
                &none,
                "Signature (cosign)",
            ),
            (
                "application/vnd.cncf.notary.signature",
                "application/cose",
                &none,
                "Signature (Notation)",
            ),
            ("", dsse, &cosign, "SBOM (CycloneDX)"),
            ("", dsse, &none, "Attestation"),
            ("", "application/vnd.in-toto+json", &buildkit, "SBOM (SPDX)"),
            ("", "text/spdx+json", &none, "SBOM (SPDX)"),
            ("a/b", tar, &named, "Report (SARIF)"),
            ("a/b", tar, &none, "a/b"),
            ("application/pgp-signature", tar, &none, "Signature"),
            ("a/b.signature.v1+json", tar, &none, "Signature"),
            ("a/signature.verdict", tar, &none, "a/signature.verdict"),
            ("", tar, &none, "Image"),
        ] {
            assert_eq!(label_of(artifact_type, layer, annotations, &none), expected);
        }
    }
}
