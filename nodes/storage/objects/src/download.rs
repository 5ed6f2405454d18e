//! Downloads that resume after a broken connection, and use several connections while the client waits for the store.
//!
//! Stores limit each connection: Amazon recommends one for each 85 to 90 MB/s, with ranges of 8 or 16 MB.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_storage_driver::budget::{BudgetOptions, RequestBudget};
use roadstead_storage_driver::{ByteStream, StoreError};
use roadstead_util::{BUFFERS, Backoff, Reservation, UNRESERVED};
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};
use tokio::time::Instant;

use crate::Failure;

/// The largest piece of a stream.
const PIECE: usize = 256 << 10;
/// Pieces of a paced part that wait for the consumer. The connection and the kernel read further ahead.
const AHEAD: usize = 1;
/// The range of a request that is read at the pace of its consumer. Most layers are smaller.
const PACED_PART: u64 = 32 << 20;
/// The range of a request that is read into memory before its turn.
const EARLY_PART: u64 = 8 << 20;
/// Enough for an early part that arrives in pieces of 4 KiB.
const EARLY_PIECES: usize = 2048;
/// Requests of one download at a time.
const PARTS: usize = 4;
/// Bytes that a consumer takes before any early part. More than sockets hold for a client that reads nothing.
const EARLY_AFTER: u64 = 16 << 20;
/// Bytes for each millisecond that a consumer waits, below which early parts help. With a faster store, processors are
/// the limit.
const SLOW_BELOW: u128 = 512 << 10;
/// Early parts of all downloads: 64 MiB, if the budget for buffers has room. A download that gets none goes on with one connection.
static EARLY_PARTS: Semaphore = Semaphore::const_new(8);
/// Broken connections in a row without a byte, before the read fails.
const BREAKS: u32 = 4;
/// The same for a client's request, which has one retry.
const CLIENT_BREAKS: u32 = 2;
/// A download ends after this time without a byte, however its retries have spent it.
const SILENT_FOR: Duration = Duration::from_secs(25);
/// The pause after a broken connection; doubles with each in a row.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::MAX);

/// One version of an object, for requests of its bytes.
#[async_trait]
pub(crate) trait ObjectVersion: fmt::Debug + Send + Sync + 'static {
    /// The request, for errors.
    fn what(&self) -> String;

    /// Requests a range of this version; another version is an error.
    async fn request(&self, range: Range<u64>) -> Result<BodyStream, Failure>;

    /// The present version, if it has the same bytes: a blob of the same size. Of two concurrent pushes of a layer, the
    /// later one replaces the object.
    async fn same_blob(&self) -> Option<Arc<dyn ObjectVersion>>;
}

/// The body of an answer.
pub(crate) type BodyStream = BoxStream<'static, Result<Bytes, Failure>>;

/// The bytes of a range. A broken download is resumed where it broke.
pub(crate) fn download(object: Box<dyn ObjectVersion>, range: Range<u64>) -> ByteStream {
    PartedDownload::stream(object.into(), range, &EARLY_PARTS)
}

struct PartedDownload {
    object: Arc<dyn ObjectVersion>,
    /// Not requested yet.
    rest: Range<u64>,
    parts: VecDeque<DownloadPart>,
    /// Bytes that the consumer has taken.
    taken: u64,
    /// How long it waited for them.
    waited: Duration,
    early_parts: &'static Semaphore,
    /// Of the request that opened the download: another task may read it.
    budget: Option<RequestBudget>,
    /// The deadline of the next piece.
    patience: RequestBudget,
}

struct DownloadPart {
    pieces: mpsc::Receiver<Result<(Bytes, Reservation), StoreError>>,
    /// Bytes that the consumer has not taken.
    left: u64,
    _memory: Option<SemaphorePermit<'static>>,
}

impl PartedDownload {
    fn stream(
        object: Arc<dyn ObjectVersion>,
        rest: Range<u64>,
        early_parts: &'static Semaphore,
    ) -> ByteStream {
        let download = Self {
            object,
            rest,
            parts: VecDeque::new(),
            taken: 0,
            waited: Duration::ZERO,
            early_parts,
            budget: RequestBudget::current(),
            patience: RequestBudget::new(BudgetOptions {
                limit: SILENT_FOR,
                ..BudgetOptions::default()
            }),
        };
        let pieces = stream::try_unfold(download, Self::next);
        let warn = |error: &StoreError| tracing::warn!(%error, "a download from the store ended before its last byte");
        pieces.inspect_err(warn).boxed()
    }

    async fn next(mut self) -> Result<Option<(Bytes, Self)>, StoreError> {
        self.request_more();
        let Some(part) = self.parts.front_mut() else {
            return Ok(None);
        };
        let began = Instant::now();
        self.patience.progress();
        let piece = self.patience.wait(part.pieces.recv()).await;
        self.waited += began.elapsed();
        let piece = piece.ok_or_else(|| invalid(&*self.object, "stalled").into_error())?;
        let (piece, _memory) =
            piece.ok_or_else(|| invalid(&*self.object, "was cut off").into_error())??;
        part.left -= piece.len() as u64;
        self.taken += piece.len() as u64;
        if part.left == 0 {
            self.parts.pop_front();
        }
        Ok(Some((piece, self)))
    }

    /// Requests the next part if it is due, or if the consumer has to wait.
    fn request_more(&mut self) {
        if self.rest.is_empty() {
            return;
        }
        let Some(current) = self.parts.front() else {
            return self.request(PACED_PART, AHEAD, None);
        };
        if self.taken < EARLY_AFTER || self.parts.len() == PARTS {
            return;
        }
        if u128::from(self.taken) < self.waited.as_millis() * SLOW_BELOW {
            let needed = usize::try_from(EARLY_PART).unwrap_or(usize::MAX);
            // Its pieces are charged as they arrive.
            let has_room = BUFFERS.for_connection().resize_if_plenty(needed);
            if has_room && let Ok(memory) = self.early_parts.try_acquire() {
                self.request(EARLY_PART, EARLY_PIECES, Some(memory));
            }
        } else if self.parts.len() == 1 && current.left < EARLY_PART && current.pieces.is_empty() {
            // No pause between two parts.
            self.request(PACED_PART, AHEAD, None);
        }
    }

    fn request(&mut self, most: u64, ahead: usize, memory: Option<SemaphorePermit<'static>>) {
        let range = self.rest.start..self.rest.end.min(self.rest.start.saturating_add(most));
        self.rest.start = range.end;
        let (sender, pieces) = mpsc::channel(ahead);
        self.parts.push_back(DownloadPart {
            pieces,
            left: range.end - range.start,
            _memory: memory,
        });
        let pumping = pump(Arc::clone(&self.object), range, sender);
        tokio::spawn(RequestBudget::scope(self.budget.clone(), pumping));
    }
}

/// Sends pieces to the consumer of a stream.
type PieceSender = mpsc::Sender<Result<(Bytes, Reservation), StoreError>>;

/// Reads until the range is complete, or the consumer is gone.
async fn pump(mut object: Arc<dyn ObjectVersion>, range: Range<u64>, pieces: PieceSender) {
    let (mut at, mut breaks) = (range.start, 0);
    while at < range.end {
        let before = at;
        // The time since the last request was the consumer's.
        if let Some(budget) = RequestBudget::current().filter(|_| breaks == 0) {
            budget.progress();
        }
        let broken = tokio::select! {
            biased;
            () = pieces.closed() => return,
            read = read_on(&*object, &mut at, range.end, &pieces) => match read {
                Ok(()) => return,
                Err(broken) => broken,
            },
        };
        breaks = if at == before { breaks + 1 } else { 0 };
        if broken.is_gone()
            && breaks < BREAKS
            && let Some(same) = object.same_blob().await
        {
            object = same;
            continue;
        }
        // The service has already retried a request without a response.
        if broken.kind != io::ErrorKind::UnexpectedEof || !resumes_after(breaks).await {
            // The consumer may be gone.
            drop(pieces.send(Err(broken.into_error())).await);
            return;
        }
        tracing::debug!(
            what = object.what(),
            at,
            error = %broken.into_error(),
            "resuming a download after a broken connection"
        );
    }
}

/// Whether a body is requested again after so many breaks in a row. Pauses if so.
pub(crate) async fn resumes_after(breaks: u32) -> bool {
    let budget = RequestBudget::current();
    if breaks >= budget.as_ref().map_or(BREAKS, |_| CLIENT_BREAKS) {
        return false;
    }
    tokio::time::sleep(BACKOFF.delay(breaks)).await;
    !budget.is_some_and(|budget| breaks > 0 && budget.has_closed())
}

/// Reads from `at` to the end in one request, and advances `at`.
async fn read_on(
    object: &dyn ObjectVersion,
    at: &mut u64,
    end: u64,
    pieces: &PieceSender,
) -> Result<(), Failure> {
    let is_early = pieces.max_capacity() > AHEAD;
    let mut body = object.request(*at..end).await?;
    while let Some(read) = body.next().await {
        let mut read = read?;
        if read.len() as u64 > end - *at {
            return Err(invalid(object, "is longer than asked for"));
        }
        while !read.is_empty() {
            let piece = read.split_to(read.len().min(PIECE));
            let length = piece.len() as u64;
            let mut memory = BUFFERS.for_connection();
            if is_early || piece.len() > UNRESERVED {
                memory.charge(piece.len());
            }
            if pieces.send(Ok((piece, memory))).await.is_err() {
                return Ok(());
            }
            *at += length;
        }
    }
    if *at < end {
        return Err(invalid(object, "ended early"));
    }
    Ok(())
}

fn invalid(object: &dyn ObjectVersion, message: &str) -> Failure {
    Failure::invalid(&object.what(), message)
}

#[cfg(test)]
mod tests;
