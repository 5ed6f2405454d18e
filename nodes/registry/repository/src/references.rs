//! The digests that manifests reference, as numbers.

use roadstead_oci::References;

use crate::digest_ids::{DigestId, DigestIds};

/// The references of one manifest: blobs, then child manifests, then subjects, which the manifest does not keep alive.
#[derive(Debug, Default)]
pub struct ManifestRefs {
    ids: Box<[DigestId]>,
    manifests_at: usize,
    subjects_at: usize,
    /// Each attestation of an index, with the platform that it describes.
    attestations: Box<[[DigestId; 2]]>,
}

impl ManifestRefs {
    pub fn new(references: &References, digests: &mut DigestIds) -> Self {
        let attestations = references.attestations.iter().map(|attestation| {
            [&attestation.manifest, &attestation.image].map(|digest| digests.id(digest))
        });
        let attestations = attestations.collect();

        let ids = references.blobs.iter().chain(&references.manifests);
        let ids = ids
            .chain(&references.subjects)
            .map(|digest| digests.id(digest));
        Self {
            ids: ids.collect(),
            manifests_at: references.blobs.len(),
            subjects_at: references.blobs.len() + references.manifests.len(),
            attestations,
        }
    }

    /// Blobs and child manifests, which the manifest keeps alive.
    pub fn children(&self) -> &[DigestId] {
        &self.ids[..self.subjects_at]
    }

    pub fn blobs(&self) -> &[DigestId] {
        &self.ids[..self.manifests_at]
    }

    pub fn manifests(&self) -> &[DigestId] {
        &self.ids[self.manifests_at..self.subjects_at]
    }

    pub fn subjects(&self) -> &[DigestId] {
        &self.ids[self.subjects_at..]
    }

    pub(crate) fn attestations(&self) -> &[[DigestId; 2]] {
        &self.attestations
    }

    pub(crate) fn renumbered(&self, from: &DigestIds, to: &mut DigestIds) -> Self {
        let mut renumber = |id: DigestId| to.id(&from.digest(id));
        Self {
            ids: self.ids.iter().copied().map(&mut renumber).collect(),
            manifests_at: self.manifests_at,
            subjects_at: self.subjects_at,
            attestations: self
                .attestations
                .iter()
                .map(|ids| ids.map(&mut renumber))
                .collect(),
        }
    }
}
