//! Downloads that resume after a broken connection, and use several connections while the client waits for the store.
//!
//! A download begins with *paced* parts, which it reads one after the other at the pace of its consumer. If the store is the
//! limit, it continues with many *early* parts, which are read into memory before their turn.

mod window;

use std::collections::VecDeque;
use std::future::poll_fn;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use roadstead_storage_driver::budget::{BudgetOptions, RequestBudget};
use roadstead_storage_driver::{ByteStream, StoreError};
use roadstead_util::{BUFFERS, Backoff, Reservation, UNRESERVED};
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};
use tokio::time::{Instant, timeout};

use crate::Failure;
use window::EarlyWindow;

/// The largest piece of a stream.
const PIECE: usize = 256 << 10;
/// Pieces of a paced part that wait for the consumer. The connection and the kernel read further ahead.
const AHEAD: usize = 1;
/// The range of a request that is read at the pace of its consumer. Most layers are smaller.
const PACED_PART: u64 = 32 << 20;
/// The range of an early part. For the same memory, many small ones are faster than a few large ones.
const EARLY_PART: u64 = 2 << 20;
/// Enough for an early part that arrives in pieces of 1 KiB.
const EARLY_PIECES: usize = 2048;
/// An early part that its consumer has not taken after this time is dropped, so that a stalled client keeps no memory.
const KEPT_FOR: Duration = Duration::from_secs(5);
/// The next paced part is requested this many bytes before the end of the present one.
const NEXT_PART_AT: u64 = 8 << 20;
/// Early parts of all downloads: 80 MiB, if the budget for buffers has room. A download that gets none goes on with one connection.
static EARLY_PARTS: Semaphore = Semaphore::const_new(40);
/// A download holds at most this many early parts for each that is free. So there are some for a new one, and all tend
/// to equal shares.
const HELD_FOR_EACH_FREE: usize = 4;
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
    /// The offset of the consumer's next byte.
    position: u64,
    /// Not requested yet.
    rest: Range<u64>,
    parts: VecDeque<DownloadPart>,
    window: EarlyWindow,
    early_parts: &'static Semaphore,
    /// Of the request that opened the download: another task may read it.
    budget: Option<RequestBudget>,
    /// The deadline of the next piece.
    patience: RequestBudget,
}

struct DownloadPart {
    /// The task of an early part can empty it.
    pieces: Arc<Mutex<PieceReceiver>>,
    /// Bytes that the consumer has not taken.
    left: u64,
    is_early: bool,
}

impl PartedDownload {
    fn stream(
        object: Arc<dyn ObjectVersion>,
        rest: Range<u64>,
        early_parts: &'static Semaphore,
    ) -> ByteStream {
        let download = Self {
            object,
            position: rest.start,
            rest,
            parts: VecDeque::new(),
            window: EarlyWindow::closed(),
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
        loop {
            self.request_early_parts();
            self.request_paced_part();
            let Some(part) = self.parts.front_mut() else {
                return Ok(None);
            };

            let began = Instant::now();
            self.patience.progress();
            let receiving = poll_fn(|context| part.pieces.lock().poll_recv(context));
            let piece = match self.patience.wait(receiving).await {
                Some(Some(piece)) => piece?.0,
                Some(None) if part.is_early => {
                    self.window = EarlyWindow::closed();
                    self.drop_parts();
                    continue;
                }
                Some(None) => return Err(invalid(&*self.object, "was cut off").into_error()),
                None => return Err(invalid(&*self.object, "stalled").into_error()),
            };

            let length = piece.len() as u64;
            self.window.record(length, began.elapsed(), part.is_early);
            self.position += length;
            part.left -= length;
            if part.left == 0 {
                self.parts.pop_front();
            }
            return Ok(Some((piece, self)));
        }
    }

    /// Their bytes are requested again.
    fn drop_parts(&mut self) {
        self.parts.clear();
        self.rest.start = self.position;
    }

    fn request_early_parts(&mut self) {
        if self.window.size() == 0 {
            return;
        }

        // The rest of a paced part would come over one connection, while all others wait.
        if self.parts.front().is_some_and(|part| !part.is_early) {
            let is_long = self.rest.end - self.position > NEXT_PART_AT;
            if !is_long || self.early_parts.available_permits() < 2 || !has_room() {
                return;
            }
            self.drop_parts();
        }

        while !self.rest.is_empty()
            && self.parts.len() < self.window.size()
            && self.parts.len() < HELD_FOR_EACH_FREE * self.early_parts.available_permits()
            && has_room()
            && let Ok(memory) = self.early_parts.try_acquire()
        {
            self.request(Some(memory));
        }
    }

    /// Requests a paced part if there is no other, or so that there is no pause between two.
    fn request_paced_part(&mut self) {
        let is_due = self.parts.front().is_none_or(|current| {
            !current.is_early
                && self.parts.len() == 1
                && current.left < NEXT_PART_AT
                && current.pieces.lock().is_empty()
        });
        if is_due && !self.rest.is_empty() {
            self.request(None);
        }
    }

    /// With `memory` the part is an early one.
    fn request(&mut self, memory: Option<SemaphorePermit<'static>>) {
        let is_early = memory.is_some();
        let (most, ahead) = if is_early {
            (EARLY_PART, EARLY_PIECES)
        } else {
            (PACED_PART, AHEAD)
        };
        let range = self.rest.start..self.rest.end.min(self.rest.start.saturating_add(most));
        self.rest.start = range.end;

        let (sender, pieces) = mpsc::channel(ahead);
        let pieces = Arc::new(Mutex::new(pieces));
        let untaken = Arc::downgrade(&pieces);
        self.parts.push_back(DownloadPart {
            pieces,
            left: range.end - range.start,
            is_early,
        });

        let object = Arc::clone(&self.object);
        let pumping = async move {
            pump(object, range, &sender).await;
            if is_early
                && timeout(KEPT_FOR, sender.closed()).await.is_err()
                && let Some(pieces) = untaken.upgrade()
            {
                let mut pieces = pieces.lock();
                while pieces.try_recv().is_ok() {}
            }
            drop(memory);
        };
        tokio::spawn(RequestBudget::scope(self.budget.clone(), pumping));
    }
}

/// Whether the budget for buffers has room for an early part. Its pieces are charged as they arrive.
fn has_room() -> bool {
    let needed = usize::try_from(EARLY_PART).unwrap_or(usize::MAX);
    BUFFERS.for_connection().resize_if_plenty(needed)
}

type PieceReceiver = mpsc::Receiver<Result<(Bytes, Reservation), StoreError>>;

/// Sends pieces to the consumer of a stream.
type PieceSender = mpsc::Sender<Result<(Bytes, Reservation), StoreError>>;

/// Reads until the range is complete, or the consumer is gone.
async fn pump(mut object: Arc<dyn ObjectVersion>, range: Range<u64>, pieces: &PieceSender) {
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
            read = read_on(&*object, &mut at, range.end, pieces) => match read {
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
