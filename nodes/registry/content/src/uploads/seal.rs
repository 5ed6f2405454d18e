//! Closing an upload: its bytes are checked against the digest and become a blob of the repository.

use roadstead_cache::{CacheKey, CachedDescriptor};
use roadstead_images::{Missing, RegistryError};
use roadstead_metadata_client::{Command, Outcome, Segment, SessionId, SessionOrigin};
use roadstead_oci::{Digest, Hasher, Name};
use roadstead_storage_driver::{PublishAttempt, StagedUpload, StoreError};

use super::segments::StagedSegment;
use super::session::UploadPhase;
use super::small::is_unstaged;
use super::{Chunk, Uploads, refusal};
use crate::backend::gc_guard::{GUARD_ATTEMPTS, GcGuard, attempts_exhausted, blob_objects};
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

    pub(super) fn size(&self) -> u64 {
        self.segments.iter().map(|segment| segment.length).sum()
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
        let staged = self
            .receive_chunk(origin, offset, hasher.clone(), chunk)
            .await?;
        let (offset, tail, hasher) = match staged {
            None => (offset, None, hasher),
            Some(StagedSegment {
                offset,
                segment,
                received,
                ..
            }) => {
                if let Err(cut_off) = received.end {
                    self.discard(vec![segment]);
                    return Err(cut_off.into());
                }
                (offset, Some(segment), received.hasher)
            }
        };

        let checking = async {
            self.check_content(origin.session, offset, hasher, tail.as_ref(), digest)
                .await?;
            let size = offset + tail.as_ref().map_or(0, |tail| tail.length);
            self.quotas
                .admit_upload(&origin.repository, digest, size)
                .await
        };
        if let Err(error) = checking.await {
            self.discard(tail.into_iter().collect());

            // The staged bytes are missing if another request has sealed the session and moved them. Continue with its seal.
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

        let command = Command::Seal {
            origin: origin.clone(),
            at: offset,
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

        self.settle_unapplied_seal(origin, digest, tail, outcome)
            .await
    }

    /// Handles a seal that was refused, or that another request had made first. In both cases the session does not contain
    /// this request's last chunk, `tail`, so that is discarded.
    async fn settle_unapplied_seal(
        &self,
        origin: &SessionOrigin,
        digest: &Digest,
        tail: Option<Segment>,
        outcome: Outcome,
    ) -> Result<Option<SealedUpload>, RegistryError> {
        let own_chunk = SealedUpload::first(tail.into_iter().collect());

        // Another request sealed the session while it had the same small blob only in memory, and may never write it. Then
        // `tail` is the whole blob, so this request publishes it.
        let must_publish = !own_chunk.segments.is_empty()
            && matches!(&outcome, Outcome::Sealed { segments, .. } if is_unstaged(segments));
        let published = if must_publish {
            self.publish(origin, digest, &own_chunk).await
        } else {
            Ok(())
        };
        self.discard(own_chunk.segments);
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

    /// Compares the digest with `hasher`, which has hashed all bytes including `tail`. If the digest has another algorithm,
    /// the bytes are read and hashed again.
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

        let mut rehashed = Hasher::new(digest.algorithm());
        let segments = self.backend.metadata.segments(session).await?;
        let staged_bytes: u64 = segments.iter().map(|segment| segment.length).sum();
        if staged_bytes != offset {
            return Err(StoreError::Damaged.into());
        }

        for segment in segments.iter().chain(tail) {
            let opened = self.backend.store.open_staged(&segment.staging_key).await?;
            let mut pieces = opened.object.read(0..opened.size);
            while let Some(piece) = futures::StreamExt::next(&mut pieces).await {
                rehashed = hash(rehashed, vec![piece?]).await?;
            }
        }
        check_digest(&rehashed.finish(), digest)
    }

    /// Publishes verified segments as a blob, and links it to the repository.
    pub(super) async fn publish(
        &self,
        origin: &SessionOrigin,
        digest: &Digest,
        sealed: &SealedUpload,
    ) -> Result<(), RegistryError> {
        let name = &origin.repository;
        let session = origin.session.to_string();
        let size = sealed.size();
        let _publication = self.begin_publication(name, digest, size).await;
        let mut guard = self.backend.register_write(blob_objects(name, digest));

        for _ in 0..GUARD_ATTEMPTS {
            self.backend.admit_upload(&mut guard).await?;
            self.publish_once(name, digest, sealed, &guard).await?;

            if self.backend.is_valid(&guard)? {
                self.backend.caches.disk.uploaded(&session, digest, size);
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

        self.link(name, digest, sealed.size(), guard).await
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
        self.backend.caches.lookups.insert(
            guard.read_generation(),
            &key,
            &CachedDescriptor::of_blob(size),
        );
        Ok(())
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
