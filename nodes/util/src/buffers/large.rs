//! Gives large buffers to streams that are fast, and small ones to all others.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, ReadBuf};
use tokio::time::Instant;

use super::{BUFFERS, Reservation, SMALL_BUFFER};

/// The period in which bytes are counted.
const PERIOD: Duration = Duration::from_millis(250);

/// Bytes in one period, with which a stream gets large buffers while few others have them.
const MOVING: usize = 64 * 1024;

/// The same while many have them. More than the sockets take for a client that reads nothing.
const FAST: usize = 1 << 20;

/// The size of reads for a moving stream that is past [`FAST`] bytes, if large buffers are taken. In a roll-out hundreds of
/// streams share the processors, so none is fast, and small reads would cost a third more.
const MEDIUM_READ: usize = 64 * 1024;

/// Shorter reads and writes gain nothing from large buffers, and do not read the clock.
const COUNTED_FROM: usize = SMALL_BUFFER / 4;

/// A stream without a counted byte for this long is idle.
const IDLE_AFTER: Duration = Duration::from_secs(5);

/// The permission of one stream to use large buffers.
#[derive(Debug)]
pub struct LargeBuffers {
    /// The memory that they take.
    size: usize,
    memory: Reservation,
    /// The start of the period, and the bytes since.
    since: Instant,
    moved: usize,
    /// The bytes of all periods.
    total: usize,
}

impl LargeBuffers {
    pub fn new(size: usize) -> Self {
        Self::with(size, BUFFERS.for_connection())
    }

    fn with(size: usize, memory: Reservation) -> Self {
        Self {
            size,
            memory,
            since: Instant::now(),
            moved: 0,
            total: 0,
        }
    }

    pub fn is_reserved(&self) -> bool {
        self.memory.bytes() >= self.size
    }

    /// Whether the stream has memory for medium or large reads.
    pub fn has_memory(&self) -> bool {
        self.memory.bytes() > 0
    }

    /// Whether the next buffer may be large. Large chunks outlive their stream while a client is slow; they are charged
    /// to the budget, and no more are made while it is overdrawn.
    pub fn is_allowed(&self) -> bool {
        self.is_reserved() && !self.memory.exceeds(4)
    }

    /// Counts bytes of the stream, and reserves the memory once it is fast enough.
    pub fn record(&mut self, bytes: usize) {
        if bytes < COUNTED_FROM {
            return;
        }
        let now = Instant::now();
        if now - self.since > PERIOD {
            (self.since, self.moved) = (now, 0);
        }
        self.moved = self.moved.saturating_add(bytes);
        self.total = self.total.saturating_add(bytes);
        if self.moved >= MOVING && !self.is_reserved() {
            let quarters = if self.moved >= FAST { 3 } else { 1 };
            self.memory.resize_within(self.size, quarters);
        }
    }

    /// Call it when the large buffers are freed.
    pub fn release(&mut self) {
        self.memory.release();
        (self.moved, self.total) = (0, 0);
    }

    /// Whether the memory is reserved and has not been used for a while.
    pub fn is_idle(&self) -> bool {
        self.is_reserved() && self.since.elapsed() > IDLE_AFTER
    }

    /// Reads for hyper, which doubles its buffer whenever a read fills it. Without permission, reads stay one byte
    /// short of a small or medium buffer.
    pub fn poll_read(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        if buffer.remaining() < SMALL_BUFFER || self.is_allowed() {
            ready!(Pin::new(stream).poll_read(context, buffer))?;
        } else {
            // One piece waits for its receiver while the next is read.
            if self.total >= FAST && self.moved >= MOVING && !self.has_memory() {
                self.memory.resize_if_plenty(2 * MEDIUM_READ);
            }
            let has_room = self.has_memory() && !self.memory.exceeds(4);
            let size = if has_room { MEDIUM_READ } else { SMALL_BUFFER };
            let mut limited = stream.take(size as u64 - 1);
            ready!(Pin::new(&mut limited).poll_read(context, buffer))?;
        }
        self.record(buffer.filled().len() - before);
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::super::BufferBudget;
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn streams_that_stall_early_leave_large_buffers_to_fast_ones() {
        static BUDGET: BufferBudget = BufferBudget::new(16 << 20);
        let stream = |moved| {
            let mut large = LargeBuffers::with(1 << 20, BUDGET.for_connection());
            large.record(moved);
            large
        };
        let allowed = |all: &[LargeBuffers]| all.iter().filter(|it| it.is_allowed()).count();
        assert!(!stream(MOVING - 1).is_allowed());
        let stalled = [FAST - 1; 10].map(stream);
        let mut slow = stream(0);
        for _ in 0..100 {
            slow.record(MOVING);
            tokio::time::sleep(PERIOD).await;
        }
        assert!(!slow.is_allowed());
        let fast = [FAST; 10].map(stream);
        assert_eq!((allowed(&stalled), allowed(&fast)), (2, 4));
        assert!(stalled[0].is_idle() && !fast[0].is_idle());
        let mut unsent = BUDGET.for_connection();
        unsent.charge(3 << 20);
        assert_eq!(allowed(&fast), 0, "the budget is overdrawn");
    }

    #[tokio::test(start_paused = true)]
    async fn a_crowd_of_steady_streams_gets_medium_reads_within_the_budget() {
        static BUDGET: BufferBudget = BufferBudget::new(16 << 20);
        let mut crowd =
            [(); 40].map(|()| (LargeBuffers::with(1 << 20, BUDGET.for_connection()), 0));
        let (mut stream, mut bytes) = (tokio::io::repeat(7), vec![0; 2 * MEDIUM_READ]);
        for _ in 0..2 * FAST / SMALL_BUFFER {
            for (large, length) in &mut crowd {
                let mut buffer = ReadBuf::new(&mut bytes);
                let read = std::future::poll_fn(|it| large.poll_read(&mut stream, it, &mut buffer));
                read.await.unwrap();
                *length = buffer.filled().len();
            }
            tokio::time::sleep(PERIOD / 8).await;
        }
        let reading = |length| crowd.iter().filter(|it| it.1 == length).count();
        let sizes = [2 * MEDIUM_READ, MEDIUM_READ - 1, SMALL_BUFFER - 1];
        assert_eq!((sizes.map(reading), BUDGET.used()), ([2, 32, 6], 6 << 20));
    }

    #[tokio::test(start_paused = true)]
    async fn reads_are_short_until_the_stream_has_moved() {
        static BUDGET: BufferBudget = BufferBudget::new(16 << 20);
        let mut large = LargeBuffers::with(1 << 20, BUDGET.for_connection());
        let (mut stream, mut bytes) = (tokio::io::repeat(7), vec![0; FAST]);
        let mut lengths = Vec::new();
        for _ in 0..6 {
            let mut buffer = ReadBuf::new(&mut bytes);
            let read = std::future::poll_fn(|it| large.poll_read(&mut stream, it, &mut buffer));
            read.await.unwrap();
            lengths.push(buffer.filled().len());
        }
        assert_eq!(lengths[..5], [SMALL_BUFFER - 1; 5]);
        assert_eq!(lengths[5], FAST);
    }
}
