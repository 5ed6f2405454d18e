//! Keeps a body from producing chunks that its connection cannot write yet.
//!
//! hyper queues hundreds of KiB for each peer that reads nothing. It drops a chunk when the socket has taken it, which
//! opens the gate for the next one.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::task::AtomicWaker;
use roadstead_util::{BUFFERS, Reservation, SMALL_BUFFER, UNRESERVED};

/// Shorter chunks are written together.
const OPEN_BELOW: usize = SMALL_BUFFER / 2;

/// The chunks of one body that are not written yet.
#[derive(Debug, Default)]
pub struct WriteGate(Option<Arc<Unwritten>>);

#[derive(Debug, Default)]
struct Unwritten {
    bytes: AtomicUsize,
    waker: AtomicWaker,
}

struct TrackedChunk {
    bytes: Bytes,
    unwritten: Arc<Unwritten>,
    _memory: Reservation,
}

impl WriteGate {
    /// Ready when the body may produce its next chunk.
    pub fn poll_open(&self, context: &mut Context<'_>) -> Poll<()> {
        let is_closed = |it: &Unwritten| it.bytes.load(Ordering::Acquire) >= OPEN_BELOW;
        if let Some(unwritten) = self.0.as_deref().filter(|it| is_closed(it)) {
            unwritten.waker.register(context.waker());
            if is_closed(unwritten) {
                return Poll::Pending;
            }
        }
        Poll::Ready(())
    }

    /// The chunk for the connection. A large one counts against the budget until it is written.
    pub fn track(&mut self, bytes: Bytes, is_last: bool) -> Bytes {
        let mut memory = BUFFERS.for_connection();
        if bytes.len() > UNRESERVED {
            memory.charge(bytes.len());
        } else if is_last {
            return bytes;
        }
        let unwritten = Arc::clone(self.0.get_or_insert_default());
        unwritten.bytes.fetch_add(bytes.len(), Ordering::AcqRel);
        Bytes::from_owner(TrackedChunk {
            bytes,
            unwritten,
            _memory: memory,
        })
    }
}

impl AsRef<[u8]> for TrackedChunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for TrackedChunk {
    fn drop(&mut self) {
        let unwritten = &self.unwritten;
        unwritten
            .bytes
            .fetch_sub(self.bytes.len(), Ordering::AcqRel);
        unwritten.waker.wake();
    }
}
