//! Blobs and the content of manifests: the store keeps those that any repository needs.

use futures::TryStreamExt as _;
use roadstead_oci::Digest;
use roadstead_repository::walk::{self, side_by_side};
use roadstead_repository::{BlobDirectory, CollectError, CollectRefusal};
use roadstead_storage_driver::{Intercepted, ListedTree, ScannedFile, layout};

use super::{Candidate, GarbageReason, Planner};

impl Planner<'_> {
    pub(super) async fn plan_blobs(&mut self) -> Result<(), CollectError> {
        self.check_directories().await?;

        let tree = ListedTree::read(self.store, &layout::blobs()).await?;
        let store = &Intercepted::around(self.store, tree);
        let shards = BlobDirectory::all(store).await?;
        if shards.is_empty() {
            self.check_manifest_content()?;
        }

        let mut blobs = 0;
        let mut listings = side_by_side(shards.iter().map(|shard| shard.entries(store)));
        while let Some(entries) = listings.try_next().await? {
            for (digest, file) in entries {
                blobs += 1;
                self.plan_blob(digest, file.as_ref())?;
            }
        }

        // Keep one repository while blobs remain. The next mark would take blobs without any repository for a disk that is
        // not mounted, and refuse to collect.
        let emptied = &mut self.plan.result.emptied;
        let leaves_none = !emptied.is_empty() && emptied.len() == self.plan.repositories.len();
        if leaves_none && blobs > self.plan.blobs.len() {
            // Keep the first: the last ones may be known only from the journal, and have no directory.
            emptied.remove(0);
        }
        Ok(())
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

    /// Refuses a store that has no blobs at all, but links to manifests: the blobs may be on a disk that is not mounted.
    fn check_manifest_content(&self) -> Result<(), CollectError> {
        let missing = self
            .plan
            .repositories
            .iter()
            .flat_map(|view| &view.unreadable)
            .find(|entry| matches!(entry.refusal, CollectRefusal::MissingManifest(_)));
        match missing {
            Some(entry) => Err(entry.refusal.clone().at(&entry.path)),
            None => Ok(()),
        }
    }

    /// A copy of a bucket gets its blobs first, and its journal last. A bucket that has lost its last repository to deletions has a
    /// journal, and the later marks of a run look only at objects that its first mark has found.
    fn may_be_unfinished_copy(&self) -> bool {
        self.plan.repositories.is_empty() && !self.has_journal && self.policy.only.is_none()
    }

    fn plan_blob(
        &mut self,
        digest: Digest,
        file: Option<&ScannedFile>,
    ) -> Result<(), CollectError> {
        if self.plan.repositories.iter().all(|view| view.is_absent) && !self.policy.may_be_empty {
            return Err(CollectRefusal::NoRepositories.at(&layout::repositories()));
        }

        let id = self.inventory.digests.find(&digest);
        if let Some(id) = id
            && file.is_some()
        {
            self.parts.stored.add(id);
        }
        if id.is_some_and(|id| self.needed.contains(id)) {
            return Ok(());
        }

        let modified = file.and_then(|file| file.modified);
        // If the blob's directory has no file yet, a push may be writing it.
        if self.is_online() && (file.is_none() || self.rules.is_young(modified)) {
            return Ok(());
        }

        if self.may_be_unfinished_copy() {
            return Err(CollectRefusal::NoRepositories.at(&layout::repositories()));
        }

        self.try_remove(Candidate {
            reason: GarbageReason::Unreferenced,
            repository: 0,
            digest,
            modified,
            bytes: file.map_or(0, |file| file.size),
        });
        Ok(())
    }
}
