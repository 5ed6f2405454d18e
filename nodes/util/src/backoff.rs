//! Delays between attempts.

use std::ops::Range;
use std::time::Duration;

/// A delay that doubles after each failure, up to a limit.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    first: Duration,
    longest: Duration,
    doublings: u32,
}

impl Backoff {
    pub const fn new(first: Duration, longest: Duration) -> Self {
        Self {
            first,
            longest,
            doublings: 0,
        }
    }

    /// The first delay, doubled so many times. For callers that count failures themselves.
    pub fn delay(self, doublings: u32) -> Duration {
        let factor = 2_u32.saturating_pow(doublings);
        self.first.saturating_mul(factor).min(self.longest)
    }

    /// The first delay at the first call, then twice the last one.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.delay(self.doublings);
        self.doublings = self.doublings.saturating_add(1);
        delay
    }

    /// The pause of a periodic worker: the next delay after a failure, otherwise its `interval`.
    pub fn after<T, E>(&mut self, result: &Result<T, E>, interval: Duration) -> Duration {
        if result.is_err() {
            return self.next_delay();
        }
        self.reset();
        interval
    }

    pub fn reset(&mut self) {
        self.doublings = 0;
    }
}

/// The delay times a random factor, so that processes that failed together do not retry together.
pub fn jitter(delay: Duration, factor: Range<f64>) -> Duration {
    // From the operating system, whose numbers the simulation of the metadata service replaces with seeded ones.
    let random = f64::from(getrandom::u32().unwrap_or(u32::MAX / 2)) / f64::from(u32::MAX);
    delay.mul_f64(factor.start + (factor.end - factor.start) * random)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn delays_double_up_to_the_limit_until_they_are_reset() {
        let mut backoff = Backoff::new(SECOND, 5 * SECOND);
        let delays = [(); 5].map(|()| backoff.next_delay().as_secs());
        assert_eq!(delays, [1, 2, 4, 5, 5]);
        assert_eq!(backoff.delay(1), 2 * SECOND);
        assert_eq!(backoff.delay(u32::MAX), 5 * SECOND);
        backoff.reset();
        assert_eq!(backoff.next_delay(), SECOND);
    }

    #[test]
    fn jitter_varies_within_its_range() {
        let delays = [(); 100].map(|()| jitter(2 * SECOND, 0.5..1.5));
        assert!(delays.iter().all(|it| (SECOND..=3 * SECOND).contains(it)));
        assert!(delays.iter().any(|it| *it != delays[0]));
    }
}
