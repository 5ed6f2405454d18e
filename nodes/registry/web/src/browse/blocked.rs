//! Finds the images of which views show only the reason for which they are blocked.

use std::collections::HashSet;

use roadstead_content::RegistryError;
use roadstead_images::BlockedContent;
use roadstead_oci::{Digest, References};

use super::{RepositoryReader, read_all};
use crate::views::repository::ImageRow;

/// Manifests of one image that are examined. Views read far fewer.
const MANIFESTS: usize = 1000;

impl RepositoryReader {
    /// Why an image is blocked: as a whole, by one of its layers or platforms, or as an attachment of a blocked image.
    pub(crate) async fn blocked(
        &self,
        image: &Digest,
    ) -> Result<Option<BlockedContent>, RegistryError> {
        let list = &self.backend().rules().blocked;
        if list.is_empty() {
            return Ok(None);
        }
        Box::pin(self.content.withheld.read_list()).await;

        let key = (self.name.clone(), image.clone());
        let revision = list.revision();
        if self.browser.unblocked.lock().get(&key) == Some(&revision) {
            return Ok(None);
        }

        let mut pending = vec![image.clone()];
        let mut seen = HashSet::new();
        let mut is_complete = true;
        while let Some(digest) = pending.pop() {
            if let Some(blocked) = list.find(&digest) {
                return Ok(Some(blocked));
            }
            if seen.len() == MANIFESTS || !seen.insert(digest.clone()) {
                continue;
            }
            let Some(bytes) = self.manifest_bytes(&digest).await? else {
                // A mirror may fetch it later.
                is_complete = false;
                continue;
            };
            if let Some(blocked) = list.find_manifest(&digest, &bytes) {
                return Ok(Some(blocked));
            }

            let references = References::of(&bytes);
            pending.extend(references.subjects);
            pending.extend(references.manifests.into_iter().rev());
        }

        if is_complete {
            self.browser.unblocked.lock().put(key, revision);
        }
        Ok(None)
    }

    /// Leaves only the tags, the times and the mark in the rows of blocked images.
    pub(super) async fn hide_blocked(&self, rows: &mut [ImageRow]) -> Result<(), RegistryError> {
        let found = read_all(rows.iter().map(|row| self.blocked(&row.digest))).await?;
        for (row, blocked) in rows.iter_mut().zip(found) {
            if let Some(blocked) = blocked {
                row.hide_content(blocked);
            }
        }
        Ok(())
    }
}
