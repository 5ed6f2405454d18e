//! The task that downloads a blob into an upload session.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_content::{AppendedChunk, Chunk, RegistryError, ResumePoint, UploadSession, Uploads};
use roadstead_http_server::body::Body;
use roadstead_metadata_client::Segment;
use roadstead_oci::Hasher;
use roadstead_upstream::PullError;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::super::claims::ClaimedUpload;
use super::super::downloads::{DownloadEvent, Downloads, RemoteBlobs};
use super::arriving::ArrivingSegment;
use super::left_upload::LeftUpload;
use super::segments::{LAST, SegmentSource};
use super::{RegisteredTransfer, Transfer, TransferState};

pub(super) const ABANDONED: &str = "no client waits for the blob any more";

/// Interval of the check for clients during a download in one segment.
const CLIENTS_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Download {
    pub(super) repository: RemoteBlobs,
    registered: RegisteredTransfer,
    progress: Mutex<DownloadProgress>,
}

struct DownloadProgress {
    /// Bytes of the recorded segments, and the hash over them.
    stored: u64,
    hasher: Hasher,
    /// The session to which this node appends. Without an end, its bytes have to be removed.
    upload: Option<UploadSession>,
    /// Whether the session has all bytes, and they are right.
    is_verified: bool,
}

/// The end of a part of a download.
#[derive(Debug)]
pub(super) enum DownloadStep {
    Ended(TransferState),
    /// Another node has continued the session, or ended it.
    Overtaken,
}

impl DownloadStep {
    pub(super) fn unavailable(reason: &str) -> Self {
        Self::Ended(TransferState::unavailable(reason))
    }
}

impl Download {
    pub(super) fn new(repository: RemoteBlobs, registered: RegisteredTransfer) -> Self {
        let progress = DownloadProgress {
            stored: 0,
            hasher: Hasher::new(registered.transfer.digest.algorithm()),
            upload: None,
            is_verified: false,
        };
        Self {
            repository,
            registered,
            progress: Mutex::new(progress),
        }
    }

    pub(super) async fn run(self, stopping: CancellationToken) {
        let downloading = Box::pin(self.download());
        let ended = stopping.run_until_cancelled(downloading).await;
        let is_stopping = ended.is_none();
        let ended = ended.unwrap_or_else(|| TransferState::Failed(super::super::stopping()));
        self.observe(DownloadEvent::Ended(&ended.outcome().map(drop)));
        let is_kept = self.is_kept(&ended);
        let is_interrupted = matches!(ended, TransferState::Interrupted { .. });
        let transfer = Arc::clone(&self.registered.transfer);
        transfer.state.send_replace(ended);
        // The next request begins another download, while the clients of this one read what is stored.
        drop(self.registered);
        let progress = self.progress.into_inner();
        if let Some(upload) = progress.upload.filter(|_| !is_kept) {
            let left = LeftUpload {
                repository: self.repository,
                transfer,
                upload,
                stopping,
            };
            if progress.is_verified {
                left.publish().await;
            } else {
                left.remove(is_interrupted, is_stopping).await;
            }
        }
    }

    pub(super) fn transfer(&self) -> &Transfer {
        &self.registered.transfer
    }

    pub(super) fn shared(&self) -> &Downloads {
        &self.repository.downloads
    }

    pub(super) fn uploads(&self) -> &Uploads {
        &self.repository.content().uploads
    }

    fn observe(&self, event: DownloadEvent<'_>) {
        let source = &self.repository.source;
        source.observe(&self.transfer().digest, event);
    }

    async fn download(&self) -> TransferState {
        let digest = &self.transfer().digest;
        // Another download may have just ended.
        if let Some(found) = self.repository.cached_blob(digest).await {
            let _already_set = self.transfer().size.set(found.size);
            return TransferState::Complete;
        }
        if self.shared().claims.are_needed() {
            return self.download_in_cluster().await;
        }
        let ended = match self.begin().await {
            Ok(begun) => match self.store(begun).await {
                DownloadStep::Ended(state) => state,
                DownloadStep::Overtaken => {
                    TransferState::unavailable("the upload was removed during the download")
                }
            },
            Err(error) => return self.interrupted(&error),
        };
        let claims = &self.shared().claims;
        if self.repository.source.is_resumed()
            && !self.is_kept(&ended)
            && let Ok(Some(claim)) = claims.find(&self.resume_key()).await
        {
            claims.release(&claim).await;
        }
        ended
    }

    /// The session of a registry that is alone on its store: that of an earlier attempt, or a new one.
    async fn begin(&self) -> Result<ResumePoint, RegistryError> {
        let (claims, key) = (&self.shared().claims, self.resume_key());
        let (name, algorithm) = (&self.repository.name, self.transfer().digest.algorithm());
        let is_resumed = self.repository.source.is_resumed();
        if is_resumed && let Some(left) = claims.find(&key).await?.and_then(|it| it.upload) {
            match self.uploads().progress(name, &left.session).await {
                Err(RegistryError::UploadUnknown(_)) => {}
                progress => return progress,
            }
        }
        let session = self.uploads().open(name, algorithm).await?;
        if is_resumed {
            // At once, since the process may be killed.
            claims.leave(&key, &ClaimedUpload::of(&session)).await?;
        }
        Ok(ResumePoint {
            session,
            hasher: Hasher::new(algorithm),
            segments: Vec::new(),
        })
    }

    fn resume_key(&self) -> String {
        format!("{} {}", self.transfer().claim_key(), self.repository.name)
    }

    /// Whether the stored bytes wait for the next attempt. The purge of uploads removes them if none comes.
    pub(super) fn is_kept(&self, ended: &TransferState) -> bool {
        let progress = self.progress.lock();
        self.repository.source.is_resumed()
            && progress.upload.is_some()
            && progress.stored > 0
            && !progress.is_verified
            && matches!(ended, TransferState::Failed(error) if !error.is_answer())
    }

    /// Makes the segments of a session readable. Returns its offset.
    pub(super) fn advance(&self, progress: ResumePoint) -> u64 {
        let offset = progress.session.state.offset;
        let mut known = self.progress.lock();
        known.stored = offset;
        known.hasher = progress.hasher;
        drop(known);
        self.transfer().set_segments(progress.segments);
        offset
    }

    pub(super) fn stored(&self) -> u64 {
        self.progress.lock().stored
    }

    /// Downloads and stores the rest of the blob.
    pub(super) async fn store(&self, begun: ResumePoint) -> DownloadStep {
        let mut upload = begun.session.clone();
        let offset = self.advance(begun);
        if offset > 0 {
            self.progress.lock().upload = Some(upload.clone());
        }
        let transfer = self.transfer();
        let blob = self.repository.download(&transfer.digest, offset..u64::MAX);
        let blob = match blob.await {
            Ok(blob) => blob,
            Err(error) => return DownloadStep::Ended(TransferState::Failed(error)),
        };
        if let Some(size) = blob.size {
            let _already_set = transfer.size.set(size);
            if !self.repository.source.has_room(size) {
                return DownloadStep::Ended(self.passed_on());
            }
        }
        transfer.begin();
        self.progress.lock().upload = Some(upload.clone());
        // No other node follows, and clients can read the file while it grows. One segment becomes the blob without a copy.
        let is_alone = !self.shared().claims.are_needed() && !self.repository.source.is_resumed();
        if is_alone && self.repository.store().kind().is_directory() {
            let source = SegmentSource::new(blob, offset);
            return tokio::select! {
                step = Box::pin(self.complete(source, upload)) => step,
                () = self.until_abandoned() => DownloadStep::unavailable(ABANDONED),
            };
        }
        let source = SegmentSource::reading_ahead(blob, offset);
        while let Some(body) = source.next().await {
            if self.is_abandoned() {
                return DownloadStep::unavailable(ABANDONED);
            }
            match self.uploads().append_chunk(upload, self.chunk(body)).await {
                Ok(AppendedChunk { session, stored }) => {
                    upload = session;
                    self.appended(&upload, stored);
                }
                Err(error) => return self.not_stored(&error),
            }
            if let Some(error) = source.failure().await {
                return DownloadStep::Ended(TransferState::Failed(error));
            }
        }
        self.complete(source, upload).await
    }

    /// The next segment, which clients can read while it arrives. Those of a small blob wait, and get a status for an error.
    fn chunk(&self, body: Body) -> Chunk {
        let (transfer, mut chunk) = (self.transfer(), Chunk::of(body));
        if let Some(&size) = transfer.size.get().filter(|size| **size > LAST) {
            let progress = self.progress.lock();
            let hasher = progress.hasher.clone();
            let arriving = Arc::new(ArrivingSegment::new(
                transfer,
                size,
                progress.stored,
                hasher,
            ));
            *transfer.arriving.lock() = Some(Arc::clone(&arriving));
            chunk.observer = Some(arriving);
        }
        chunk
    }

    /// A blob that has arrived is stored in any case.
    async fn until_abandoned(&self) {
        loop {
            sleep(CLIENTS_INTERVAL).await;
            let arriving = self.transfer().arriving.lock().clone();
            if arriving.is_some_and(|it| !it.is_verified()) && self.is_abandoned() {
                return;
            }
        }
    }

    fn appended(&self, upload: &UploadSession, stored: Option<(Segment, Hasher)>) {
        self.transfer().end_arriving(true);
        let mut progress = self.progress.lock();
        progress.upload = Some(upload.clone());
        if let Some((segment, hasher)) = stored {
            progress.stored = upload.state.offset;
            progress.hasher = hasher;
            drop(progress);
            self.transfer().add_segment(segment);
        }
    }

    /// Stores the last segment, which verifies the digest.
    async fn complete(&self, source: SegmentSource, upload: UploadSession) -> DownloadStep {
        let chunk = self.chunk(source.rest());
        let digest = &self.transfer().digest;
        // Clients need not wait for the publication, which may copy the blob.
        let verified = |segments: &[Segment]| {
            let mut progress = self.progress.lock();
            progress.stored = segments.iter().map(|segment| segment.length).sum();
            progress.is_verified = true;
            drop(progress);
            self.transfer().end_arriving(true);
            self.transfer().set_segments(segments.to_vec());
        };
        let uploads = self.uploads();
        let completed = uploads.complete_verified(upload, digest, chunk, verified);
        match (completed.await, source.failure().await) {
            (Ok(()), _) => {
                self.progress.lock().upload = None;
                let size = self.transfer().size.get().copied().unwrap_or_default();
                self.observe(DownloadEvent::Stored(size));
                DownloadStep::Ended(TransferState::Complete)
            }
            (Err(_), Some(error)) => DownloadStep::Ended(TransferState::Failed(error)),
            // The session has ended with that.
            (Err(RegistryError::DigestInvalid(why)), None) => {
                self.progress.lock().upload = None;
                let wrong = PullError::Invalid(why);
                self.observe(DownloadEvent::Wrong(&wrong));
                DownloadStep::Ended(TransferState::Failed(wrong))
            }
            (Err(error), None) => self.not_stored(&error),
        }
    }

    fn not_stored(&self, error: &RegistryError) -> DownloadStep {
        self.transfer().end_arriving(false);
        if matches!(
            error,
            RegistryError::RangeInvalid { .. } | RegistryError::UploadUnknown(_)
        ) {
            self.progress.lock().upload = None;
            return DownloadStep::Overtaken;
        }
        DownloadStep::Ended(self.interrupted(error))
    }

    pub(super) fn interrupted(&self, error: &RegistryError) -> TransferState {
        tracing::debug!(target: "recovery", "passing on a download without storing it");
        self.shared().record_failure(error);
        self.passed_on()
    }

    /// Clients get the rest without this store.
    fn passed_on(&self) -> TransferState {
        let progress = self.progress.lock();
        TransferState::Interrupted {
            stored: progress.stored,
            hasher: Box::new(progress.hasher.clone()),
        }
    }

    /// Whether no client has been here for too long: for a mirror, `cachewritetimeout`.
    pub(super) fn is_abandoned(&self) -> bool {
        let timeout = self.repository.source.unread_timeout();
        self.transfer().is_abandoned(timeout)
    }
}
