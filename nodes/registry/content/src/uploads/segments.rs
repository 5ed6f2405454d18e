//! Stores the bytes of a request as segments: usually one, and several if the store takes no object of that length.

use std::pin::pin;
use std::time::Duration;

use roadstead_http_server::body::Body;
use roadstead_images::{Missing, RegistryError};
use roadstead_metadata_client::{Command, EMPTY_SESSION_LIFETIME, Outcome, Segment, SessionOrigin};
use roadstead_oci::{ContentRange, Hasher, Name};

use super::{Chunk, Uploads, refusal};
use crate::receive::{ReceivedBody, SideChannels, receive};

/// The same for all storages, so that each can take over the images of another. Azure joins objects of up to 3 TiB.
const LARGEST_BLOB: u64 = 2 << 40;

/// Bytes that are durable under their staging key, and not yet part of a session.
pub(super) struct StagedSegment {
    /// Where they begin in the upload.
    pub(super) offset: u64,
    pub(super) segment: Segment,
    pub(super) received: ReceivedBody,
    /// The request has no further bytes.
    is_last: bool,
}

impl Uploads {
    /// Refuses an upload that will have at least this length, if no blob of the repository can be so large.
    pub async fn admit_length(&self, name: &Name, length: u64) -> Result<(), RegistryError> {
        self.quotas.refuse_if_larger(name, length).await?;
        if length > LARGEST_BLOB {
            return Err(RegistryError::BlobTooLarge {
                limit: LARGEST_BLOB,
            });
        }
        Ok(())
    }

    /// Stores a chunk of a session, and returns its last segment. Those before it become part of the session. `None` if the chunk
    /// has no bytes.
    pub(super) async fn receive_chunk(
        &self,
        origin: &SessionOrigin,
        mut offset: u64,
        mut hasher: Hasher,
        mut chunk: Chunk,
    ) -> Result<Option<StagedSegment>, RegistryError> {
        loop {
            let staged = match self
                .receive_segment(origin, offset, hasher, &mut chunk)
                .await
            {
                Ok(Some(staged)) if !staged.is_last => staged,
                Err(error) if error.is_too_large() => {
                    self.abandon(origin, offset).await;
                    return Err(error);
                }
                last => return last,
            };

            hasher = staged.received.hasher;
            offset = self
                .commit(origin, offset, &staged.segment, &hasher)
                .await?;
        }
    }

    /// Makes a segment part of its session, and returns the new offset. `hasher` includes the segment.
    pub(super) async fn commit(
        &self,
        origin: &SessionOrigin,
        from: u64,
        segment: &Segment,
        hasher: &Hasher,
    ) -> Result<u64, RegistryError> {
        let command = Command::Append {
            origin: origin.clone(),
            from,
            segment: segment.clone(),
            state: hasher.save(),
        };
        match self.propose_segment(command, Some(segment)).await? {
            Outcome::Appended { offset } => Ok(offset),
            outcome => {
                self.discard(vec![segment.clone()]);
                Err(refusal(outcome))
            }
        }
    }

    /// Stores a blob without a session, and returns its hash. The caller discards the `segments`, also after an error.
    pub(super) async fn store_whole(
        &self,
        origin: &SessionOrigin,
        mut hasher: Hasher,
        body: Body,
        segments: &mut Vec<Segment>,
    ) -> Result<Hasher, RegistryError> {
        let mut chunk = Chunk::of(body);
        let mut offset = 0;

        while let Some(staged) = self
            .store_segment(origin, offset, hasher.clone(), &mut chunk)
            .await?
        {
            offset += staged.segment.length;
            segments.push(staged.segment);
            staged.received.end?;

            hasher = staged.received.hasher;
            if staged.is_last {
                break;
            }
        }
        Ok(hasher)
    }

    /// Stores a segment of a session. A session without a record expires after `EMPTY_SESSION_LIFETIME`. If its first segment is
    /// still arriving after half of that time, the session gets a record, so that a slow upload does not expire.
    async fn receive_segment(
        &self,
        origin: &SessionOrigin,
        offset: u64,
        hasher: Hasher,
        chunk: &mut Chunk,
    ) -> Result<Option<StagedSegment>, RegistryError> {
        let initial_hash = hasher.save();
        let mut storing = pin!(self.store_segment(origin, offset, hasher, chunk));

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

    /// Stores the next bytes of a chunk durably under a staging key of their own. `None` if it has none. Bytes with a range are
    /// stored completely or not at all, so that the client can repeat them; without a range, those that arrived are kept.
    async fn store_segment(
        &self,
        origin: &SessionOrigin,
        offset: u64,
        hasher: Hasher,
        chunk: &mut Chunk,
    ) -> Result<Option<StagedSegment>, RegistryError> {
        // The earlier segments of this chunk lie between the beginning of its range and `offset`.
        let unreceived = |range: ContentRange| range.length() - (offset - range.first);
        let expected = chunk.range.map(unreceived);
        if chunk.body.is_empty().await? {
            return expected.map_or(Ok(None), |_| Err(RegistryError::SizeInvalid));
        }

        // One byte too many shows that the blob is too large.
        let name = &origin.repository;
        let largest_blob = self
            .quotas
            .largest_blob(name)
            .unwrap_or(u64::MAX)
            .min(LARGEST_BLOB);
        let room = largest_blob.saturating_sub(offset) + 1;
        let most = room.min(self.backend.store.largest_segment());
        chunk.body.pause_after(most);

        let expected_here = expected.map(|expected| expected.min(most));
        let (segment, mut received) = self
            .stage(origin, offset, hasher, chunk, expected_here)
            .await?;

        let checking = async {
            self.admit_length(name, offset + segment.length).await?;
            if segment.length < most || received.end.is_err() {
                return Ok(true);
            }

            let has_ended = chunk.body.is_empty().await;
            match (expected, has_ended) {
                (None, Err(cut_off)) => received.end = Err(cut_off),
                (None, Ok(has_ended)) => return Ok(has_ended),
                (Some(_), Err(cut_off)) => return Err(cut_off.into()),
                (Some(expected), Ok(has_ended)) if has_ended == (expected == most) => {
                    return Ok(has_ended);
                }
                (Some(_), Ok(_)) => return Err(RegistryError::SizeInvalid),
            }
            Ok(true)
        };
        let is_last = checking
            .await
            .inspect_err(|_| self.discard(vec![segment.clone()]))?;

        Ok(Some(StagedSegment {
            offset,
            segment,
            received,
            is_last,
        }))
    }

    async fn stage(
        &self,
        origin: &SessionOrigin,
        offset: u64,
        hasher: Hasher,
        chunk: &mut Chunk,
        expected_length: Option<u64>,
    ) -> Result<(Segment, ReceivedBody), RegistryError> {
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
        Ok((segment, received))
    }
}

#[cfg(test)]
mod tests;
