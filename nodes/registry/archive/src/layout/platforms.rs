//! An index of which a layout has only some platforms, as `ctr images export` and `docker save` write it.

use roadstead_oci::{Digest, Manifest, Name, Shape};
use serde_json::Value;

use super::{LayoutSource, needs_all_platforms};
use crate::error::{ArchiveError, refusal};
use crate::image::{ManifestSource as _, may_be_manifest};

impl LayoutSource<'_> {
    /// Whether a platform of this index is there without its attestation.
    pub(crate) async fn lacks_attestation(
        &self,
        name: &Name,
        index: &Digest,
    ) -> Result<bool, ArchiveError> {
        let bytes = refusal(self.manifest(name, index).await)?.unwrap_or_default();
        let Ok(index) = Manifest::parse(&bytes.unwrap_or_default(), None) else {
            return Ok(false);
        };

        for attestation in index.attestations() {
            if self.lacks(name, &attestation.manifest).await?
                && !self.lacks(name, &attestation.image).await?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn lacks(&self, name: &Name, manifest: &Digest) -> Result<bool, ArchiveError> {
        Ok(refusal(self.manifest(name, manifest).await)? == Ok(None))
    }

    /// The image to import instead of an index that the registry would refuse for its missing platforms: the only one that is
    /// there, or an index of those that are.
    pub(crate) async fn present_platforms(
        &self,
        name: &Name,
        index: &Digest,
    ) -> Result<Option<Digest>, ArchiveError> {
        let bytes = refusal(self.manifest(name, index).await)?.unwrap_or_default();
        let bytes = bytes
            .filter(|_| needs_all_platforms(self.content))
            .unwrap_or_default();
        let Ok(Shape::Index { manifests: entries }) =
            Manifest::parse(&bytes, None).map(|it| it.shape)
        else {
            return Ok(None);
        };
        let mut are_present = Vec::new();
        for entry in &entries {
            // A manifest that an export did not mean to leave out is lost, and fails its image.
            let may_lack = entry.platform.is_some()
                && may_be_manifest(&entry.media_type)
                && self
                    .layout
                    .absent
                    .as_ref()
                    .is_none_or(|it| it.contains(&entry.digest));
            are_present.push(!may_lack || !self.lacks(name, &entry.digest).await?);
        }
        let present = entries.iter().zip(&are_present).filter(|it| *it.1);
        let present: Vec<_> = present.map(|it| it.0).collect();
        let has_image = present
            .iter()
            .any(|entry| entry.platform.is_some() && !entry.is_attestation());
        if present.len() == entries.len() || !has_image {
            return Ok(None);
        }
        if let [only] = present[..] {
            return Ok(Some(only.digest.clone()));
        }
        let mut reduced: Value = serde_json::from_slice(&bytes).unwrap_or_default();
        let Some(entries) = reduced.get_mut("manifests").and_then(Value::as_array_mut) else {
            return Ok(None);
        };
        let mut are_present = are_present.into_iter();
        entries.retain(|_| are_present.next() == Some(true));
        Ok(Some(self.layout.add_manifest(&reduced)))
    }
}
