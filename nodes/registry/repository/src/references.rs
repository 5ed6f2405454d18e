//! The digests that manifests reference, as numbers.

use roadstead_oci::References;

use crate::digest_ids::{DigestId, DigestIds};

/// The references of one manifest: blobs, then child manifests, then subjects, which the manifest does not keep alive.
#[derive(Debug, Default)]
pub struct ManifestRefs {
    ids: Box<[DigestId]>,
    manifests_at: usize,
    subjects_at: usize,
}

impl ManifestRefs {
    pub fn new(references: &References, digests: &mut DigestIds) -> Self {
        let ids = references.blobs.iter().chain(&references.manifests);
        let ids = ids
            .chain(&references.subjects)
            .map(|digest| digests.id(digest));
        Self {
            ids: ids.collect(),
            manifests_at: references.blobs.len(),
            subjects_at: references.blobs.len() + references.manifests.len(),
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

    pub(crate) fn renumbered(&self, from: &DigestIds, to: &mut DigestIds) -> Self {
        Self {
            ids: self.ids.iter().map(|id| to.id(&from.digest(*id))).collect(),
            manifests_at: self.manifests_at,
            subjects_at: self.subjects_at,
        }
    }
}
