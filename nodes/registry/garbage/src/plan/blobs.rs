//! Blobs and the content of manifests: the store keeps those that any repository needs.

use roadstead_oci::{Algorithm, Digest};
use roadstead_repository::blobs::{self, BlobDirectory};
use roadstead_repository::{CollectError, CollectRefusal, UnreadableEntry, walk};
use roadstead_storage_driver::{ScannedEntry, layout};

use super::{Candidate, Planner, RemovalKind};

impl Planner<'_> {
    pub(super) async fn plan_blobs(&mut self) -> Result<(), CollectError> {
        self.check_directories().await?;
        let shards = BlobDirectory::all(self.store).await?;
        if shards.is_empty() {
            self.check_manifest_content()?;
        }
        blobs::list(self.store, &shards, |algorithm, leaf| {
            self.plan_blob(algorithm, leaf)
        })
        .await
    }

    /// Refuses a store of which one half is missing: it may be a disk that is not mounted.
    async fn check_directories(&self) -> Result<(), CollectError> {
        if self.policy.may_be_empty {
            return Ok(());
        }
        let missing = CollectRefusal::MissingDirectory;
        if !walk::directory_exists(self.store, &layout::repositories()).await? {
            return Err(missing.at(&layout::repositories()));
        }
        if self.has_unneeded_links && !walk::directory_exists(self.store, &layout::blobs()).await? {
            return Err(missing.at(&layout::blobs()));
        }
        Ok(())
    }

    /// Without any blobs, a manifest without its content is no damage: the blobs may be on a disk that is not mounted.
    fn check_manifest_content(&self) -> Result<(), CollectError> {
        let mut unreadable = self.plan.repositories.iter().flat_map(|it| &it.unreadable);
        let missing =
            unreadable.find(|it| matches!(it.refusal, CollectRefusal::MissingManifest(_)));
        match missing {
            Some(UnreadableEntry { path, refusal, .. }) => {
                Err(refusal.clone().at_text(path.clone()))
            }
            None => Ok(()),
        }
    }

    fn plan_blob(&mut self, algorithm: Algorithm, leaf: ScannedEntry) -> Result<(), CollectError> {
        // No registry wrote an entry of another name: it stays.
        let Ok(digest) = Digest::from_parts(algorithm, &leaf.name) else {
            return Ok(());
        };
        if self.plan.repositories.is_empty() && !self.policy.may_be_empty {
            return Err(CollectRefusal::NoRepositories.at(&layout::repositories()));
        }
        let id = self.inventory.digests.find(&digest);
        if let (Some(id), Some(_)) = (id, &leaf.file) {
            self.parts.stored.add(id);
        }
        if id.is_some_and(|id| self.needed.contains(id)) {
            return Ok(());
        }
        let modified = leaf.file.as_ref().and_then(|file| file.modified);
        // A directory without a file is being written.
        if self.is_online() && (leaf.file.is_none() || self.rules.is_young(modified)) {
            return Ok(());
        }
        self.try_remove(Candidate {
            kind: RemovalKind::Data,
            repository: 0,
            digest,
            modified,
            bytes: leaf.file.map_or(0, |file| file.size),
        });
        Ok(())
    }
}
