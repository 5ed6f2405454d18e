//! Receiving a body: the next batch is read while the last one is hashed and written.

use bytes::{BufMut as _, Bytes, BytesMut};
use roadstead_http_server::body::{Body, BodyError};
use roadstead_oci::Hasher;
use roadstead_storage_driver::{Driver, StagedUpload, StoreError, UploadWriter};

use crate::error::RegistryError;

/// Bytes that are hashed and written together. A transfer holds two batches.
const BATCH: usize = 512 * 1024;

/// Pieces of the first batch: each takes memory of its own, however short it is.
const PIECES: usize = 1024;

/// A body that was stored.
#[derive(Debug)]
pub(crate) struct ReceivedBody {
    pub(crate) hasher: Hasher,
    pub(crate) length: u64,
    /// Whether the body was complete.
    pub(crate) end: Result<(), BodyError>,
}

/// Stores a body durably under a staging key of its own, and continues its hash. A body with an announced length has exactly
/// this length, or is refused.
pub(crate) async fn receive(
    store: &dyn Driver,
    hint: &str,
    hasher: Hasher,
    body: &mut Body,
    expected: Option<u64>,
) -> Result<(StagedUpload, ReceivedBody), RegistryError> {
    let batch = gather(body).await;
    if let Some(end) = batch.end {
        let length = batch.bytes as u64;
        check(expected, length, &end)?;
        let hashed = hash(hasher, batch.pieces.clone());
        let (hasher, staged) = tokio::join!(hashed, store.stage_whole(hint, batch.pieces));
        let (staged, hasher) = (staged?, hasher?);
        let received = ReceivedBody {
            hasher,
            length,
            end,
        };
        return Ok((staged, received));
    }
    let mut stage = store.stage(hint).await?;
    let limit = expected.unwrap_or(u64::MAX);
    let received = write(&mut *stage, hasher, batch, body, limit).await?;
    check(expected, received.length, &received.end)?;
    Ok((stage.finish().await?, received))
}

fn check(
    expected: Option<u64>,
    length: u64,
    end: &Result<(), BodyError>,
) -> Result<(), RegistryError> {
    if let Some(expected) = expected {
        end.clone()?;
        if length != expected {
            return Err(RegistryError::SizeInvalid);
        }
    }
    Ok(())
}

/// Writes a body whose first batch has arrived. Stops after `limit` bytes: the caller notices the excess by the length.
async fn write(
    stage: &mut dyn UploadWriter,
    hasher: Hasher,
    mut batch: BodyBatch,
    body: &mut Body,
    limit: u64,
) -> Result<ReceivedBody, RegistryError> {
    let mut received = ReceivedBody {
        hasher,
        length: 0,
        end: Ok(()),
    };
    let mut copier = BatchCopier {
        rest: std::mem::take(&mut batch.rest),
        spare: None,
    };
    loop {
        received.length += batch.bytes as u64;
        if let Some(end) = batch.end {
            received.hasher = absorb(stage, received.hasher, batch.pieces).await?;
            received.end = end;
            return Ok(received);
        }
        if received.length > limit {
            return Ok(received);
        }
        let absorbed = absorb(stage, received.hasher, batch.pieces.clone());
        // A failing store ends this without waiting for a slow client.
        let next;
        (received.hasher, next) =
            tokio::try_join!(absorbed, async { Ok(copier.next(body).await) })?;
        copier.take_back(batch);
        batch = next;
    }
}

#[derive(Debug, Default)]
struct BodyBatch {
    pieces: Vec<Bytes>,
    bytes: usize,
    /// The end of the last piece, which did not fit.
    rest: Bytes,
    /// Set in the last batch.
    end: Option<Result<(), BodyError>>,
}

/// Gathers the first batch without copying: most bodies end within it.
async fn gather(body: &mut Body) -> BodyBatch {
    let mut batch = BodyBatch::default();
    while batch.bytes < BATCH && batch.pieces.len() < PIECES {
        match body.next().await {
            Ok(Some(mut piece)) => {
                let now = piece.split_to(piece.len().min(BATCH - batch.bytes));
                batch.bytes += now.len();
                batch.pieces.push(now);
                batch.rest = piece;
            }
            Ok(None) => batch.end = Some(Ok(())),
            Err(error) => batch.end = Some(Err(error)),
        }
        if batch.end.is_some() {
            break;
        }
    }
    batch
}

/// Copies each batch of a long body into one piece, so that the memory of reads and batches is reused. New memory costs
/// more than the copy: the kernel clears it.
struct BatchCopier {
    /// The end of a piece, which did not fit.
    rest: Bytes,
    /// The memory of the batch before the last.
    spare: Option<BytesMut>,
}

impl BatchCopier {
    async fn next(&mut self, body: &mut Body) -> BodyBatch {
        let mut buffer = self
            .spare
            .take()
            .unwrap_or_else(|| BytesMut::with_capacity(BATCH));
        let mut end = None;
        while buffer.len() < BATCH && end.is_none() {
            if self.rest.is_empty() {
                match body.next().await {
                    Ok(Some(piece)) => self.rest = piece,
                    Ok(None) => end = Some(Ok(())),
                    Err(error) => end = Some(Err(error)),
                }
            }
            let now = self.rest.len().min(BATCH - buffer.len());
            buffer.put(self.rest.split_to(now));
        }
        BodyBatch {
            bytes: buffer.len(),
            pieces: vec![buffer.freeze()],
            rest: Bytes::new(),
            end,
        }
    }

    /// The store may keep the bytes: then their memory cannot be reused.
    fn take_back(&mut self, batch: BodyBatch) {
        let only = batch.pieces.into_iter().next();
        let buffer = only.and_then(|piece| piece.try_into_mut().ok());
        // The first batch was not copied.
        self.spare = buffer
            .filter(|buffer| buffer.capacity() >= BATCH)
            .map(|mut buffer| {
                buffer.clear();
                buffer
            });
    }
}

/// Hashes and writes at the same time, both on threads that may block.
async fn absorb(
    stage: &mut dyn UploadWriter,
    hasher: Hasher,
    pieces: Vec<Bytes>,
) -> Result<Hasher, RegistryError> {
    if pieces.is_empty() {
        return Ok(hasher);
    }
    let hashed = hash(hasher, pieces.clone());
    let (hasher, written) = tokio::join!(hashed, stage.write(pieces));
    written?;
    hasher
}

/// Below this size, hashing takes less time than handing the bytes to another thread.
const INLINE: usize = 16 * 1024;

pub async fn hash(mut hasher: Hasher, pieces: Vec<Bytes>) -> Result<Hasher, RegistryError> {
    let bytes: usize = pieces.iter().map(Bytes::len).sum();
    let update = move || {
        for piece in &pieces {
            hasher.update(piece);
        }
        hasher
    };
    if bytes <= INLINE {
        return Ok(update());
    }
    tokio::task::spawn_blocking(update).await.map_err(|error| {
        let source = std::io::Error::other(error);
        StoreError::Io {
            what: "the hash could not be computed".to_owned(),
            source,
        }
        .into()
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::StreamExt as _;
    use roadstead_oci::{Algorithm, Digest};
    use roadstead_storage_driver::{MemoryDriver, UploadStore as _};

    use super::*;

    fn body(content: &[u8], piece: usize) -> Body {
        let pieces: Vec<_> = content
            .chunks(piece)
            .map(|piece| Ok(Bytes::copy_from_slice(piece)))
            .collect();
        Body::new(futures::stream::iter(pieces), Duration::from_mins(1), false)
    }

    /// For all lengths of bodies and pieces.
    #[tokio::test]
    async fn the_stored_and_hashed_bytes_are_the_received_ones() {
        let store = MemoryDriver::new();
        for length in [1, BATCH - 1, BATCH, BATCH + 1, 3 * BATCH, 5 * BATCH + 4097] {
            for piece in [700, 64 * 1024, BATCH, 2 * BATCH + 1] {
                let content: Vec<u8> = (0..=250).cycle().take(length).collect();
                let hasher = Hasher::new(Algorithm::Sha256);
                let mut body = body(&content, piece);
                let taken = receive(&store, "a", hasher, &mut body, None).await;
                let (staged, received) = taken.unwrap();
                let whole = Digest::of(Algorithm::Sha256, &content);
                assert_eq!(
                    (staged.length, received.length),
                    (length as u64, length as u64)
                );
                assert_eq!(received.hasher.finish(), whole);
                let opened = store.open_staged(&staged.staging_key).await.unwrap();
                let mut read = Vec::new();
                let mut pieces = opened.object.read(0..opened.size);
                while let Some(piece) = pieces.next().await {
                    read.extend_from_slice(&piece.unwrap());
                }
                assert!(read == content, "{length} bytes in pieces of {piece}");
            }
        }
    }

    #[tokio::test]
    async fn a_long_body_takes_the_memory_of_two_batches() {
        let content = vec![7; 6 * BATCH];
        let mut body = body(&content, 100_000);
        let first = gather(&mut body).await;
        assert_eq!((first.bytes, first.rest.is_empty()), (BATCH, false));
        let mut copier = BatchCopier {
            rest: first.rest.clone(),
            spare: None,
        };
        copier.take_back(first);
        let mut buffers = std::collections::BTreeSet::new();
        let mut before = BodyBatch::default();
        for _ in 0..5 {
            let batch = copier.next(&mut body).await;
            assert_eq!((batch.bytes, batch.pieces.len()), (BATCH, 1));
            buffers.insert(batch.pieces[0].as_ptr());
            copier.take_back(std::mem::replace(&mut before, batch));
        }
        assert_eq!(buffers.len(), 2);
    }
}
