//! What was deleted at this site, by the records and by the pending changes.

use std::sync::Arc;

use roadstead_content::{Backend, Batch, Journal, PendingAction, changes_in};
use roadstead_oci::{Name, Reference};
use roadstead_storage_driver::StoreError;

use crate::record::Key;
use crate::records::Records;
use crate::version::Target;

/// Knows the tags and manifests that were deleted at this site, and the tags that retention has removed.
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
                || record.state.target == Target::Deleted
                || (record.state.target == Target::Removed && key.tag().is_some())
        };
        Ok(references.iter().map(is_deleted).collect())
    }
}

fn has_deletion(files: &[Batch], name: &Name, key: &Key) -> bool {
    let (is_tag, key) = (key.tag().is_some(), key.to_string());
    let mut edits = changes_in(files).filter(|it| it.repository == *name && it.keys.contains(&key));
    edits.any(|it| {
        it.action == PendingAction::Deleted || (is_tag && it.action == PendingAction::Removed)
    })
}
