//! Closing an upload: its bytes are checked against the digest and become a blob of the repository.

use std::sync::Arc;

use roadstead_cache::{CacheKey, CachedDescriptor};
use roadstead_metadata_client::{Command, Outcome, Segment, SessionId, SessionOrigin};
use roadstead_oci::{Digest, Hasher, Name};
use roadstead_storage_driver::{PublishAttempt, StagedUpload, StoreError};

use super::session::{UploadPhase, discard};
use super::small::is_unstaged;
use super::{Chunk, Uploads, refusal};
use crate::backend::gc_guard::{GUARD_ATTEMPTS, GcGuard, attempts_exhausted, blob_objects};
use crate::error::RegistryError;
use crate::missing::Missing;
use crate::receive::hash;

/// The segments of a blob whose digest was verified.
pub(super) struct SealedUpload {
    pub(super) segments: Vec<Segment>,
    pub(super) attempt: PublishAttempt,
}

impl SealedUpload {
    pub(super) fn first(segments: Vec<Segment>) -> Self {
        let attempt = PublishAttempt::First;
        Self { segments, attempt }
    }

    fn repeated(segments: Vec<Segment>) -> Self {
        let attempt = PublishAttempt::Again;
        Self { segments, attempt }
    }
}

impl Uploads {
    /// The segments of a sealed session. `None` if another request has completed it meanwhile.
    pub(super) async fn sealed_segments(
        &self,
        origin: &SessionOrigin,
        digest: &Digest,
    ) -> Result<Option<SealedUpload>, RegistryError> {
        let segments = self.backend.metadata.segments(origin.session).await?;
        match self.phase(origin, digest.algorithm()).await? {
            // A sealed session gets no more segments: the list is complete.
            UploadPhase::Sealed { digest: sealed } if sealed == *digest => {
                Ok(Some(SealedUpload::repeated(segments)))
            }
            UploadPhase::Completed { digest: done } if done == *digest => Ok(None),
            _other => Err(RegistryError::UploadUnknown(Missing::UploadFinished)),
        }
    }

    /// Stores the last chunk, verifies the digest and seals the session. `None` if the blob was complete already.
    pub(super) async fn seal(
        &self,
        origin: &SessionOrigin,
        offset: u64,
        hasher: Hasher,
        digest: &Digest,
        chunk: Chunk,
    ) -> Result<Option<SealedUpload>, RegistryError> {
        let taken = self
            .receive_chunk(origin, offset, hasher.clone(), chunk)
            .await?;
        let (tail, hasher) = match taken {
            None => (None, hasher),
            Some((tail, received)) => {
                if let Err(cut_off) = received.end {
                    self.discard(vec![tail]);
                    return Err(cut_off.into());
                }
                (Some(tail), received.hasher)
            }
        };
        let checked = async {
            self.check_content(origin.session, offset, hasher, tail.as_ref(), digest)
                .await?;
            let size = offset + tail.as_ref().map_or(0, |tail| tail.length);
            self.quotas
                .admit_upload(&origin.repository, digest, size)
                .await
        };
        if let Err(error) = checked.await {
            self.discard(tail.into_iter().collect());
            // Another request closed the upload and moved its bytes.
            if matches!(error, RegistryError::Store(StoreError::Damaged)) {
                return self.sealed_segments(origin, digest).await;
            }
            if matches!(
                error,
                RegistryError::DigestInvalid(_) | RegistryError::QuotaExceeded(_)
            ) {
                self.abandon(origin, offset).await;
            }
            return Err(error);
        }
        let at = offset;
        let command = Command::Seal {
            origin: origin.clone(),
            at,
            tail: tail.clone(),
            digest: digest.clone(),
        };
        let outcome = self.propose_segment(command, tail.as_ref()).await?;
        if let Outcome::Sealed {
            segments,
            again: false,
        } = outcome
        {
            return Ok(Some(SealedUpload::first(segments)));
        }
        self.without_tail(origin, digest, tail, outcome).await
    }

    /// The result of a seal after which the session does not contain the last chunk.
    async fn without_tail(
        &self,
        origin: &SessionOrigin,
        digest: &Digest,
        tail: Option<Segment>,
        outcome: Outcome,
    ) -> Result<Option<SealedUpload>, RegistryError> {
        let unused = SealedUpload::first(tail.into_iter().collect());
        // Another request sealed the empty session for the same small blob, and may never write it.
        let is_needed = !unused.segments.is_empty()
            && matches!(&outcome, Outcome::Sealed { segments, .. } if is_unstaged(segments));
        let published = if is_needed {
            self.publish(origin, digest, &unused).await
        } else {
            Ok(())
        };
        self.discard(unused.segments);
        published?;
        match outcome {
            Outcome::Sealed { segments, .. } => Ok(Some(SealedUpload::repeated(segments))),
            Outcome::Completed { digest: done } if done == *digest => Ok(None),
            outcome => Err(refusal(outcome)),
        }
    }

    /// Ends a session after wrong bytes or without its client, unless another request has continued it from this offset.
    pub async fn abandon(&self, origin: &SessionOrigin, at: u64) {
        let command = Command::Abandon {
            origin: origin.clone(),
            at,
        };
        if let Err(unended) = self.end(command).await {
            tracing::debug!(%unended, session = %origin.session, "could not end an abandoned upload; the next purge does");
        }
    }

    /// Compares the running hash with the digest. If the digest has another algorithm, all bytes are read and hashed
    /// again.
    /// `hasher` has the hash of all bytes, including `tail`.
    async fn check_content(
        &self,
        session: SessionId,
        offset: u64,
        hasher: Hasher,
        tail: Option<&Segment>,
        digest: &Digest,
    ) -> Result<(), RegistryError> {
        if hasher.algorithm() == digest.algorithm() {
            return check_digest(&hasher.finish(), digest);
        }
        let mut again = Hasher::new(digest.algorithm());
        let segments = self.backend.metadata.segments(session).await?;
        if segments.iter().map(|segment| segment.length).sum::<u64>() != offset {
            return Err(StoreError::Damaged.into());
        }
        for segment in segments.iter().chain(tail) {
            let opened = self.backend.store.open_staged(&segment.staging_key).await?;
            let mut pieces = opened.object.read(0..opened.size);
            while let Some(piece) = futures::StreamExt::next(&mut pieces).await {
                again = hash(again, vec![piece?]).await?;
            }
        }
        check_digest(&again.finish(), digest)
    }

    /// Publishes verified segments as a blob, and links it to the repository.
    pub(super) async fn publish(
        &self,
        origin: &SessionOrigin,
        digest: &Digest,
        sealed: &SealedUpload,
    ) -> Result<(), RegistryError> {
        let (name, session) = (&origin.repository, origin.session.to_string());
        let mut guard = self.backend.register_write(blob_objects(name, digest));
        for _ in 0..GUARD_ATTEMPTS {
            self.backend.admit_upload(&mut guard).await?;
            self.publish_once(name, digest, sealed, &guard).await?;
            if self.backend.is_valid(&guard)? {
                let size = sealed.segments.iter().map(|segment| segment.length).sum();
                self.backend.disk.uploaded(&session, digest, size);
                return Ok(());
            }
        }
        Err(attempts_exhausted())
    }

    async fn publish_once(
        &self,
        name: &Name,
        digest: &Digest,
        sealed: &SealedUpload,
        guard: &GcGuard,
    ) -> Result<(), RegistryError> {
        let SealedUpload { segments, attempt } = sealed;
        let staged: Vec<StagedUpload> = segments
            .iter()
            .map(|segment| StagedUpload {
                staging_key: segment.staging_key.clone(),
                length: segment.length,
            })
            .collect();
        self.backend
            .publish_verified(digest, &staged, *attempt)
            .await?;
        let size = segments.iter().map(|segment| segment.length).sum();
        self.link(name, digest, size, guard).await
    }

    /// Adds a stored, durable blob to the repository.
    pub(super) async fn link(
        &self,
        name: &Name,
        digest: &Digest,
        size: u64,
        guard: &GcGuard,
    ) -> Result<(), RegistryError> {
        self.backend.link_blob(name, digest, guard).await?;
        if let Some(observer) = self.on_stored.get() {
            observer.stored(name, size);
        }
        let key = CacheKey::blob(name, digest);
        self.backend.cache.insert(
            guard.read_generation(),
            &key,
            &CachedDescriptor::of_blob(size),
        );
        Ok(())
    }

    /// Records the end of the session in the background. Until then, a repeated request finds the blob.
    pub(super) fn finish(&self, session: SessionId) {
        let metadata = Arc::clone(&self.backend.metadata);
        let store = Arc::clone(&self.backend.store);
        self.backend.background.spawn(async move {
            match metadata.propose(Command::Finish { session }).await {
                Ok(Outcome::Discarded { segments, .. }) => discard(&*store, segments).await,
                Ok(_finished_by_another_request) => {}
                Err(error) => tracing::warn!(%error, %session, "could not record the end of an upload; the next purge does"),
            }
        });
    }
}

pub(super) fn check_digest(content: &Digest, expected: &Digest) -> Result<(), RegistryError> {
    if content == expected {
        return Ok(());
    }
    Err(RegistryError::DigestInvalid(format!(
        "the content's digest is {content}, not {expected}"
    )))
}
