//! The attestations that BuildKit lists in an index, beside the platforms that they describe.
//!
//! Docker 29 pulls a platform's attestation with it, and the signatures of that attestation. Any error ends its pull.

use crate::{Descriptor, Digest, Manifest, Shape};

/// The annotation of an index's entry that names the platform which the entry describes.
pub(crate) const ATTESTED_IMAGE: &str = "vnd.docker.reference.digest";

/// The types of an attestation's referrers that Docker pulls.
const SIGNATURE_TYPES: [&str; 2] = [
    "application/vnd.dev.cosign.artifact.sig.v1+json",
    "application/vnd.dev.sigstore.bundle.v0.3+json",
];

/// An attestation in an index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attestation {
    pub manifest: Digest,
    /// The manifest of the platform that it describes.
    pub image: Digest,
}

impl Descriptor {
    /// Whether this entry of an index is an attestation, and so no image that a client could run.
    pub fn is_attestation(&self) -> bool {
        let platform = self.platform.as_ref();
        self.attested_image().is_some() || platform.is_some_and(|platform| platform.os == "unknown")
    }

    /// Whether Docker pulls this referrer of an attestation.
    pub fn is_attestation_signature(&self) -> bool {
        let artifact_type = self.artifact_type.as_deref();
        artifact_type.is_some_and(|artifact_type| SIGNATURE_TYPES.contains(&artifact_type))
    }

    fn attested_image(&self) -> Option<Digest> {
        self.annotations.as_ref()?.get(ATTESTED_IMAGE)?.parse().ok()
    }
}

impl Manifest {
    /// The entries of an index. An image has none.
    pub fn entries(&self) -> &[Descriptor] {
        match &self.shape {
            Shape::Index { manifests } => manifests,
            Shape::Image { .. } => &[],
        }
    }

    /// The entries of an index that are no attestations.
    pub fn platforms(&self) -> impl Iterator<Item = &Descriptor> {
        self.entries()
            .iter()
            .filter(|entry| !entry.is_attestation())
    }

    pub fn attestations(&self) -> impl Iterator<Item = Attestation> {
        self.entries().iter().filter_map(|entry| {
            Some(Attestation {
                image: entry.attested_image()?,
                manifest: entry.digest.clone(),
            })
        })
    }

    /// The manifests that belong to this platform of an index, beside its own.
    pub fn attestations_of(&self, platform: &Digest) -> Vec<Digest> {
        self.attestations()
            .filter(|attestation| attestation.image == *platform)
            .map(|attestation| attestation.manifest)
            .collect()
    }
}
