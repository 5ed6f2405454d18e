//! The upload session of a download that did not become a blob.

use std::sync::Arc;
use std::time::Duration;

use roadstead_content::{Chunk, RegistryError, UploadSession};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::super::downloads::RemoteBlobs;
use super::Transfer;

/// Interval at which the clients of an interrupted download are counted.
const CHECK_READERS: Duration = Duration::from_secs(5);

/// Time in which another node can continue a download that has failed at this one, or lost its clients here.
const HANDOVER: Duration = Duration::from_secs(10);

/// Interval of attempts to publish a blob, for example while the storage is full.
const PUBLISH_INTERVAL: Duration = Duration::from_mins(1);

pub(super) struct LeftUpload {
    pub(super) repository: RemoteBlobs,
    pub(super) transfer: Arc<Transfer>,
    pub(super) upload: UploadSession,
    pub(super) stopping: CancellationToken,
}

impl LeftUpload {
    /// Removes the bytes, unless another node continues the session. The purge of uploads removes what stays.
    pub(super) async fn remove(self, is_interrupted: bool, is_stopping: bool) {
        let shared = &self.repository.downloads;
        if shared.claims.are_needed() {
            let is_waiting = !is_stopping && self.pause(HANDOVER).await;
            let key = self.transfer.claim_key();
            if !is_waiting || !matches!(shared.claims.find(&key).await, Ok(None)) {
                return;
            }
        }
        // Clients read the first part from there, and the rest from the mirrored registry.
        while is_interrupted && self.transfer.has_readers() {
            if !self.pause(CHECK_READERS).await {
                break;
            }
        }
        let UploadSession { origin, state } = self.upload;
        let uploads = &self.repository.content().uploads;
        uploads.abandon(&origin, state.offset).await;
    }

    /// Publishes a verified blob that the storage did not take at first: its bytes need the space anyway.
    pub(super) async fn publish(self) {
        let (uploads, digest) = (&self.repository.content().uploads, &self.transfer.digest);
        while self.pause(PUBLISH_INTERVAL).await {
            let upload = self.upload.clone();
            match uploads.complete(upload, digest, Chunk::empty()).await {
                // Published, or purged.
                Ok(()) | Err(RegistryError::UploadUnknown(_)) => return,
                Err(error) => {
                    tracing::debug!(%error, %digest, "could not publish a mirrored blob yet");
                }
            }
        }
    }

    /// Returns false if the process stops.
    async fn pause(&self, time: Duration) -> bool {
        let pause = self.stopping.run_until_cancelled(sleep(time));
        pause.await.is_some()
    }
}
