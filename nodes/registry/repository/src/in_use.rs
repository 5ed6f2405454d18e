//! Manifests in use keep the indexes above them, and so the other platforms and the signatures of their image.

use std::collections::HashMap;

use crate::digest_ids::DigestId;
use crate::reachable::Repository;
use crate::references::{ManifestRefs, RefsByManifest};

impl Repository {
    /// Makes the manifests in use, and each index that leads to one, count as tagged.
    pub fn keep_images_in_use(&mut self, manifests: &RefsByManifest) {
        let mut pending = std::mem::take(&mut self.in_use);
        if pending.is_empty() {
            return;
        }
        let mut indexes: HashMap<DigestId, Vec<DigestId>> = HashMap::new();
        for revision in &self.revisions {
            let refs = manifests.get(&revision.content);
            for child in refs.map_or(&[][..], ManifestRefs::manifests) {
                indexes.entry(*child).or_default().push(revision.name);
            }
        }
        while let Some(manifest) = pending.pop() {
            self.tagged.push(manifest);
            pending.extend(indexes.remove(&manifest).unwrap_or_default());
        }
    }
}
