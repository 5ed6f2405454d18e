//! One download for all nodes of a cluster.
//!
//! The node with the claim downloads. The others read its segments from the store, and find them through the metadata
//! service. When the node loses its lease, another one takes the claim, and continues the upload session from its offset.
//! A node that was paused meanwhile cannot append, since the offset has changed; it follows the others.
//!
//! Clients may have read bytes that no digest proves yet, so a transfer never goes on with another session.

use std::time::Duration;

use roadstead_content::{Chunk, RegistryError, UploadSession};
use roadstead_images::Missing;
use roadstead_metadata_client::SessionStatus;
use tokio::time::{Instant, sleep};

use super::super::claims::{ClaimedUpload, FetchClaim};
use super::TransferState;
use super::download::{ABANDONED, Download, DownloadStep};

/// Interval at which a node polls for new segments.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Interval at which it checks that the downloading node still has its claim.
const CLAIM_INTERVAL: Duration = Duration::from_secs(1);

/// Time without any new segment after which a client gives up.
const STALLED: Duration = Duration::from_mins(5);

/// Attempts to lead or to follow, each of which another node interrupts.
const ATTEMPTS: usize = 20;

impl Download {
    pub(super) async fn download_in_cluster(&self) -> TransferState {
        let transfer = self.transfer();
        // The other nodes do not report the size. This also decides whether this repository has the blob.
        match self.repository.source.size(&transfer.digest).await {
            Ok(size) => {
                let _already_set = transfer.size.set(size);
            }
            Err(error) => return TransferState::Failed(error),
        }
        let mut upload = None;
        for _ in 0..ATTEMPTS {
            match self.share(&mut upload).await {
                Ok(DownloadStep::Ended(ended)) => return ended,
                Ok(DownloadStep::Overtaken) => {}
                Err(error) => return self.interrupted(&error),
            }
            let digest = &transfer.digest;
            if !transfer.has_segments() && self.repository.cached_blob(digest).await.is_some() {
                return TransferState::Complete;
            }
        }
        TransferState::unavailable("other nodes interrupt the download again and again")
    }

    /// Downloads the blob, or follows the node that does. `upload` is the session that was read last.
    async fn share(
        &self,
        upload: &mut Option<ClaimedUpload>,
    ) -> Result<DownloadStep, RegistryError> {
        let claims = &self.shared().claims;
        let wanted = match upload.clone() {
            Some(known) => known,
            None => self.new_upload().await?,
        };
        let key = self.transfer().claim_key();
        let claim = claims.take(&key, Some(wanted)).await?;
        let is_other = upload.is_some() && *upload != claim.upload;
        let step = if is_other && self.transfer().has_segments() {
            Ok(DownloadStep::unavailable(
                "another download has replaced this one",
            ))
        } else {
            upload.clone_from(&claim.upload);
            match &claim.upload {
                Some(session) if claim.is_own => self.lead(session, upload).await,
                Some(session) => self.follow(&claim, session).await,
                None => Ok(DownloadStep::Overtaken),
            }
        };
        if claim.is_own {
            match (&step, &claim.upload) {
                (Ok(DownloadStep::Ended(ended)), Some(upload)) if self.is_kept(ended) => {
                    claims.leave(&key, upload).await?;
                }
                _ => claims.release(&claim).await,
            }
        }
        step
    }

    async fn new_upload(&self) -> Result<ClaimedUpload, RegistryError> {
        let (name, digest) = (&self.repository.name, &self.transfer().digest);
        let session = self.uploads().open(name, digest.algorithm()).await?;
        Ok(ClaimedUpload::of(&session))
    }

    /// Continues a session, which may have bytes of another node.
    async fn lead(
        &self,
        session: &ClaimedUpload,
        upload: &mut Option<ClaimedUpload>,
    ) -> Result<DownloadStep, RegistryError> {
        // Another node may have stored the blob, and released its claim, since this one looked.
        let transfer = self.transfer();
        if !transfer.has_segments()
            && self
                .repository
                .cached_blob(&transfer.digest)
                .await
                .is_some()
        {
            return Ok(DownloadStep::Ended(TransferState::Complete));
        }

        let (repository, id) = (&session.repository, &session.session);
        let step = match self.uploads().progress(repository, id).await {
            Ok(progress) => self.store(progress).await,
            Err(RegistryError::UploadUnknown(Missing::UploadFinished)) => {
                self.finish(session).await?
            }
            // The session was removed, for example since its bytes were wrong.
            Err(RegistryError::UploadUnknown(_)) if self.transfer().has_segments() => {
                DownloadStep::unavailable("the download was removed")
            }
            Err(RegistryError::UploadUnknown(_)) => {
                *upload = None;
                DownloadStep::Overtaken
            }
            Err(error) => return Err(error),
        };
        if let DownloadStep::Ended(TransferState::Complete) = step {
            self.link(session).await;
        }
        Ok(step)
    }

    /// Publishes the blob of a session that another node has closed.
    async fn finish(&self, session: &ClaimedUpload) -> Result<DownloadStep, RegistryError> {
        let (uploads, digest) = (self.uploads(), &self.transfer().digest);
        let origin = uploads.origin(&session.repository, &session.session)?;
        let session = UploadSession::at(0, origin, digest.algorithm());
        match uploads.complete(session, digest, Chunk::empty()).await {
            Ok(()) => Ok(DownloadStep::Ended(TransferState::Complete)),
            Err(RegistryError::UploadUnknown(_) | RegistryError::RangeInvalid { .. }) => {
                Ok(DownloadStep::Overtaken)
            }
            Err(error) => Err(error),
        }
    }

    /// A session links its blob to one repository, which may be that of another node's client.
    async fn link(&self, session: &ClaimedUpload) {
        if session.repository != self.repository.name {
            self.repository.link_blob(&self.transfer().digest).await;
        }
    }

    /// Lets clients read the segments of another node, until that ends or loses its claim.
    async fn follow(
        &self,
        claim: &FetchClaim,
        session: &ClaimedUpload,
    ) -> Result<DownloadStep, RegistryError> {
        let shared = self.shared();
        let metadata = &self.repository.content().backend.metadata;
        let (repository, id) = (&session.repository, &session.session);
        let origin = self.uploads().origin(repository, id)?;
        let (mut progress_at, mut checked_at) = (Instant::now(), Instant::now());
        let mut is_verified = false;
        while !self.is_abandoned() {
            match metadata.session(origin.session).await? {
                Some(SessionStatus::Completed { .. }) => {
                    self.link(session).await;
                    return Ok(DownloadStep::Ended(TransferState::Complete));
                }
                Some(SessionStatus::Cancelled { .. }) => return Ok(DownloadStep::Overtaken),
                Some(SessionStatus::Receiving { offset, .. }) if offset > self.stored() => {
                    match self.uploads().progress(repository, id).await {
                        Ok(progress) => {
                            self.advance(progress);
                            progress_at = Instant::now();
                        }
                        Err(RegistryError::UploadUnknown(_)) => {}
                        Err(error) => return Err(error),
                    }
                }
                // The bytes are right. Clients need not wait for the publication, which may copy the blob.
                Some(SessionStatus::Sealed { digest, .. })
                    if !is_verified && digest == self.transfer().digest =>
                {
                    let segments = metadata.segments(origin.session).await?;
                    self.transfer().set_segments(segments);
                    is_verified = true;
                }
                None | Some(SessionStatus::Receiving { .. } | SessionStatus::Sealed { .. }) => {}
            }
            if checked_at.elapsed() >= CLAIM_INTERVAL {
                checked_at = Instant::now();
                if !shared.claims.is_held(claim).await? {
                    return Ok(DownloadStep::Overtaken);
                }
                if progress_at.elapsed() > STALLED {
                    return Ok(DownloadStep::unavailable(
                        "the download of another node does not go on",
                    ));
                }
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(DownloadStep::unavailable(ABANDONED))
    }
}
