//! How many early parts a download wants: more while its consumer waits for the store, and fewer once it does not.

use std::time::Duration;

use tokio::time::Instant;

use super::EARLY_PART;

/// Bytes that a consumer takes before any early part. More than sockets hold for a client that reads nothing.
const OPENS_AFTER: u64 = 16 << 20;
/// Bytes for each millisecond that a consumer waits, below which early parts help. With a faster store, processors are
/// the limit.
const SLOW_BELOW: u128 = 512 << 10;

/// Fewer early parts are slower than one paced part, since each begins with the store's latency.
const LEAST: usize = 4;
const FIRST: usize = 8;
const MOST: usize = 32;

/// A longer round shows that the link or the store is the limit, and not the rate of a connection.
const QUICK_ROUND: Duration = Duration::from_secs(2);

/// Measures in rounds: while it is open, a round ends when the consumer has taken a whole window.
#[derive(Debug)]
pub(super) struct EarlyWindow {
    size: usize,
    round_began: Instant,
    taken: u64,
    waited: Duration,
}

impl EarlyWindow {
    pub(super) fn closed() -> Self {
        Self::of(0)
    }

    fn of(size: usize) -> Self {
        Self {
            size,
            round_began: Instant::now(),
            taken: 0,
            waited: Duration::ZERO,
        }
    }

    pub(super) fn size(&self) -> usize {
        self.size
    }

    /// Records a piece, and how long the consumer has waited for it.
    pub(super) fn record(&mut self, bytes: u64, waited: Duration, is_early: bool) {
        self.taken += bytes;
        self.waited += waited;

        if self.size == 0 {
            // The early parts of a window that has just closed say nothing about one connection.
            if is_early {
                *self = Self::closed();
            } else if self.taken >= OPENS_AFTER && self.is_connection_slow() {
                *self = Self::of(FIRST);
            }
        } else if self.taken >= self.size as u64 * EARLY_PART {
            *self = Self::of(self.next_size());
        }
    }

    fn is_connection_slow(&self) -> bool {
        u128::from(self.taken) < self.waited.as_millis() * SLOW_BELOW
    }

    fn next_size(&self) -> usize {
        let round = self.round_began.elapsed();
        let has_waited = self.waited > round / 10;

        if has_waited && round < QUICK_ROUND {
            (2 * self.size).min(MOST)
        } else if has_waited || self.size > LEAST {
            (self.size * 3 / 4).max(LEAST)
        } else {
            0
        }
    }
}
