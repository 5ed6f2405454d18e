//! Downloads that a crash of the only process has interrupted.

use roadstead_content::{Chunk, UploadSession};
use roadstead_metadata_client::{Command, SessionId, SessionOrigin, SessionStatus, Timestamp};

use crate::pull::Mirrors;

impl Mirrors {
    /// Removes the bytes of downloads that an earlier process has not finished, and publishes those that are complete.
    /// Clients cannot push to mirrors, so each of their sessions is a download.
    pub async fn end_interrupted_downloads(&self, sessions: Vec<(SessionId, SessionStatus)>) {
        for (session, status) in sessions {
            let (SessionStatus::Receiving { repository, .. }
            | SessionStatus::Sealed { repository, .. }) = &status
            else {
                continue;
            };
            if !self.shared.evictor.repositories().contains(repository) {
                continue;
            }
            let origin = SessionOrigin {
                session,
                repository: repository.clone(),
                // Of no use for a session with a record.
                opened: Timestamp::default(),
            };
            let uploads = &self.shared.evictor.content.uploads;
            let ended = match status {
                SessionStatus::Sealed { digest, .. } => {
                    let upload = UploadSession::at(0, origin, digest.algorithm());
                    uploads.complete(upload, &digest, Chunk::empty()).await
                }
                _unverified => uploads.end(Command::Cancel { origin }).await,
            };
            if let Err(error) = ended {
                tracing::warn!(%error, %session, "could not end an interrupted download of a mirror; the next purge of uploads does");
            }
        }
    }
}
