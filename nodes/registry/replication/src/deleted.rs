//! What was deleted at this site, by the records and by the pending changes.

use std::collections::HashSet;
use std::sync::Arc;

use roadstead_content::{Backend, Batch, Journal, PendingAction, changes_in};
use roadstead_oci::{Digest, Name, Reference};
use roadstead_storage_driver::StoreError;

use crate::record::Key;
use crate::records::Records;
use crate::version::Target;

/// Knows the tags and manifests that were deleted at this site.
#[derive(Debug, Clone)]
pub(crate) struct Deletions {
    pub(crate) records: Records,
    pub(crate) journal: Arc<Journal>,
}

impl Deletions {
    pub(crate) fn for_command(backend: &Backend) -> Self {
        Self {
            records: Records::new(Arc::clone(&backend.store)),
            journal: Arc::clone(&backend.journal),
        }
    }

    /// One answer for each reference. Pending changes come first: the leader removes one after it has recorded it.
    pub(crate) async fn are_deleted(
        &self,
        name: &Name,
        references: &[Reference],
    ) -> Result<Vec<bool>, StoreError> {
        let files = self.journal.batches(None).await?;
        self.records.refresh().await?;
        let is_deleted = |reference: &Reference| {
            let key = Key::from(reference.clone());
            let record = self.records.get(name, &key).fulfilled(None);
            files.len() >= Journal::PAGE
                || has_deletion(&files, name, &key)
                || matches!(record.state.target, Target::Deleted | Target::Removed)
        };
        Ok(references.iter().map(is_deleted).collect())
    }

    /// Those of these stored manifests that were deleted, and stay only for the time of `undo`.
    pub(crate) async fn released(
        &self,
        name: &Name,
        mut released: Vec<Digest>,
    ) -> Result<Vec<Digest>, StoreError> {
        let is_deleted = |digest: &Digest| is_released(&self.records, name, digest);
        self.records.refresh().await?;
        released.retain(is_deleted);
        if !released.is_empty() {
            // A client may just have pushed one of them again.
            let files = self.journal.batches(None).await?;
            self.records.refresh().await?;
            released.retain(|it| {
                files.len() < Journal::PAGE && is_deleted(it) && !is_pushed(&files, name, it)
            });
        }
        Ok(released)
    }
}

fn is_released(records: &Records, name: &Name, manifest: &Digest) -> bool {
    let record = records.get(name, &Key::Manifest(manifest.clone()));
    record.state.target == Target::Deleted && record.peer.is_some()
}

/// Reads the records for a command, and returns the manifests whose deletion this site has followed. They may still be stored.
pub async fn followed_deletions(
    backend: &Backend,
    records: &Records,
) -> Result<HashSet<(Name, Digest)>, StoreError> {
    records.refresh().await?;
    let mut all = HashSet::new();
    if backend.config.replication.is_none() {
        return Ok(all);
    }
    let deletions = Deletions {
        records: records.clone(),
        journal: Arc::clone(&backend.journal),
    };
    let names = deletions.records.table().names();
    for name in names {
        let keys = deletions.records.table().keys(&name);
        let mut manifests: Vec<Digest> = keys.iter().filter_map(Key::digest).cloned().collect();
        manifests.retain(|it| is_released(&deletions.records, &name, it));
        if !manifests.is_empty() {
            let released = deletions.released(&name, manifests).await?;
            all.extend(released.into_iter().map(|it| (name.clone(), it)));
        }
    }
    Ok(all)
}

fn is_pushed(files: &[Batch], name: &Name, manifest: &Digest) -> bool {
    let mut edits = changes_in(files).filter(|it| it.repository == *name && !it.keys.is_empty());
    edits.any(|it| matches!(&it.action, PendingAction::Pushed { digest, .. } if digest == manifest))
}

fn has_deletion(files: &[Batch], name: &Name, key: &Key) -> bool {
    let key = key.to_string();
    let mut edits = changes_in(files).filter(|it| it.repository == *name && it.keys.contains(&key));
    edits.any(|it| matches!(it.action, PendingAction::Deleted | PendingAction::Removed))
}
