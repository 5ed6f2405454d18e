//! Blobs that arrive whole in their closing request, as containerd, `BuildKit` and oras send them. A small one is verified
//! in memory and written into the layout without staging: two requests to a bucket instead of three or four.
//!
//! The session is sealed with a segment that has no file. That is the state of any upload whose staged file has moved to
//! its place, so each node can finish it. If the seal was logged before a write that failed, the repeated request brings
//! the bytes again.

use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join;
use futures::{FutureExt as _, TryFutureExt as _};
use roadstead_http_server::body::Body;
use roadstead_images::RegistryError;
use roadstead_metadata_client::{Command, Outcome, Segment, SessionOrigin};
use roadstead_oci::{Digest, Hasher};
use roadstead_storage_driver::{Put, StagedUpload, layout};
use tokio_util::sync::CancellationToken;

use super::session::UploadSession;
use super::{Chunk, Uploads, refusal};
use crate::backend::gc_guard::{GUARD_ATTEMPTS, attempts_exhausted, blob_objects};
use crate::receive::hash;

/// The largest blob that skips staging. It fits into the memory that each upload may use.
const LARGEST: usize = 256 << 10;

/// The time in which the whole body must arrive. A slower one is staged, which keeps its session alive.
const ARRIVES_WITHIN: Duration = Duration::from_secs(1);

/// The suffix of a staging key that has no file.
pub(super) const UNSTAGED: &str = ".unstaged";

/// Whether the session was sealed for a small blob, without a staged file. The blob's bytes may then be missing.
pub(super) fn is_unstaged(segments: &[Segment]) -> bool {
    matches!(segments, [only] if only.staging_key.ends_with(UNSTAGED))
}

/// Bytes that match their digest.
pub(super) struct SmallBlob<'a> {
    origin: &'a SessionOrigin,
    digest: &'a Digest,
    bytes: Bytes,
}

impl<'a> SmallBlob<'a> {
    /// Takes the blob from a body, without consuming it. `None` if the body is empty, large or slow, or has another
    /// digest.
    pub(super) async fn in_body(
        body: &mut Body,
        origin: &'a SessionOrigin,
        digest: &'a Digest,
    ) -> Result<Option<Self>, RegistryError> {
        let whole = body.peek_whole(LARGEST, ARRIVES_WITHIN).await?;
        let Some(bytes) = whole.filter(|bytes| !bytes.is_empty()) else {
            return Ok(None);
        };
        let hasher = hash(Hasher::new(digest.algorithm()), vec![bytes.clone()]).await?;
        Ok((hasher.finish() == *digest).then_some(Self {
            origin,
            digest,
            bytes,
        }))
    }

    fn seal(&self) -> Command {
        Command::Seal {
            origin: self.origin.clone(),
            at: 0,
            tail: Some(self.segment()),
            digest: self.digest.clone(),
        }
    }

    fn segment(&self) -> Segment {
        Segment {
            staging_key: format!("{}{UNSTAGED}", self.origin.session),
            length: self.bytes.len() as u64,
        }
    }
}

impl Uploads {
    /// Completes a small upload. `false` for others, or unless the session is empty and open; `chunk` is unchanged.
    ///
    /// The seal checks the session. Reading it first would cost a cluster another round through its members. A client
    /// that waits for `100 Continue` wants that check before it sends.
    pub(super) async fn try_complete_small(
        &self,
        upload: &UploadSession,
        digest: &Digest,
        chunk: &mut Chunk,
    ) -> Result<bool, RegistryError> {
        if upload.state.offset > 0 || chunk.range.is_some() || !chunk.body.is_sending() {
            return Ok(false);
        }
        // Checks the session's age: its URL's signature never expires, and the bytes are written even if the seal fails.
        if !self.backend.metadata.is_fresh(upload.origin.opened).await? {
            return Ok(false);
        }
        let Some(blob) = SmallBlob::in_body(&mut chunk.body, &upload.origin, digest).await? else {
            return Ok(false);
        };
        match self.complete_small(&blob).await {
            Err(RegistryError::UploadUnknown(_) | RegistryError::RangeInvalid { .. }) => Ok(false),
            completed => completed.map(|()| true),
        }
    }

    async fn complete_small(&self, blob: &SmallBlob<'_>) -> Result<(), RegistryError> {
        self.publish_small(blob, Some(blob.seal())).await?;
        self.finish_with_next_blob(blob.origin.session);
        Ok(())
    }

    /// Stores and links the blob. If the session refuses `seal`, the bytes stay without a link until a garbage collection.
    pub(super) async fn publish_small(
        &self,
        blob: &SmallBlob<'_>,
        mut seal: Option<Command>,
    ) -> Result<(), RegistryError> {
        let (name, digest) = (&blob.origin.repository, blob.digest);
        self.quotas
            .admit_upload(name, digest, blob.bytes.len() as u64)
            .await?;

        let mut guard = self.backend.register_write(blob_objects(name, digest));
        for _ in 0..GUARD_ATTEMPTS {
            self.backend.admit_upload(&mut guard).await?;
            match seal.take() {
                None => self.store_small(blob).await?,
                Some(seal) => match self.store_and_seal(blob, seal).await? {
                    Outcome::Sealed { .. } => {}
                    Outcome::Completed { digest: done } if done == *digest => {
                        return self.confirm_completed(blob.origin, digest).await;
                    }
                    outcome => return Err(refusal(outcome)),
                },
            }
            self.link(name, digest, blob.bytes.len() as u64, &guard)
                .await?;
            if self.backend.is_valid(&guard)? {
                self.backend.caches.disk.keep(digest, &blob.bytes);
                return Ok(());
            }
        }
        Err(attempts_exhausted())
    }

    /// Writes the blob, and proposes the seal once that ends, or earlier together with any other proposal: so pushes share
    /// log entries without waiting for each other. A failed seal does not cut the write short.
    async fn store_and_seal(
        &self,
        blob: &SmallBlob<'_>,
        seal: Command,
    ) -> Result<Outcome, RegistryError> {
        let stored = CancellationToken::new();
        let storing = self.store_small(blob).map_ok(|()| stored.cancel());
        let sealing = self.backend.metadata.propose_by(seal, &stored).map(Ok);
        let ((), sealed) = try_join(storing, sealing).await?;
        let sealed = sealed.map_err(RegistryError::from);
        sealed.inspect_err(|it| self.backend.write_failed(it))
    }

    /// Writes the blob to its final path. An intact file is not replaced: in a bucket, that would fail running reads.
    async fn store_small(&self, blob: &SmallBlob<'_>) -> Result<(), RegistryError> {
        let (store, path) = (&self.backend.store, layout::blob_data(blob.digest));
        let put = Put {
            path: path.clone(),
            content: blob.bytes.clone(),
        };
        let created = store.put_new(put).await.map_err(RegistryError::from);
        let is_new = created.inspect_err(|it| self.backend.write_failed(it))?;
        if is_new {
            self.backend.storage.refusals.write_succeeded();
        }
        let is_stored = is_new
            || store
                .get_settled(&path, blob.bytes.len())
                .await
                .is_ok_and(|stored| stored == blob.bytes);
        if is_stored {
            self.backend.health.damage.remove_record(blob.digest).await;
            return Ok(());
        }
        // The existing file is damaged, or another request is still writing it.
        let hint = blob.origin.session.to_string();
        let staged = [store.stage_whole(&hint, vec![blob.bytes.clone()]).await?];
        let replaced = Box::pin(self.backend.replace_unless_sound(blob.digest, &staged)).await;
        let [
            StagedUpload {
                staging_key,
                length,
            },
        ] = staged;
        self.discard(vec![Segment {
            staging_key,
            length,
        }]);
        replaced
    }
}

#[cfg(test)]
mod tests;
