//! The memory for the buffers of all transfers of a process.
//!
//! A transfer works with small buffers, which are part of its fixed cost. It takes more only while the budget has room,
//! and never queues for it: a queue would put fast clients behind stalled ones.

mod large;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};

pub use large::LargeBuffers;

/// The budget of this process. Servers set its limit at their start; commands keep this one.
pub static BUFFERS: BufferBudget = BufferBudget::new(256 << 20);

/// The size of a read without a reservation: a TLS record, or a frame of HTTP/2.
pub const SMALL_BUFFER: usize = 16 * 1024;

/// Bytes that a transfer may hold without a reservation: two reads.
pub const UNRESERVED: usize = 2 * SMALL_BUFFER;

/// A transfer that has held content for this long is slow, and gives it up when memory is short.
const SLOW_AFTER: Duration = Duration::from_secs(2);

/// The interval at which a slow transfer checks whether memory is short.
const RECHECK: Duration = Duration::from_millis(500);

/// Counts reserved bytes against a limit.
#[derive(Debug)]
pub struct BufferBudget {
    limit: AtomicUsize,
    content: AtomicUsize,
    connections: AtomicUsize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Content,
    Connection,
}

/// Reserved bytes, released on drop.
#[derive(Debug)]
pub struct Reservation {
    budget: &'static BufferBudget,
    purpose: Purpose,
    bytes: usize,
}

impl BufferBudget {
    pub const fn new(limit: usize) -> Self {
        Self {
            limit: AtomicUsize::new(limit),
            content: AtomicUsize::new(0),
            connections: AtomicUsize::new(0),
        }
    }

    pub fn set_limit(&self, bytes: usize) {
        self.limit.store(bytes, Ordering::Relaxed);
    }

    pub fn limit(&self) -> usize {
        self.limit.load(Ordering::Relaxed)
    }

    /// An empty reservation for received bytes. Its holder must free them when they are [wanted
    /// back](Self::wanted_back).
    pub fn for_content(&'static self) -> Reservation {
        self.reservation(Purpose::Content)
    }

    /// An empty reservation for buffers that only the peer can empty. All of them together get half of the limit, so
    /// that stalled peers leave room for content.
    pub fn for_connection(&'static self) -> Reservation {
        self.reservation(Purpose::Connection)
    }

    fn reservation(&'static self, purpose: Purpose) -> Reservation {
        Reservation {
            budget: self,
            purpose,
            bytes: 0,
        }
    }

    /// Reserved bytes of content.
    pub fn content(&self) -> usize {
        self.content.load(Ordering::Relaxed)
    }

    pub fn used(&self) -> usize {
        self.content() + self.connections.load(Ordering::Relaxed)
    }

    pub fn free(&self) -> usize {
        self.limit().saturating_sub(self.used())
    }

    /// Whether received content fills more than half of its share of the budget.
    pub fn is_short(&self) -> bool {
        self.free() < self.content()
    }

    /// Returns when memory is short and a transfer has held its content for too long, counted from `since`.
    pub async fn wanted_back(&self, since: Instant) {
        sleep_until(since + SLOW_AFTER).await;
        while !self.is_short() {
            sleep(RECHECK).await;
        }
    }

    fn counter(&self, purpose: Purpose) -> &AtomicUsize {
        match purpose {
            Purpose::Content => &self.content,
            Purpose::Connection => &self.connections,
        }
    }

    /// The most that this purpose may have now.
    fn room(&self, purpose: Purpose) -> usize {
        let limit = self.limit();
        match purpose {
            Purpose::Content => limit.saturating_sub(self.connections.load(Ordering::Relaxed)),
            Purpose::Connection => limit.saturating_sub(self.content()).min(limit / 2),
        }
    }
}

impl Reservation {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Changes the size. False, and unchanged, without room for it.
    pub fn resize(&mut self, bytes: usize) -> bool {
        self.resize_within(bytes, 4)
    }

    /// As [`resize`](Self::resize), for memory that only makes a transfer faster: it leaves a quarter of the room.
    pub fn resize_if_plenty(&mut self, bytes: usize) -> bool {
        self.resize_within(bytes, 3)
    }

    /// The same for several megabytes: it leaves half of the room, so that other transfers still get large buffers.
    pub fn resize_if_spare(&mut self, bytes: usize) -> bool {
        self.resize_within(bytes, 2)
    }

    /// Counts memory that is already in use, even beyond the limit. Other transfers then get less.
    pub fn charge(&mut self, bytes: usize) {
        let counter = self.budget.counter(self.purpose);
        if bytes > self.bytes {
            counter.fetch_add(bytes - self.bytes, Ordering::Relaxed);
        } else if bytes < self.bytes {
            counter.fetch_sub(self.bytes - bytes, Ordering::Relaxed);
        }
        self.bytes = bytes;
    }

    pub fn release(&mut self) {
        self.charge(0);
    }

    fn resize_within(&mut self, bytes: usize, quarters: usize) -> bool {
        let before = self.bytes;
        self.charge(bytes);
        let fits = bytes <= before || !self.exceeds(quarters);
        if !fits {
            self.charge(before);
        }
        fits
    }

    /// Whether all reservations of this purpose have more than so many quarters of their room.
    fn exceeds(&self, quarters: usize) -> bool {
        let used = self.budget.counter(self.purpose).load(Ordering::Relaxed);
        used > self.budget.room(self.purpose) / 4 * quarters
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.release();
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    #[test]
    fn connections_get_half_and_content_gets_the_rest() {
        static BUDGET: BufferBudget = BufferBudget::new(800);
        let (mut connection, mut content) = (BUDGET.for_connection(), BUDGET.for_content());
        assert!(!connection.resize_if_plenty(301) && connection.resize_if_plenty(300));
        assert!(!connection.resize(401) && connection.resize(400));
        assert!(!content.resize(401) && content.resize(400));
        assert_eq!((BUDGET.used(), BUDGET.content()), (800, 400));
        drop(connection);
        assert!(content.resize(800));
        assert!(!BUDGET.for_connection().resize(1));
        content.charge(900);
        assert!(content.resize(850), "shrinking always succeeds");
        drop(content);
        assert_eq!(BUDGET.free(), 800);
    }

    #[tokio::test(start_paused = true)]
    async fn content_is_wanted_back_when_it_is_old_and_memory_is_short() {
        static BUDGET: BufferBudget = BufferBudget::new(800);
        let is_wanted = async |within| {
            let wanted = BUDGET.wanted_back(Instant::now());
            timeout(within, wanted).await.is_ok()
        };
        let mut content = BUDGET.for_content();
        content.charge(400);
        assert!(!is_wanted(100 * SLOW_AFTER).await);
        content.charge(401);
        assert!(!is_wanted(SLOW_AFTER / 2).await);
        assert!(is_wanted(2 * SLOW_AFTER).await);
    }
}
