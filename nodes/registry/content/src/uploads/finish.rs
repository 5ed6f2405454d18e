//! Records the end of a completed upload in the background, and removes its staged bytes. Until then the session is sealed,
//! and a repeated request finds the blob.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use roadstead_metadata_client::{Command, Outcome, SessionId, Unavailable};
use roadstead_storage_driver::Driver;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::Uploads;
use super::session::discard;

/// Longer than the requests to a distant bucket between two blobs of a push.
const NEXT_BLOB_WITHIN: Duration = Duration::from_secs(1);

impl Uploads {
    /// Records the end within milliseconds.
    pub(super) fn finish(&self, session: SessionId) {
        let metadata = Arc::clone(&self.backend.metadata);
        let store = Arc::clone(&self.backend.store);

        self.backend.background.spawn(async move {
            let outcome = metadata.propose(Command::Finish { session }).await;
            discard_finished(&*store, session, outcome).await;
        });
    }

    /// Lets the end share an entry of the Raft log with the next blob of the push. In a directory, that blob comes within
    /// the wait of [`finish`](Self::finish).
    pub(super) fn finish_with_next_blob(&self, session: SessionId) {
        if self.backend.lease.is_single_registry() || !self.backend.store.kind().is_bucket() {
            return self.finish(session);
        }

        let metadata = Arc::clone(&self.backend.metadata);
        let store = Arc::clone(&self.backend.store);

        self.backend.background.spawn(async move {
            let due = CancellationToken::new();
            let mut finishing = pin!(metadata.propose_by(Command::Finish { session }, &due));
            let outcome = match timeout(NEXT_BLOB_WITHIN, &mut finishing).await {
                Ok(taken_along) => taken_along,
                Err(_no_other_proposal) => {
                    due.cancel();
                    finishing.await
                }
            };
            discard_finished(&*store, session, outcome).await;
        });
    }
}

async fn discard_finished(
    store: &dyn Driver,
    session: SessionId,
    outcome: Result<Outcome, Unavailable>,
) {
    match outcome {
        Ok(Outcome::Discarded { segments, .. }) => discard(store, segments).await,
        Ok(_finished_by_another_request) => {}
        Err(error) => {
            tracing::warn!(%error, %session, "could not record the end of an upload; the next purge does");
        }
    }
}
