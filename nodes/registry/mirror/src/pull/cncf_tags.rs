//! Recognizes the tags of a CNCF registry's cache that its schedule does not list. `eviction/DESIGN.md` has the reasons.

use std::time::SystemTime;

use roadstead_oci::{Child, Digest, Manifest, Reference};
use roadstead_repository::FetchRecord;
use roadstead_storage_driver::{StoreError, StorePath, layout};
use roadstead_upstream::PullIdentity;

use super::MirroredRepository;

/// Layers or platforms of one image whose times are compared.
const COMPARED: usize = 32;

/// When content was stored, and when it was linked to the repository.
#[derive(Clone, Copy)]
struct FileTimes {
    stored: SystemTime,
    linked: SystemTime,
}

impl FileTimes {
    /// A copy that writes all blobs and then all links, or the reverse, gives no such order.
    fn precedes(self, later: Self) -> bool {
        self.stored <= self.linked && self.linked < later.stored && later.stored <= later.linked
    }
}

impl MirroredRepository {
    /// Whether the CNCF registry's `proxy` has fetched this manifest. `None` if only the upstream can tell, and it fails.
    pub(super) async fn is_from_cncf_cache(
        &self,
        digest: &Digest,
    ) -> Result<Option<bool>, StoreError> {
        let (name, record) = (&self.name, FetchRecord::Manifest(digest.clone()));
        // Records decide where they exist.
        if self.mirror.settings.prefix.is_some() || record.holds(self.store(), name, None).await? {
            return Ok(Some(false));
        }
        if let Some(was_pulled) = self.was_pulled(digest).await? {
            return Ok(Some(was_pulled));
        }
        let (upstream, reference) = (&self.mirror.upstream, Reference::Digest(digest.clone()));
        let resolved = upstream.resolve(PullIdentity::Configured, &self.upstream, &reference);
        Ok(match Box::pin(resolved).await {
            Ok(_) => Some(true),
            Err(error) => error.is_answer().then_some(false),
        })
    }

    /// A push stores all parts before the manifest. A pull stores the configuration or platform after it, or no part at all.
    /// `None` if the files show neither.
    async fn was_pulled(&self, digest: &Digest) -> Result<Option<bool>, StoreError> {
        let cached = self
            .cached_manifest(&Reference::Digest(digest.clone()))
            .await;
        let manifest = cached.and_then(|it| Manifest::parse(&it.content.bytes, None).ok());
        let own = self
            .file_times(digest, layout::revision_link(&self.name, digest))
            .await?;
        let (Some(manifest), Some(own)) = (manifest, own) else {
            return Ok(None);
        };
        let (children, mut parts) = (manifest.children(), Vec::new());
        for child in children.iter().take(COMPARED) {
            let part = &child.descriptor().digest;
            let link = match child {
                Child::Manifest(_) => layout::revision_link(&self.name, part),
                Child::Blob(_) | Child::Foreign(_) => layout::layer_link(&self.name, part),
            };
            parts.extend(self.file_times(part, link).await?);
        }
        let is_whole = parts.len() == children.len().min(COMPARED);
        Ok(match parts.first() {
            // An index may list blobs, or manifests of other repositories.
            None => matches!(children.first(), Some(Child::Blob(_))).then_some(true),
            Some(first) if own.precedes(*first) => Some(true),
            Some(_) => (is_whole && parts.iter().all(|it| it.precedes(own))).then_some(false),
        })
    }

    async fn file_times(
        &self,
        digest: &Digest,
        link: StorePath,
    ) -> Result<Option<FileTimes>, StoreError> {
        let Some(linked) = self.store().modified(&link).await? else {
            return Ok(None);
        };
        let stored = self.store().modified(&layout::blob_data(digest)).await?;
        Ok(stored.map(|stored| FileTimes { stored, linked }))
    }
}
