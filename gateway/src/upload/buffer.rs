//! The buffer for bytes of an upload that no node has acknowledged.

use std::collections::VecDeque;

use bytes::{Buf as _, Bytes};
use roadstead_util::{BufferBudget, Reservation, UNRESERVED};
use tokio::time::Instant;

/// Shorter chunks are copied, since they may be slices that keep a large buffer in memory.
const COPY_BELOW: usize = 64 * 1024;

/// The memory of a chunk beside its bytes.
const CHUNK_OVERHEAD: usize = 128;

/// A fast upload with fewer buffered bytes is not cut short for others.
const MIN_CHUNK: usize = 1 << 20;

/// Without any memory, an upload with fewer buffered bytes goes on without a buffer: each request costs a node a sync.
const MIN_REQUEST: usize = 256 * 1024;

#[derive(Debug)]
pub(super) struct UploadBuffer {
    budget: &'static BufferBudget,
    chunks: VecDeque<Bytes>,
    length: usize,
    memory: Reservation,
    /// The bytes of the request so far, once they are no longer buffered and cannot be repeated.
    unbuffered: Option<usize>,
}

impl UploadBuffer {
    pub(super) fn new(budget: &'static BufferBudget) -> Self {
        Self {
            budget,
            chunks: VecDeque::new(),
            length: 0,
            memory: budget.for_content(),
            unbuffered: None,
        }
    }

    pub(super) fn length(&self) -> usize {
        self.length
    }

    /// The bytes of the present request so far, buffered or not.
    pub(super) fn request_length(&self) -> usize {
        self.unbuffered.unwrap_or(self.length)
    }

    pub(super) fn chunks(&self) -> impl Iterator<Item = &Bytes> {
        self.chunks.iter()
    }

    /// Whether all bytes can be sent again.
    pub(super) fn is_repeatable(&self) -> bool {
        self.unbuffered.is_none()
    }

    /// Whether a node should acknowledge the bytes so far. With little free memory, this is the case earlier. The next
    /// request is buffered again.
    pub(super) fn is_full(&self, chunk: usize) -> bool {
        let length = self.request_length();
        let is_short = !self.is_repeatable() || self.budget.free() < length;
        length >= chunk || (length >= MIN_CHUNK && is_short)
    }

    pub(super) fn is_worth_a_request(&self) -> bool {
        self.length >= MIN_REQUEST
    }

    /// Returns when others need the memory of a request that began at that time.
    pub(super) async fn wanted_back(&self, since: Instant) {
        if self.memory.bytes() == 0 {
            std::future::pending::<()>().await;
        }
        self.budget.wanted_back(since).await;
    }

    /// Buffers a chunk, and returns the chunk to send. Fails without memory for it, unless the buffer is disabled.
    pub(super) fn try_push(&mut self, chunk: Bytes) -> Result<Bytes, Bytes> {
        if let Some(unbuffered) = &mut self.unbuffered {
            *unbuffered = unbuffered.saturating_add(chunk.len());
            return Ok(chunk);
        }
        let needed = self.length + chunk.len() + (self.chunks.len() + 1) * CHUNK_OVERHEAD;
        if needed > UNRESERVED && !self.memory.resize(needed) {
            return Err(chunk);
        }
        let chunk = if chunk.len() < COPY_BELOW {
            Bytes::copy_from_slice(&chunk)
        } else {
            chunk
        };
        self.length += chunk.len();
        self.chunks.push_back(chunk.clone());
        Ok(chunk)
    }

    /// Drops the buffered bytes, and buffers no more of this request.
    pub(super) fn disable(&mut self) {
        let length = self.length;
        self.clear();
        self.unbuffered = Some(length);
    }

    /// Empties the buffer after an acknowledgement.
    pub(super) fn clear(&mut self) {
        *self = Self::new(self.budget);
    }

    /// Drops the first bytes, which a node has stored.
    pub(super) fn drop_first(&mut self, mut bytes: usize) {
        self.length -= bytes.min(self.length);
        while let Some(first) = self.chunks.front_mut() {
            if first.len() > bytes {
                first.advance(bytes);
                return;
            }
            bytes -= first.len();
            self.chunks.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acknowledged_bytes_are_dropped_from_the_front() {
        static BUDGET: BufferBudget = BufferBudget::new(1 << 20);
        let mut buffer = UploadBuffer::new(&BUDGET);
        for chunk in ["abc", "de", "f"] {
            buffer.try_push(Bytes::from(chunk)).unwrap();
        }
        buffer.drop_first(4);
        let rest: Vec<&[u8]> = buffer.chunks().map(AsRef::as_ref).collect();
        assert_eq!((rest, buffer.length()), (vec![&b"e"[..], b"f"], 2));
        buffer.drop_first(2);
        assert_eq!((buffer.chunks().count(), buffer.length()), (0, 0));
    }

    #[test]
    fn chunks_are_shorter_with_little_free_memory_and_unbuffered_without_any() {
        static BUDGET: BufferBudget = BufferBudget::new(8 << 20);
        let mut buffer = UploadBuffer::new(&BUDGET);
        let chunk = Bytes::from(vec![0; 1 << 20]);
        buffer.try_push(chunk.clone()).unwrap();
        assert!(!buffer.is_full(8 << 20));
        let mut others = BUDGET.for_content();
        others.charge(7 << 19);
        buffer.try_push(chunk.clone()).unwrap();
        assert!(!buffer.is_full(8 << 20));
        buffer.try_push(chunk.clone()).unwrap();
        assert!(
            buffer.is_full(8 << 20),
            "less memory is free than this upload has buffered"
        );
        others.charge(8 << 20);
        buffer.clear();
        assert!(buffer.try_push(chunk.clone()).is_err());
        buffer.disable();
        buffer.try_push(chunk).unwrap();
        assert!(buffer.is_full(8 << 20) && !buffer.is_repeatable());
        buffer.clear();
        drop(others);
        assert!(buffer.is_repeatable() && BUDGET.used() == 0);
    }
}
