//! Pushing a blob: `opened -> receiving(offset) -> sealed(digest) -> completed`.
//!
//! Each chunk is written under a staging key of its own, made durable, and only then committed, by compare-and-set on its
//! offset: of two concurrent writers one wins, and the bytes of the other are garbage. No lock is held while a client
//! is slow.

mod finish;
mod seal;
pub(crate) mod session;
mod small;
pub(crate) mod unresolved;

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use roadstead_http_server::body::Body;
use roadstead_images::{Missing, RegistryError};
use roadstead_metadata_client::{
    Command, EMPTY_SESSION_LIFETIME, Outcome, Segment, SessionId, SessionOrigin, Unavailable,
};
use roadstead_oci::{Algorithm, ContentRange, Digest, Hasher, Name};
use roadstead_quotas::Quotas;
use roadstead_storage_driver::StagedUpload;

use crate::backend::Backend;
use crate::backend::gc_guard::{GUARD_ATTEMPTS, attempts_exhausted, blob_objects};
use crate::receive::{ChunkObserver, ReceivedBody, SideChannels, receive};
use crate::upload_token::UploadState;
use seal::{SealedUpload, check_digest};
use session::{UploadPhase, UploadSession};
use small::{SmallBlob, is_unstaged};
use unresolved::UnresolvedSegments;

/// Upload sessions: `/v2/<name>/blobs/uploads/` and everything below it.
#[derive(Debug)]
pub struct Uploads {
    backend: Backend,
    quotas: Arc<Quotas>,
    unresolved: UnresolvedSegments,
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
    /// The stored bytes, and the hash over all bytes of the session so far. `None` if the chunk was empty.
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

/// A chunk that is durable under its staging key, and not yet part of a session.
struct StagedChunk {
    segment: Segment,
    received: ReceivedBody,
}

impl Uploads {
    pub(crate) fn new(backend: Backend, quotas: Arc<Quotas>) -> Self {
        Self {
            backend,
            quotas,
            unresolved: UnresolvedSegments::default(),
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
        let staged = self.receive_chunk(&origin, offset, *hasher, chunk).await?;
        let Some(StagedChunk { segment, received }) = staged else {
            return Ok(AppendedChunk {
                session: UploadSession::at(offset, origin, algorithm),
                stored: None,
            });
        };

        let command = Command::Append {
            origin: origin.clone(),
            from: offset,
            segment: segment.clone(),
            state: received.hasher.save(),
        };
        match self.propose_segment(command, Some(&segment)).await? {
            Outcome::Appended { offset } => match received.end {
                Ok(()) => Ok(AppendedChunk {
                    session: UploadSession::at(offset, origin, algorithm),
                    stored: Some((segment, received.hasher)),
                }),
                // The bytes are kept: the client can ask for the offset and continue.
                Err(cut_off) => Err(cut_off.into()),
            },
            outcome => {
                self.discard(vec![segment]);
                Err(refusal(outcome))
            }
        }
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

        let hasher = Hasher::new(digest.algorithm());
        let staged = self
            .store_chunk(&origin, 0, hasher.clone(), Chunk::of(body))
            .await?;
        let (segments, hasher) = match staged {
            None => (Vec::new(), hasher),
            Some(StagedChunk { segment, received }) => {
                if let Err(cut_off) = received.end {
                    self.discard(vec![segment]);
                    return Err(cut_off.into());
                }
                (vec![segment], received.hasher)
            }
        };

        let whole = SealedUpload::first(segments);
        let publishing = async {
            check_digest(&hasher.finish(), digest)?;
            let size = whole.segments.iter().map(|segment| segment.length).sum();
            self.quotas.admit_upload(name, digest, size).await?;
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
        self.quotas.admit_upload(name, digest, length).await?;

        let now = self.backend.metadata.now().await?;
        let origin = self.backend.keys.mint(name, now);
        let whole = SealedUpload::first(vec![Segment {
            staging_key,
            length,
        }]);
        self.publish(&origin, digest, &whole).await
    }

    /// Stores a chunk of a session. A session without a record expires after `EMPTY_SESSION_LIFETIME`. If its first chunk is
    /// still arriving after half of that time, the session gets a record, so that a slow upload does not expire.
    async fn receive_chunk(
        &self,
        origin: &SessionOrigin,
        offset: u64,
        hasher: Hasher,
        chunk: Chunk,
    ) -> Result<Option<StagedChunk>, RegistryError> {
        let initial_hash = hasher.save();
        let mut storing = std::pin::pin!(self.store_chunk(origin, offset, hasher, chunk));

        if offset == 0 {
            let record_deadline = origin.opened.plus(EMPTY_SESSION_LIFETIME / 2);
            let now = self.backend.metadata.now().await?;
            let left = Duration::from_millis(record_deadline.0.saturating_sub(now.0));
            // Caps the wait: the session's id has a future time if the metadata log's time was set back since.
            let wait = left.min(EMPTY_SESSION_LIFETIME / 2);
            if let Ok(stored) = tokio::time::timeout(wait, &mut storing).await {
                return stored;
            }

            let open = Command::Open {
                origin: origin.clone(),
                state: initial_hash,
            };
            if let Outcome::UnknownSession = self.backend.metadata.propose(open).await? {
                return Err(RegistryError::UploadUnknown(Missing::UploadExpired));
            }
        }

        storing.await
    }

    /// Stores a chunk durably under a staging key of its own. `None` if it has no bytes. A chunk with a range is stored
    /// completely or not at all, so that the client can repeat it; of a chunk without a range, the bytes that arrived
    /// are kept.
    async fn store_chunk(
        &self,
        origin: &SessionOrigin,
        offset: u64,
        hasher: Hasher,
        mut chunk: Chunk,
    ) -> Result<Option<StagedChunk>, RegistryError> {
        let expected_length = chunk.range.map(ContentRange::length);
        if chunk.body.is_empty().await? {
            return if expected_length.is_none() {
                Ok(None)
            } else {
                Err(RegistryError::SizeInvalid)
            };
        }

        let _arriving = self.backend.collection.in_flight().register_chunk(origin);
        let session = origin.session.to_string();
        let disk_copy = self
            .backend
            .caches
            .disk
            .copy_chunk(&session, offset, hasher.algorithm());
        let side = SideChannels {
            observer: chunk.observer.as_deref(),
            disk_copy,
        };

        let receiving = receive(
            &*self.backend.store,
            &session,
            hasher,
            &mut chunk.body,
            expected_length,
            side,
        );
        let (staged, received) = receiving
            .await
            .inspect_err(|error| self.backend.write_failed(error))?;

        let segment = Segment {
            staging_key: staged.staging_key,
            length: staged.length,
        };
        Ok(Some(StagedChunk { segment, received }))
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
