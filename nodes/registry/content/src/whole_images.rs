//! The definition of a whole image: all that any client needs to pull one platform.
//!
//! containerd and podman need the index, the platform's manifest, its config and its layers. Docker 29 also needs the attestation that
//! the index lists for the platform.

use roadstead_images::RegistryError;
use roadstead_oci::{Child, Digest, Manifest, Name, Platform, Reference};

use crate::content::Content;

/// Manifests of one image that are examined: more than an index has platforms.
const MANIFESTS: usize = 128;

/// How much a repository has of a platform, from the least to the most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Completeness {
    /// No client can pull it.
    Partial,
    /// Only clients that ignore attestations can pull it.
    LacksAttestation,
    Whole,
}

/// A platform of an index, or an image without an index.
#[derive(Debug, Clone)]
pub struct StoredPlatform {
    pub manifest: Digest,
    /// As its index names it.
    pub platform: Option<Platform>,
    pub attestations: Vec<Digest>,
    pub completeness: Completeness,
}

/// Reads how much one repository has of its images.
#[derive(Debug, Clone, Copy)]
pub struct WholeImages<'a> {
    pub content: &'a Content,
    pub name: &'a Name,
}

impl WholeImages<'_> {
    /// For an index, that of its most complete platform.
    pub async fn completeness(self, root: &Digest) -> Result<Completeness, RegistryError> {
        let platforms = Box::pin(self.platforms(root)).await?;
        let best = platforms.iter().map(|platform| platform.completeness).max();
        Ok(best.unwrap_or(Completeness::Partial))
    }

    /// The platforms of an image, also those below nested indexes.
    pub async fn platforms(self, root: &Digest) -> Result<Vec<StoredPlatform>, RegistryError> {
        let mut found = Vec::new();
        let mut pending = vec![StoredPlatform {
            manifest: root.clone(),
            platform: None,
            attestations: Vec::new(),
            completeness: Completeness::Partial,
        }];

        for _ in 0..MANIFESTS {
            let Some(mut image) = pending.pop() else {
                break;
            };
            let Some(manifest) = self.manifest(&image.manifest).await? else {
                found.push(image);
                continue;
            };

            if manifest.platforms().next().is_none() {
                image.completeness = self.examine(&manifest, &image.attestations).await?;
                found.push(image);
            }
            for entry in manifest.platforms().take(MANIFESTS) {
                pending.push(StoredPlatform {
                    manifest: entry.digest.clone(),
                    platform: entry.platform.clone(),
                    attestations: manifest.attestations_of(&entry.digest),
                    completeness: Completeness::Partial,
                });
            }
        }
        Ok(found)
    }

    async fn examine(
        self,
        platform: &Manifest,
        attestations: &[Digest],
    ) -> Result<Completeness, RegistryError> {
        if !self.has_blobs(platform).await? {
            return Ok(Completeness::Partial);
        }

        for attestation in attestations.iter().take(MANIFESTS) {
            let is_stored = match self.manifest(attestation).await? {
                Some(attestation) => self.has_blobs(&attestation).await?,
                None => false,
            };
            if !is_stored {
                return Ok(Completeness::LacksAttestation);
            }
        }
        Ok(Completeness::Whole)
    }

    async fn manifest(self, digest: &Digest) -> Result<Option<Manifest>, RegistryError> {
        let reference = Reference::Digest(digest.clone());
        match Box::pin(self.content.manifests.find(self.name, &reference)).await {
            Err(RegistryError::ManifestUnknown { .. }) => Ok(None),
            stored => Ok(Some(Manifest::parse(&stored?.content, None)?)),
        }
    }

    async fn has_blobs(self, manifest: &Manifest) -> Result<bool, RegistryError> {
        for child in manifest.children() {
            let Child::Blob(blob) = child else { continue };
            match Box::pin(self.content.blobs.find(self.name, &blob.digest)).await {
                Ok(_) => {}
                Err(RegistryError::BlobUnknown { .. }) => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }
}
