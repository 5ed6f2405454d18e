//! Imports the state of a stand-alone registry as the first state of a group.

use std::sync::Arc;
use std::time::Duration;

use openraft::ReadPolicy;
use openraft::rt::WatchReceiver as _;
use roadstead_machine::Machine;

use crate::raft_member::RaftMember;
use crate::types::{EntryOutcomes, LogPayload, Raft, TypeConfig};

const IMPORT_AGAIN_AFTER: Duration = Duration::from_millis(200);

impl RaftMember {
    pub(crate) async fn import(self: Arc<Self>) {
        let Some(state) = &self.settings.import else {
            return;
        };
        let imported = loop {
            if let Some(done) = self.try_import(state).await {
                break done;
            }
            tokio::time::sleep(IMPORT_AGAIN_AFTER).await;
        };
        self.proposer.end_import();
        if let Some(index) = imported
            && let Err(error) = forget(&self.raft, index).await
        {
            tracing::warn!(%error, "the imported state stays in the log");
        }
    }

    /// `None` while the import has to wait; then the index of its log entry, if the state was imported.
    async fn try_import(&self, state: &[u8]) -> Option<Option<u64>> {
        // Applies all entries that were committed before.
        if let Err(error) = self.raft.ensure_linearizable(ReadPolicy::ReadIndex).await {
            tracing::debug!(%error, "the import waits until this member leads");
            return None;
        }
        let is_new = |machine: &Machine| *machine == Machine::default();
        if !self.store.read(is_new) {
            tracing::warn!("import skipped: the group already has a state");
            return Some(None);
        }
        match self
            .raft
            .client_write(LogPayload::Import(state.to_vec()))
            .await
        {
            Ok(written) if written.data == EntryOutcomes::default() => {
                tracing::info!("the state of the stand-alone registry was imported");
                Some(Some(written.log_id.index))
            }
            Ok(_nothing) => {
                tracing::error!("cannot import the state of the stand-alone registry");
                Some(None)
            }
            Err(error) => {
                tracing::warn!(%error, "could not import the state of the stand-alone registry yet");
                None
            }
        }
    }
}

/// Removes an entry and all before it from the log. New members receive a snapshot instead: the imported state may
/// exceed the size of an append.
async fn forget(raft: &Raft, index: u64) -> Result<(), openraft::errors::Fatal<TypeConfig>> {
    let is_in_snapshot = || {
        let taken = raft.metrics().borrow_watched().snapshot;
        taken.is_some_and(|taken| taken.index >= index)
    };
    while !is_in_snapshot() {
        // An earlier snapshot may be in progress.
        raft.trigger().snapshot().await?;
        tokio::time::sleep(IMPORT_AGAIN_AFTER).await;
    }
    raft.trigger().purge_log(index).await
}
