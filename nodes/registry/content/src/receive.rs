//! Receiving a body: the next batch is read while the last one is hashed and written.

use std::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};
use roadstead_disk_cache::UploadCopy;
use roadstead_http_server::body::{Body, BodyError};
use roadstead_oci::{Algorithm, Hasher};
use roadstead_storage_driver::{Driver, StagedUpload, StoreError, UploadWriter};
use roadstead_util::{BUFFERS, Reservation, SMALL_BUFFER, UNRESERVED};
use tokio::time::{Instant, timeout_at};

use roadstead_images::RegistryError;

/// Bytes that are hashed and written together. A transfer holds two batches, or two small ones if the
/// budget has no room.
const BATCH: usize = 512 * 1024;

/// The least memory counted for a piece of the first batch: even a short one keeps a buffer of the HTTP library alive.
const PIECE: usize = SMALL_BUFFER / 2;

/// The batch size for a fast body with a `ChunkObserver`: hashing, writing, receiving and sending synchronize once a batch.
const OBSERVED_BATCH: usize = 4 * BATCH;

/// An observed batch ends after this time, also if it is not full.
const OBSERVED_WITHIN: Duration = Duration::from_millis(50);

/// Sees the bytes of a chunk as they arrive, before they are durable.
pub trait ChunkObserver: std::fmt::Debug + Send + Sync {
    /// `stage` has taken these further pieces, and `hasher` includes them.
    fn written(&self, pieces: Vec<Bytes>, stage: &dyn UploadWriter, hasher: &Hasher);
}

/// The further consumers of a body's bytes, apart from the storage.
#[derive(Debug, Default)]
pub(crate) struct SideChannels<'a> {
    pub(crate) observer: Option<&'a dyn ChunkObserver>,
    pub(crate) disk_copy: UploadCopy,
}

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
    expected_length: Option<u64>,
    side: SideChannels<'_>,
) -> Result<(StagedUpload, ReceivedBody), RegistryError> {
    // An observer passes the bytes on to waiting clients, so it cannot wait for a whole first batch.
    let first = match side.observer {
        Some(_) => BodyBatch::default(),
        None => gather_first_batch(body).await,
    };

    // A body that ends within its first batch needs only one request to the storage.
    if let Some(end) = first.end {
        let length = first.bytes as u64;
        check_length(expected_length, length, &end)?;
        side.disk_copy.whole(&first.pieces);

        let hashing = hash(hasher, first.pieces.clone());
        let (hasher, staged) = tokio::join!(hashing, store.stage_whole(hint, first.pieces));
        let staged = staged?;
        let received = ReceivedBody {
            hasher: hasher?,
            length,
            end,
        };
        return Ok((staged, received));
    }

    let mut stage = side.disk_copy.beside(store.stage(hint).await?);
    if side.observer.is_some() {
        stage.defer_syncs();
    }

    let limit = expected_length.unwrap_or(u64::MAX);
    let received = write_body(&mut *stage, hasher, first, body, limit, side.observer).await?;
    check_length(expected_length, received.length, &received.end)?;
    Ok((stage.finish().await?, received))
}

/// Stages a body that belongs to no upload session. `None` if it is longer than the limit.
pub async fn stage_up_to(
    store: &dyn Driver,
    hint: &str,
    body: &mut Body,
    limit: u64,
) -> Result<Option<StagedUpload>, RegistryError> {
    let mut stage = store.stage(hint).await?;
    let hasher = Hasher::new(Algorithm::CANONICAL);

    let received = write_body(&mut *stage, hasher, BodyBatch::default(), body, limit, None).await?;
    if received.length > limit {
        return Ok(None);
    }

    received.end?;
    Ok(Some(stage.finish().await?))
}

/// Without an announced length, even a body that broke off passes: the caller sees the error in [`ReceivedBody::end`].
fn check_length(
    expected: Option<u64>,
    received: u64,
    end: &Result<(), BodyError>,
) -> Result<(), RegistryError> {
    if let Some(expected) = expected {
        end.clone()?;
        if received != expected {
            return Err(RegistryError::SizeInvalid);
        }
    }
    Ok(())
}

/// Writes a body whose first batch has arrived. Stops after `limit` bytes: the caller notices the excess by the length.
async fn write_body(
    stage: &mut dyn UploadWriter,
    mut hasher: Hasher,
    mut batch: BodyBatch,
    body: &mut Body,
    limit: u64,
    observer: Option<&dyn ChunkObserver>,
) -> Result<ReceivedBody, RegistryError> {
    let mut length = 0;
    let mut copier = BatchCopier::new(std::mem::take(&mut batch.rest));

    let end = loop {
        length += batch.bytes as u64;
        if let Some(end) = batch.end {
            hasher = hash_and_write(stage, hasher, batch.pieces, observer).await?;
            break end;
        }
        if length > limit {
            break Ok(());
        }

        if batch.is_paused {
            hasher = hash_and_write(stage, hasher, batch.pieces, observer).await?;

            // Drop the batch and the copier with their reservations, so that the transfer waits without memory.
            batch = BodyBatch::default();
            copier = BatchCopier::new(Bytes::new());
            stage.release_memory().await?;

            // Wait until the client sends more, or the body ends.
            batch.end = body.is_empty().await.err().map(Err);
            continue;
        }

        copier.is_observed = observer.is_some();
        let writing = hash_and_write(stage, hasher, batch.pieces.clone(), observer);
        let receiving = async { Ok(copier.next(body, batch.bytes).await) };
        // With `try_join`, a failing store ends the request without waiting for a slow client.
        let (continued_hasher, next_batch) = tokio::try_join!(writing, receiving)?;

        hasher = continued_hasher;
        copier.take_back(batch);
        batch = next_batch;
    };

    Ok(ReceivedBody {
        hasher,
        length,
        end,
    })
}

#[derive(Debug, Default)]
struct BodyBatch {
    pieces: Vec<Bytes>,
    bytes: usize,
    /// The end of the last piece, which did not fit.
    rest: Bytes,
    /// Set in the last batch.
    end: Option<Result<(), BodyError>>,
    /// The client is slow and memory is short: the transfer frees all of its memory before it waits for more.
    is_paused: bool,
    /// The share of the memory budget for the pieces of the first batch.
    memory: Option<Reservation>,
}

impl BodyBatch {
    /// Waits for the body's next piece. `None` ends the batch: `end` or `is_paused` then gives the reason.
    async fn next_piece(&mut self, body: &mut Body, batch_began: Instant) -> Option<Bytes> {
        tokio::select! {
            biased;
            piece = body.next() => match piece {
                Ok(Some(piece)) => return Some(piece),
                ended => self.end = Some(ended.map(drop)),
            },
            () = BUFFERS.wanted_back(batch_began) => self.is_paused = true,
        }
        None
    }
}

/// Gathers the first batch without copying: most bodies end within it.
async fn gather_first_batch(body: &mut Body) -> BodyBatch {
    let mut batch = BodyBatch::default();
    let began = Instant::now();
    let mut held_memory = 0;

    while batch.bytes < BATCH
        && let Some(mut piece) = batch.next_piece(body, began).await
    {
        held_memory += piece.len().max(PIECE);

        let fitting = piece.split_to(piece.len().min(BATCH - batch.bytes));
        batch.bytes += fitting.len();
        batch.pieces.push(fitting);
        batch.rest = piece;

        // If the budget has no room, the batch ends early, and the body is written in small batches.
        let memory = batch.memory.get_or_insert_with(|| BUFFERS.for_content());
        if held_memory > UNRESERVED && !memory.resize_if_plenty(held_memory) {
            break;
        }
    }
    batch
}

/// Copies each batch of a long body into one piece, so that the memory of reads and batches is reused. New memory costs
/// more than the copy: the kernel clears it. An observer keeps its batches, so their large pieces are not copied.
struct BatchCopier {
    /// The end of a piece, which did not fit.
    rest: Bytes,
    /// The memory of the batch before the last.
    spare: Option<BytesMut>,
    memory: Reservation,
    is_observed: bool,
}

impl BatchCopier {
    fn new(rest: Bytes) -> Self {
        Self {
            rest,
            spare: None,
            memory: BUFFERS.for_content(),
            is_observed: false,
        }
    }

    /// Chooses the size of the next batch, and reserves memory for two of them. A client gets large batches only after it
    /// has filled a small one, so a slow client holds little memory.
    fn reserve_batch(&mut self, previous_length: usize) -> usize {
        let is_fast_and_observed = self.is_observed && previous_length >= BATCH;
        if is_fast_and_observed && self.memory.resize_if_spare(2 * OBSERVED_BATCH) {
            OBSERVED_BATCH
        } else if previous_length >= UNRESERVED && self.memory.resize_if_plenty(2 * BATCH) {
            BATCH
        } else {
            UNRESERVED
        }
    }

    /// Receives the next batch, after one of `previous_length` bytes.
    async fn next(&mut self, body: &mut Body, previous_length: usize) -> BodyBatch {
        let size = self.reserve_batch(previous_length);

        // The spare buffer is a large one, which a small batch has no reservation for.
        let mut buffer = match self.spare.take() {
            Some(spare) if size >= BATCH => spare,
            _ => BytesMut::new(),
        };
        let mut batch = BodyBatch::default();
        let began = Instant::now();

        while batch.bytes < size {
            if self.rest.is_empty() {
                // Even an empty piece keeps a buffer of the HTTP library alive, so drop it before the wait.
                self.rest = Bytes::new();

                // The observer's clients wait for the bytes that this batch already has.
                let has_deadline = self.is_observed && batch.bytes > 0;
                let receiving = batch.next_piece(body, began);
                let piece = if has_deadline {
                    let deadline = began + OBSERVED_WITHIN;
                    timeout_at(deadline, receiving).await.unwrap_or_default()
                } else {
                    receiving.await
                };
                let Some(piece) = piece else {
                    break;
                };
                self.rest = piece;
            }

            let mut taken = self.rest.len().min(size - batch.bytes);
            let skips_copy = size == OBSERVED_BATCH && taken >= BATCH / 2;

            // The copied bytes come first in the batch, before a piece that is not copied.
            if !buffer.is_empty() && (skips_copy || buffer.len() == buffer.capacity()) {
                batch.pieces.push(buffer.split().freeze());
            }

            if skips_copy {
                batch.pieces.push(self.rest.split_to(taken));
            } else {
                if buffer.capacity() == 0 {
                    buffer = BytesMut::with_capacity(size.min(BATCH));
                }
                taken = taken.min(buffer.capacity() - buffer.len());
                buffer.put(self.rest.split_to(taken));
            }
            batch.bytes += taken;
        }

        batch.pieces.push(buffer.freeze());
        batch
    }

    /// Keeps a written batch's buffer for reuse, unless the store still holds its bytes.
    fn take_back(&mut self, batch: BodyBatch) {
        let first_piece = batch.pieces.into_iter().next();
        let buffer = first_piece.and_then(|piece| piece.try_into_mut().ok());

        // Skips small buffers, such as those of the first batch, which was not copied.
        self.spare = buffer
            .filter(|buffer| buffer.capacity() >= BATCH)
            .map(|mut buffer| {
                buffer.clear();
                buffer
            });
    }
}

/// Hashes and writes at the same time, both on threads that may block.
async fn hash_and_write(
    stage: &mut dyn UploadWriter,
    hasher: Hasher,
    pieces: Vec<Bytes>,
    observer: Option<&dyn ChunkObserver>,
) -> Result<Hasher, RegistryError> {
    if pieces.is_empty() {
        return Ok(hasher);
    }

    let hashing = hash(hasher, pieces.clone());
    let (hasher, written) = tokio::join!(hashing, stage.write(pieces.clone()));
    written?;
    let hasher = hasher?;

    if let Some(observer) = observer {
        observer.written(pieces, stage, &hasher);
    }
    Ok(hasher)
}

/// Below this size, hashing takes less time than handing the bytes to another thread.
const INLINE: usize = 16 * 1024;

/// Continues a hash with these pieces, without blocking the runtime's thread for long.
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
        StoreError::other("the hash could not be computed".to_owned(), error).into()
    })
}

#[cfg(test)]
mod tests {
    use futures::StreamExt as _;
    use roadstead_oci::Digest;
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
                let side = SideChannels::default();
                let taken = receive(&store, "a", hasher, &mut body, None, side).await;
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

    #[tokio::test(start_paused = true)]
    async fn a_fast_observed_body_has_large_batches_and_only_its_small_pieces_are_copied() {
        let content: Bytes = (0..=250).cycle().take(2 * OBSERVED_BATCH).collect();
        let cuts = [0, 100, 400_000, 600_000, 800_000, 1_000_000, content.len()];
        let pieces: Vec<_> = cuts
            .windows(2)
            .map(|cut| Ok(content.slice(cut[0]..cut[1])))
            .collect();
        let mut body = Body::new(futures::stream::iter(pieces), Duration::from_mins(1), false);
        let mut copier = BatchCopier::new(Bytes::new());
        copier.is_observed = true;
        let batch = copier.next(&mut body, BATCH).await;
        assert!(
            batch.bytes == OBSERVED_BATCH && batch.pieces.concat() == content[..OBSERVED_BATCH]
        );
        let copied = batch
            .pieces
            .iter()
            .filter(|it| !content.as_ptr_range().contains(&it.as_ptr()));
        assert_eq!(copied.map(Bytes::len).sum::<usize>(), 600_100);
    }

    #[tokio::test]
    async fn a_long_body_takes_the_memory_of_two_batches() {
        let content = vec![7; 6 * BATCH];
        let mut body = body(&content, 100_000);
        let first = gather_first_batch(&mut body).await;
        assert_eq!((first.bytes, first.rest.is_empty()), (BATCH, false));
        let mut copier = BatchCopier::new(first.rest.clone());
        copier.take_back(first);
        let mut buffers = std::collections::BTreeSet::new();
        let mut before = BodyBatch::default();
        for _ in 0..5 {
            let batch = copier.next(&mut body, BATCH).await;
            assert_eq!((batch.bytes, batch.pieces.len()), (BATCH, 1));
            buffers.insert(batch.pieces[0].as_ptr());
            copier.take_back(std::mem::replace(&mut before, batch));
        }
        assert_eq!(buffers.len(), 2);
    }
}
