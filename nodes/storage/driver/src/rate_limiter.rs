//! A limit on the rate of requests to a driver.

use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use crate::intercepted::Intercepted;
use crate::interceptor::{CallStats, DriverCall, Interceptor, Operation};
use crate::{Driver, StoreError};

/// Names in one answer of a store: Amazon's.
const PAGE: u64 = 1000;

/// Directories removed by one call, so that its fence is asked again before the answer is old; and the cost of each: a listing
/// of it, a removal.
const REMOVED: usize = 16;
const REMOVAL: u64 = 2;

/// Files read by one call.
const READ: usize = 64;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RateLimit {
    /// In a second.
    pub requests: Option<NonZeroU64>,
    /// Read in a second.
    pub bytes: Option<NonZeroU64>,
}

/// A driver with a limited rate of listings, reads and fenced removals.
pub type RateLimitedDriver = Intercepted<RateLimiter>;

impl RateLimitedDriver {
    pub fn new(driver: Arc<dyn Driver>, limit: RateLimit) -> Self {
        let limiter = RateLimiter {
            requests: RateBudget::new(limit.requests),
            bytes: RateBudget::new(limit.bytes),
        };
        Self::with(driver, limiter)
    }
}

/// Delays calls. The size of a result is known only afterwards, so it delays the next call.
#[derive(Debug)]
pub struct RateLimiter {
    requests: RateBudget,
    bytes: RateBudget,
}

impl Interceptor for RateLimiter {
    async fn before(&self, call: &DriverCall<'_>) -> Result<(), StoreError> {
        if let Some(requests) = requests(call) {
            let begins = self.requests.charge(requests).max(self.bytes.charge(0));
            sleep_until(begins).await;
        }
        Ok(())
    }

    async fn after(&self, call: &DriverCall<'_>, stats: &CallStats) {
        if requests(call).is_some() {
            // The first page is paid.
            self.requests
                .charge((stats.names as u64).saturating_sub(1) / PAGE);
            self.bytes.charge(stats.bytes as u64);
        }
    }

    fn most_paths(&self, operation: Operation) -> usize {
        match operation {
            Operation::RemoveFenced => REMOVED,
            Operation::GetEach => READ,
            _ => usize::MAX,
        }
    }
}

/// Requests that a call may take in a bucket; `None` for calls that are not limited.
fn requests(call: &DriverCall<'_>) -> Option<u64> {
    use Operation as Op;
    let count = call.count as u64;
    match call.operation {
        Op::Stat | Op::Get | Op::List | Op::Scan => Some(1),
        Op::GetEach | Op::WhichExist | Op::ListEach => Some(count),
        Op::RemoveFenced => Some(count * REMOVAL),
        Op::GetSettled
        | Op::Open
        | Op::Redirect
        | Op::Put
        | Op::PutNew
        | Op::PutFenced
        | Op::Ensure
        | Op::Settle
        | Op::Remove
        | Op::RemoveIf
        | Op::RemoveEachIf
        | Op::Prune
        | Op::Versions
        | Op::BeginEpoch
        | Op::Epochs
        | Op::EndEpochs
        | Op::CreatesOnce
        | Op::ProveFences
        | Op::AreStillThere
        | Op::Stage
        | Op::StageWhole
        | Op::OpenStaged
        | Op::Publish
        | Op::Discard
        | Op::Staged
        | Op::Sweep => None,
    }
}

/// Spreads requests or bytes over time.
#[derive(Debug)]
pub struct RateBudget {
    per_second: Option<NonZeroU64>,
    /// When all requests so far are paid.
    paid: Mutex<Instant>,
}

impl RateBudget {
    pub fn new(per_second: Option<NonZeroU64>) -> Self {
        Self {
            per_second,
            paid: Mutex::new(Instant::now()),
        }
    }

    /// Counts so many requests or bytes, and returns the time at which they may begin.
    pub fn charge(&self, count: u64) -> Instant {
        let now = Instant::now();
        let Some(per_second) = self.per_second else {
            return now;
        };
        let mut paid = self.paid.lock();
        let begins = (*paid).max(now);
        let nanos = u128::from(count) * 1_000_000_000 / u128::from(per_second.get());
        let cost = Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX));
        *paid = begins.checked_add(cost).unwrap_or(begins);
        begins
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{FencedWrites as _, FileStore as _, MemoryDriver, Put, RemovalOutcome, StorePath};
    use bytes::Bytes;

    fn paced(requests: u64, bytes: u64) -> RateLimitedDriver {
        let limit = RateLimit {
            requests: NonZeroU64::new(requests),
            bytes: NonZeroU64::new(bytes),
        };
        RateLimitedDriver::new(Arc::new(MemoryDriver::new()), limit)
    }

    #[tokio::test(start_paused = true)]
    async fn a_limited_driver_keeps_the_contract() {
        let make = || Box::new(paced(1000, 1 << 20)) as Box<dyn Driver>;
        crate::contract::check(&make).await;
    }

    async fn took(calls: impl Future<Output = ()>) -> Duration {
        let began = Instant::now();
        calls.await;
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn reads_are_no_faster_than_the_limit() {
        let path: StorePath = "/a/file".parse().unwrap();
        let content = Bytes::from(vec![7; 1000]);
        let read = async |driver: RateLimitedDriver| {
            let write = Put {
                path: path.clone(),
                content: content.clone(),
            };
            driver.put(vec![write]).await.unwrap();
            for _ in 0..11 {
                driver.get(&path, 1000).await.unwrap();
            }
        };
        assert_eq!(took(read(paced(0, 0))).await, Duration::ZERO);
        assert_eq!(took(read(paced(5, 0))).await, Duration::from_secs(2));
        assert_eq!(took(read(paced(0, 2000))).await, Duration::from_secs(5));
        // The slower of the two.
        assert_eq!(took(read(paced(5, 2000))).await, Duration::from_secs(5));
    }

    #[tokio::test(start_paused = true)]
    async fn fenced_removals_are_limited_and_stay_fenced() {
        let driver = paced(64, 0);
        let all: Vec<StorePath> = (0..64)
            .map(|n| format!("/r/{n}").parse().unwrap())
            .collect();
        let yes = || futures::FutureExt::boxed(std::future::ready(true));
        let no = || futures::FutureExt::boxed(std::future::ready(false));
        let removed = async {
            let gone = driver.remove_fenced(&all, &yes).await.unwrap();
            assert_eq!(gone, vec![RemovalOutcome::Removed; 64]);
        };
        let took = took(removed).await;
        assert_eq!(
            took,
            Duration::from_millis(1500),
            "the last 16 are paid for by the next"
        );
        let refused = driver.remove_fenced(&all, &no).await;
        assert!(matches!(refused, Err(StoreError::Fenced)));
    }
}
