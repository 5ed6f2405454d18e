//! The limit on bytes per second that all downloads from a registry share.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// A rate that all downloads share.
#[derive(Debug)]
pub(crate) struct Bandwidth {
    bytes_per_second: u64,
    /// The time at which the bytes so far are paid for.
    paid_at: Mutex<Option<Instant>>,
}

impl Bandwidth {
    pub(crate) fn new(bytes_per_second: u64) -> Self {
        Self {
            bytes_per_second,
            paid_at: Mutex::new(None),
        }
    }

    /// Waits until so many bytes may be passed on. While a download waits, its connection fills up and the server slows down.
    pub(crate) async fn pass(&self, bytes: usize) {
        let paid_at = {
            let now = Instant::now();
            let mut paid_at = self.paid_at.lock();
            let begin = paid_at.map_or(now, |paid_at| paid_at.max(now));
            let nanoseconds =
                bytes as u128 * 1_000_000_000 / u128::from(self.bytes_per_second.max(1));
            let cost = Duration::from_nanos(u64::try_from(nanoseconds).unwrap_or(u64::MAX));
            *paid_at.insert(begin + cost)
        };
        sleep_until(paid_at).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn downloads_share_the_rate() {
        let bandwidth = Bandwidth::new(1000);
        let start = Instant::now();
        tokio::join!(bandwidth.pass(500), bandwidth.pass(1500));
        assert_eq!(start.elapsed().as_secs(), 2);
        tokio::time::advance(Duration::from_mins(1)).await;
        let start = Instant::now();
        bandwidth.pass(1000).await;
        assert_eq!(start.elapsed().as_secs(), 1);
    }
}
