//! Pushing a blob: `opened -> receiving(offset) -> sealed(digest) -> completed`.
//!
//! Each chunk is written under a staging key of its own, made durable, and only then committed, by compare-and-set on its
//! offset: of two concurrent writers one wins, and the bytes of the other are garbage. No lock is held while a client
//! is slow.

mod finish;
mod publications;
mod seal;
mod segments;
pub(crate) mod session;
mod small;
pub(crate) mod unresolved;

use std::fmt;
use std::sync::{Arc, OnceLock};

use roadstead_http_server::body::Body;
use roadstead_images::{Missing, RegistryError};
use roadstead_metadata_client::{Command, Outcome, Segment, SessionId, SessionOrigin, Unavailable};
use roadstead_oci::{Algorithm, ContentRange, Digest, Hasher, Name};
use roadstead_quotas::Quotas;
use roadstead_storage_driver::StagedUpload;
use roadstead_util::KeyedLocks;

use crate::backend::Backend;
use crate::backend::gc_guard::{GUARD_ATTEMPTS, attempts_exhausted, blob_objects};
use crate::receive::ChunkObserver;
use crate::upload_token::UploadState;
use seal::{SealedUpload, check_digest};
use segments::StagedSegment;
use session::{UploadPhase, UploadSession};
use small::{SmallBlob, is_unstaged};
use unresolved::UnresolvedSegments;

/// Upload sessions: `/v2/<name>/blobs/uploads/` and everything below it.
#[derive(Debug)]
pub struct Uploads {
    backend: Backend,
    quotas: Arc<Quotas>,
    unresolved: UnresolvedSegments,
    publications: KeyedLocks,
    on_stored: OnceLock<Arc<dyn BlobObserver>>,
}

/// Counts the blobs that uploads add to repositories.
pub trait BlobObserver: fmt::Debug + Send + Sync {
    fn stored(&self, repository: &Name, bytes: u64);
}

#[derive(Debug)]
pub struct AppendedChunk {
    /// The session at its new offset.
    pub session: UploadSession,
    /// The last segment of the chunk, and the hash over all bytes of the session so far. `None` if the chunk was empty.
    pub stored: Option<(Segment, Hasher)>,
}

/// A part of a blob, with the range that the client announced.
#[derive(Debug)]
pub struct Chunk {
    pub range: Option<ContentRange>,
    pub body: Body,
    pub observer: Option<Arc<dyn ChunkObserver>>,
}

impl Chunk {
    pub fn of(body: Body) -> Self {
        Self {
            range: None,
            body,
            observer: None,
        }
    }

    /// An empty chunk, to complete a session that has all its bytes.
    pub fn empty() -> Self {
        Self::of(Body::empty())
    }
}

impl Uploads {
    pub(crate) fn new(backend: Backend, quotas: Arc<Quotas>) -> Self {
        Self {
            backend,
            quotas,
            unresolved: UnresolvedSegments::default(),
            publications: KeyedLocks::default(),
            on_stored: OnceLock::new(),
        }
    }

    /// Reports each stored blob to the observer. Only the first call has an effect.
    pub fn observe(&self, observer: Arc<dyn BlobObserver>) {
        self.on_stored.get_or_init(|| observer);
    }

    /// Starts a session. The metadata service has no record of it before the first bytes.
    pub async fn open(
        &self,
        name: &Name,
        algorithm: Algorithm,
    ) -> Result<UploadSession, RegistryError> {
        let now = self.backend.metadata.now().await?;
        let origin = self.backend.keys.mint(name, now);
        Ok(UploadSession::at(0, origin, algorithm))
    }

    /// The session at its current offset.
    pub async fn status(&self, name: &Name, id: &str) -> Result<UploadSession, RegistryError> {
        let origin = self.origin(name, id)?;
        match self.phase(&origin, Algorithm::CANONICAL).await? {
            UploadPhase::Receiving { offset, hasher } => {
                Ok(UploadSession::at(offset, origin, hasher.algorithm()))
            }
            UploadPhase::Sealed { .. } | UploadPhase::Completed { .. } => {
                Err(RegistryError::UploadUnknown(Missing::UploadFinished))
            }
        }
    }

    pub async fn cancel(&self, upload: UploadSession) -> Result<SessionId, RegistryError> {
        let id = upload.origin.session;
        let origin = upload.origin;
        self.end(Command::Cancel { origin }).await?;
        Ok(id)
    }

    /// Appends a chunk, and returns the session at its new offset.
    pub async fn append(
        &self,
        upload: UploadSession,
        chunk: Chunk,
    ) -> Result<UploadSession, RegistryError> {
        let appended = self.append_chunk(upload, chunk).await?;
        Ok(appended.session)
    }

    pub async fn append_chunk(
        &self,
        upload: UploadSession,
        chunk: Chunk,
    ) -> Result<AppendedChunk, RegistryError> {
        let UploadSession { origin, state } = upload;
        let UploadPhase::Receiving { offset, hasher } =
            self.phase(&origin, state.algorithm).await?
        else {
            return Err(RegistryError::UploadUnknown(Missing::UploadFinished));
        };
        check_offset(offset, &state, chunk.range)?;

        let algorithm = hasher.algorithm();
        let receiving = self.receive_chunk(&origin, offset, *hasher, chunk);
        let Some(StagedSegment {
            offset,
            segment,
            received,
            ..
        }) = receiving.await?
        else {
            return Ok(AppendedChunk {
                session: UploadSession::at(offset, origin, algorithm),
                stored: None,
            });
        };

        let offset = self
            .commit(&origin, offset, &segment, &received.hasher)
            .await?;
        // The bytes of a chunk that broke off are kept: the client can ask for the offset and continue.
        received.end?;
        Ok(AppendedChunk {
            session: UploadSession::at(offset, origin, algorithm),
            stored: Some((segment, received.hasher)),
        })
    }

    /// Appends a last chunk, if there is one, and publishes the blob in the repository. A repeated request finds the
    /// blob that an earlier one published, or finishes its work.
    pub async fn complete(
        &self,
        upload: UploadSession,
        digest: &Digest,
        mut chunk: Chunk,
    ) -> Result<(), RegistryError> {
        if self.try_complete_small(&upload, digest, &mut chunk).await? {
            return Ok(());
        }

        let session = upload.origin.session;
        let ignore = |_segments: &[Segment]| {};
        if self.close(upload, digest, chunk, ignore).await? {
            self.finish_with_next_blob(session);
        }
        Ok(())
    }

    /// As [`complete`](Self::complete). `verified` gets all segments once they match the digest: publishing a large blob
    /// takes long, and they are readable meanwhile. Readers at other nodes wait for the end of the session, so that is
    /// recorded at once.
    pub async fn complete_verified(
        &self,
        upload: UploadSession,
        digest: &Digest,
        chunk: Chunk,
        verified: impl FnOnce(&[Segment]) + Send,
    ) -> Result<(), RegistryError> {
        let session = upload.origin.session;
        if self.close(upload, digest, chunk, verified).await? {
            self.finish(session);
        }
        Ok(())
    }

    /// Seals the session, and publishes its blob. Returns whether the end of the session has yet to be recorded.
    async fn close(
        &self,
        upload: UploadSession,
        digest: &Digest,
        mut chunk: Chunk,
        verified: impl FnOnce(&[Segment]) + Send,
    ) -> Result<bool, RegistryError> {
        let UploadSession { origin, state } = upload;
        // Without any bytes, the upload can still use the algorithm of the digest.
        let algorithm = if state.offset == 0 {
            digest.algorithm()
        } else {
            state.algorithm
        };

        // `None` if another request has already completed the upload.
        let sealed = match self.phase(&origin, algorithm).await? {
            UploadPhase::Completed { digest: done } | UploadPhase::Sealed { digest: done }
                if done != *digest =>
            {
                return Err(RegistryError::UploadUnknown(Missing::UploadFinished));
            }
            UploadPhase::Completed { .. } => None,
            UploadPhase::Sealed { .. } => {
                tracing::debug!(target: "recovery", "finishing an upload that is already sealed");
                if self.await_publication(&origin.repository, digest).await
                    && self.confirm_completed(&origin, digest).await.is_ok()
                {
                    return Ok(true);
                }
                let sealed = self.sealed_segments(&origin, digest).await?;

                // An earlier request sealed the session while it had the small blob only in memory, and may have failed to
                // write it. So the blob is stored from this request's body.
                if let Some(sealed) = &sealed
                    && is_unstaged(&sealed.segments)
                    && !chunk.body.is_empty().await?
                {
                    self.push_whole(&origin.repository, digest, chunk.body)
                        .await?;
                    return Ok(true);
                }
                sealed
            }
            UploadPhase::Receiving { offset, hasher } => {
                check_offset(offset, &state, chunk.range)?;
                self.seal(&origin, offset, *hasher, digest, chunk).await?
            }
        };
        let Some(sealed) = sealed else {
            self.confirm_completed(&origin, digest).await?;
            return Ok(false);
        };

        verified(&sealed.segments);
        self.publish(&origin, digest, &sealed).await?;
        Ok(true)
    }

    /// Confirms a blob that was completed earlier, unless it was deleted since.
    async fn confirm_completed(
        &self,
        origin: &SessionOrigin,
        digest: &Digest,
    ) -> Result<(), RegistryError> {
        let mut guard = self
            .backend
            .register_write(blob_objects(&origin.repository, digest));

        for _ in 0..GUARD_ATTEMPTS {
            self.backend.admit_upload(&mut guard).await?;
            let found = self.backend.settle_blob(&origin.repository, digest).await?;
            if found.is_none() {
                return Err(RegistryError::UploadUnknown(Missing::UploadFinished));
            }

            if self.backend.is_valid(&guard)? {
                return Ok(());
            }
        }
        Err(attempts_exhausted())
    }

    /// Uploads a blob in one request, without a session.
    pub async fn push_whole(
        &self,
        name: &Name,
        digest: &Digest,
        mut body: Body,
    ) -> Result<(), RegistryError> {
        let now = self.backend.metadata.now().await?;
        let origin = self.backend.keys.mint(name, now);
        if let Some(blob) = SmallBlob::in_body(&mut body, &origin, digest).await? {
            return self.publish_small(&blob, None).await;
        }

        let mut whole = SealedUpload::first(Vec::new());
        let publishing = async {
            let hasher = Hasher::new(digest.algorithm());
            let storing = self.store_whole(&origin, hasher, body, &mut whole.segments);
            check_digest(&storing.await?.finish(), digest)?;

            self.quotas.admit_upload(name, digest, whole.size()).await?;
            self.publish(&origin, digest, &whole).await
        };
        let published = publishing.await;
        self.discard(whole.segments);
        published
    }

    /// Publishes a blob that a command has staged. The command has compared the bytes with the digest as it wrote them, and has
    /// the keys of the storage, so they are not read again. The caller discards the staged file.
    pub async fn push_staged(
        &self,
        name: &Name,
        digest: &Digest,
        staged: StagedUpload,
    ) -> Result<(), RegistryError> {
        let StagedUpload {
            staging_key,
            length,
        } = staged;
        self.admit_length(name, length).await?;
        self.quotas.admit_upload(name, digest, length).await?;

        let now = self.backend.metadata.now().await?;
        let origin = self.backend.keys.mint(name, now);
        let whole = SealedUpload::first(vec![Segment {
            staging_key,
            length,
        }]);
        self.publish(&origin, digest, &whole).await
    }
}

/// Refuses a chunk unless the state in its URL and its `Content-Range` both continue at the session's `offset`.
fn check_offset(
    offset: u64,
    state: &UploadState,
    range: Option<ContentRange>,
) -> Result<(), RegistryError> {
    let begins_here = state.offset == offset && range.is_none_or(|range| range.first == offset);
    if begins_here {
        Ok(())
    } else {
        Err(RegistryError::RangeInvalid { offset })
    }
}

/// The error for a command that the metadata service has refused.
fn refusal(outcome: Outcome) -> RegistryError {
    match outcome {
        Outcome::Conflict { offset } => RegistryError::RangeInvalid { offset },
        Outcome::Renounced => {
            Unavailable::because("the upload's bytes were removed during the request").into()
        }
        Outcome::TooManySegments => {
            RegistryError::UploadInvalid("the upload has too many chunks: send larger ones")
        }
        ended => RegistryError::UploadUnknown(Missing::upload_after(&ended)),
    }
}
