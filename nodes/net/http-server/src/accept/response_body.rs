//! Response bodies: from memory, or directly from a file.

use std::fs::File;
use std::io::{self, IoSlice, IoSliceMut};
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, Bytes};
use bytes::Buf;
use http::Response;
use http_body::{Body as _, Frame, SizeHint};
use roadstead_util::{LargeBuffers, UNRESERVED};
use rustix::io::{Errno, ReadWriteFlags, preadv2};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::sendfile::{FilePart, FileParts};

/// The size of one chunk of a file. A client that reads nothing is noticed when a chunk times out.
const CHUNK_SIZE: u64 = 256 * 1024;

/// The same for a chunk that is read from the disk, with a reservation.
const LARGE_READ: usize = 256 * 1024;

/// The size of a cached chunk for a client that took the last [`PACE_BYTES`] within [`PACE_TIME`]. Each chunk costs three
/// system calls, and ends with a short segment.
const FAST_CHUNK_SIZE: u64 = 2 << 20;

/// More than the buffers of both sockets hold, which take bytes at once from any client.
const PACE_BYTES: u64 = 16 << 20;
const PACE_TIME: Duration = Duration::from_millis(100);

/// A response extension: the body is this range of this file and can be sent with `sendfile`. The body itself yields
/// the same bytes, and is used where `sendfile` is not possible.
#[derive(Debug, Clone)]
pub struct FileBody {
    file: Arc<File>,
    range: Range<u64>,
    sent: Arc<AtomicU64>,
}

impl FileBody {
    pub fn new(file: Arc<File>, range: Range<u64>) -> Self {
        Self {
            file,
            range,
            sent: Arc::default(),
        }
    }

    fn length(&self) -> u64 {
        self.range.end.saturating_sub(self.range.start)
    }

    /// Bytes sent with `sendfile`, not read from the body.
    pub fn sent(&self) -> u64 {
        self.sent.load(Ordering::Relaxed)
    }
}

/// A response body that is being sent.
#[derive(Debug)]
pub(super) enum ResponseBody {
    Memory(Body),
    File(Box<FileChunks>),
}

impl ResponseBody {
    /// Uses the file if the connection supports `sendfile`.
    pub(super) fn of(mut response: Response<Body>, files: Option<&FileParts>) -> Response<Self> {
        let file = response.extensions_mut().remove::<FileBody>();
        // The HTTP library would have to truncate a part that is longer than the response.
        let file = file.filter(|file| content_length(&response) == Some(file.length()));
        response.map(|body| match (file, files) {
            (Some(file), Some(files)) if !body.is_end_stream() => {
                Self::File(Box::new(FileChunks {
                    next: file.range.start,
                    body: file,
                    files: files.clone(),
                    reading: None,
                    pace: ChunkPace::new(Instant::now()),
                    large: LargeBuffers::new(LARGE_READ),
                    _replaced: body,
                }))
            }
            _ => Self::Memory(body),
        })
    }
}

pub(super) fn content_length<B>(response: &Response<B>) -> Option<u64> {
    let length = response.headers().get(http::header::CONTENT_LENGTH)?;
    length.to_str().ok()?.parse().ok()
}

#[derive(Debug)]
pub(super) struct FileChunks {
    body: FileBody,
    /// The offset of the next chunk.
    next: u64,
    files: FileParts,
    /// A chunk that is being read from the disk.
    reading: Option<JoinHandle<io::Result<Bytes>>>,
    pace: ChunkPace,
    large: LargeBuffers,
    /// Dropped when the response ends: its creator waits for that.
    _replaced: Body,
}

/// Chooses the size of chunks by the speed of the client.
#[derive(Debug)]
struct ChunkPace {
    size: u64,
    since: Instant,
    sent: u64,
}

impl ChunkPace {
    fn new(since: Instant) -> Self {
        Self {
            size: CHUNK_SIZE,
            since,
            sent: 0,
        }
    }

    fn next_size(&mut self, now: Instant) -> u64 {
        if now - self.since > PACE_TIME {
            *self = Self::new(now);
        } else if self.sent >= PACE_BYTES {
            (self.size, self.since, self.sent) = (FAST_CHUNK_SIZE, now, 0);
        }
        self.sent += self.size;
        self.size
    }
}

impl FileChunks {
    fn left(&self) -> u64 {
        self.body.range.end.saturating_sub(self.next)
    }

    /// Cached pages go directly to the socket. Others are read on a blocking thread: `sendfile` would block every
    /// connection of this thread while it waits for the disk.
    fn poll_chunk(&mut self, context: &mut Context<'_>) -> Poll<Option<io::Result<BodyChunk>>> {
        loop {
            if let Some(reading) = &mut self.reading {
                let read = ready!(Pin::new(reading).poll(context));
                self.reading = None;
                let read = read.unwrap_or_else(|aborted| Err(io::Error::other(aborted)));
                let chunk = read.map(|bytes| self.record_sent(BodyChunk::Memory(bytes)));
                return Poll::Ready(Some(chunk));
            }
            let length = self.left().min(self.pace.next_size(Instant::now()));
            if length == 0 {
                return Poll::Ready(None);
            }
            let (file, start) = (&self.body.file, self.next);
            let Ok(size) = usize::try_from(length) else {
                return Poll::Ready(Some(Err(io::ErrorKind::InvalidInput.into())));
            };
            let ends = [start, start + length - 1];
            if ends.into_iter().all(|offset| is_cached(file, offset)) {
                let part = self.files.part(file, start, size, self.body.range.end);
                return Poll::Ready(Some(Ok(self.record_sent(BodyChunk::File(part)))));
            }
            // Only small chunks are read into memory.
            self.pace = ChunkPace::new(Instant::now());
            if length > CHUNK_SIZE {
                continue;
            }
            let file = Arc::clone(file);
            let size = if self.large.is_allowed() {
                size
            } else {
                size.min(UNRESERVED)
            };
            self.large.record(size);
            self.reading = Some(tokio::task::spawn_blocking(move || {
                read(&file, start, size)
            }));
        }
    }

    fn record_sent(&mut self, chunk: BodyChunk) -> BodyChunk {
        let length = chunk.remaining() as u64;
        self.next += length;
        self.body.sent.fetch_add(length, Ordering::Relaxed);
        chunk
    }
}

/// Whether this byte is in the page cache. False where the file system cannot tell.
fn is_cached(file: &File, at: u64) -> bool {
    let mut byte = [0];
    let buffers = &mut [IoSliceMut::new(&mut byte)];
    loop {
        match preadv2(file, buffers, at, ReadWriteFlags::NOWAIT) {
            Err(Errno::INTR) => {}
            // At the end of a truncated file: sending it returns the error.
            read => return read.is_ok(),
        }
    }
}

fn read(file: &File, at: u64, length: usize) -> io::Result<Bytes> {
    let mut bytes = vec![0; length];
    std::os::unix::fs::FileExt::read_exact_at(file, &mut bytes, at)?;
    Ok(bytes.into())
}

/// A chunk of a response body.
#[derive(Debug)]
pub(super) enum BodyChunk {
    Memory(Bytes),
    File(FilePart),
}

impl Buf for BodyChunk {
    fn remaining(&self) -> usize {
        match self {
            Self::Memory(bytes) => bytes.remaining(),
            Self::File(part) => part.remaining(),
        }
    }

    fn chunk(&self) -> &[u8] {
        match self {
            Self::Memory(bytes) => bytes.chunk(),
            Self::File(part) => part.chunk(),
        }
    }

    fn advance(&mut self, count: usize) {
        match self {
            Self::Memory(bytes) => bytes.advance(count),
            Self::File(part) => part.advance(count),
        }
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        match self {
            Self::Memory(bytes) => bytes.chunks_vectored(slices),
            Self::File(part) => part.chunks_vectored(slices),
        }
    }
}

impl http_body::Body for ResponseBody {
    type Data = BodyChunk;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<BodyChunk>, axum::Error>>> {
        match self.get_mut() {
            Self::Memory(body) => {
                let frame = ready!(Pin::new(body).poll_frame(context));
                Poll::Ready(frame.map(|frame| Ok(frame?.map_data(BodyChunk::Memory))))
            }
            Self::File(file) => {
                let chunk = ready!(file.poll_chunk(context));
                Poll::Ready(chunk.map(|chunk| chunk.map(Frame::data).map_err(axum::Error::new)))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Memory(body) => body.is_end_stream(),
            Self::File(file) => file.left() == 0,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Memory(body) => body.size_hint(),
            Self::File(file) => SizeHint::with_exact(file.left()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_are_large_only_while_the_client_is_fast() {
        let now = Instant::now();
        let mut pace = ChunkPace::new(now);
        for _ in 0..PACE_BYTES / CHUNK_SIZE {
            assert_eq!(pace.next_size(now), CHUNK_SIZE);
        }
        assert_eq!(pace.next_size(now), FAST_CHUNK_SIZE);
        assert_eq!(pace.next_size(now + 2 * PACE_TIME), CHUNK_SIZE);
    }

    #[test]
    fn a_file_is_sent_only_if_its_length_is_the_content_length() {
        let file = Arc::new(tempfile::tempfile().unwrap());
        for (length, is_sent) in [(Some("7"), true), (Some("6"), false), (None, false)] {
            let mut response = Response::new(Body::from("content"));
            let body = FileBody::new(Arc::clone(&file), 3..10);
            response.extensions_mut().insert(body);
            if let Some(length) = length {
                let length = http::HeaderValue::from_static(length);
                response.headers_mut().insert("content-length", length);
            }
            let response_body = ResponseBody::of(response, Some(&FileParts::default()));
            assert_eq!(
                matches!(response_body.body(), ResponseBody::File(_)),
                is_sent,
                "{length:?}"
            );
        }
    }
}
