//! Limits the bytes that the HTTP library has read from a connection, and no handler has taken.
//!
//! These are an incomplete head, and over HTTP/2 the data of all streams up to their windows. The library has fixed
//! limits for both, which are too large for thousands of connections. Beyond a small amount they need a reservation;
//! without one, the connection is not read until a handler takes some or the budget has room.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use axum::body::{Body, Bytes};
use http_body::{Body as _, Frame, SizeHint};
use hyper::body::Incoming;
use parking_lot::Mutex;
use roadstead_util::{BUFFERS, Reservation, SMALL_BUFFER};
use tokio::time::{Sleep, sleep};

/// Bytes without a reservation: a head with the longest credential, or a frame of HTTP/2 and the start of the next.
const FREE: usize = SMALL_BUFFER + 4096;

/// The interval at which a paused connection asks the budget again.
const RECHECK_DELAY: Duration = Duration::from_millis(250);

/// Cheap to clone.
#[derive(Debug, Clone)]
pub(super) struct ReadAhead(Arc<Mutex<UnreadBytes>>);

#[derive(Debug)]
struct UnreadBytes {
    /// Includes framing, which no handler takes. So it starts anew whenever all bodies are empty.
    bytes: usize,
    memory: Reservation,
    /// Request bodies that have not ended.
    bodies: usize,
    /// Those of them that may have bytes: their handler is not waiting for more.
    filled: usize,
    paused: Option<(Waker, Pin<Box<Sleep>>)>,
}

impl UnreadBytes {
    fn reduce_to(&mut self, bytes: usize) {
        self.bytes = bytes;
        if bytes <= FREE {
            self.memory.release();
        }
        if let Some((waker, _)) = self.paused.take() {
            waker.wake();
        }
    }

    fn reset_if_empty(&mut self) {
        if self.filled == 0 {
            self.reduce_to(0);
        }
    }
}

impl ReadAhead {
    pub(super) fn new() -> Self {
        Self(Arc::new(Mutex::new(UnreadBytes {
            bytes: 0,
            memory: BUFFERS.for_connection(),
            bodies: 0,
            filled: 0,
            paused: None,
        })))
    }

    /// Ready when the connection may be read. `reserved` is memory that it has for large reads.
    pub(super) fn poll_room(&self, context: &mut Context<'_>, reserved: usize) -> Poll<()> {
        let unread = &mut *self.0.lock();
        loop {
            let needed = unread.bytes.saturating_sub(FREE + reserved);
            if unread.memory.resize(needed) {
                unread.paused = None;
                return Poll::Ready(());
            }
            let (_, recheck) = unread
                .paused
                .get_or_insert_with(|| (context.waker().clone(), Box::pin(sleep(RECHECK_DELAY))));
            ready!(recheck.as_mut().poll(context));
            unread.paused = None;
            // All handlers are still waiting, so the bytes were not for them.
            if unread.bodies > 0 {
                unread.reset_if_empty();
            }
        }
    }

    pub(super) fn record_read(&self, bytes: usize) {
        self.0.lock().bytes += bytes;
    }

    /// HTTP/2 clients answer writes with control frames, which the library does not keep.
    pub(super) fn record_http2_write(&self) {
        let mut unread = self.0.lock();
        if unread.bodies == 0 {
            unread.reduce_to(0);
        }
    }

    /// The body of a request whose head is complete, and the memory of that head if it is large.
    pub(super) fn request(
        &self,
        incoming: Incoming,
        head_bytes: impl FnOnce() -> usize,
    ) -> (Body, Reservation) {
        let mut head = BUFFERS.for_connection();
        let mut unread = self.0.lock();
        if unread.bytes > FREE {
            head.charge(head_bytes().saturating_sub(FREE));
        }
        unread.reset_if_empty();
        if incoming.is_end_stream() {
            return (Body::empty(), head);
        }
        unread.bodies += 1;
        unread.filled += 1;
        let body = RequestBody {
            incoming,
            read_ahead: self.clone(),
            is_filled: true,
        };
        (Body::new(body), head)
    }
}

struct RequestBody {
    incoming: Incoming,
    read_ahead: ReadAhead,
    is_filled: bool,
}

impl http_body::Body for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let this = self.get_mut();
        let polled = Pin::new(&mut this.incoming).poll_frame(context);
        let taken = match &polled {
            Poll::Ready(Some(Ok(frame))) => Some(frame.data_ref().map_or(0, Bytes::len)),
            Poll::Ready(_) | Poll::Pending => None,
        };
        let mut unread = this.read_ahead.0.lock();
        unread.filled -= usize::from(this.is_filled);
        this.is_filled = taken.is_some();
        unread.filled += usize::from(this.is_filled);
        match taken {
            Some(taken) => {
                let left = unread.bytes.saturating_sub(taken);
                unread.reduce_to(left);
            }
            None => unread.reset_if_empty(),
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.incoming.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.incoming.size_hint()
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        let mut unread = self.read_ahead.0.lock();
        unread.bodies -= 1;
        unread.filled -= usize::from(self.is_filled);
        unread.reset_if_empty();
    }
}
