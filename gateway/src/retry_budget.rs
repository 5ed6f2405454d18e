//! Limits the rate of retries, which must not add to an overload.

use parking_lot::Mutex;
use roadstead_config::GatewayRetries;
use roadstead_util::millis;
use tokio::time::Instant;

/// Limits the retries of all requests to a share of the requests, plus a number per second.
#[derive(Debug)]
pub(crate) struct RetryBudget {
    settings: GatewayRetries,
    state: Mutex<RetryTokens>,
}

#[derive(Debug)]
struct RetryTokens {
    /// In hundredths of a retry.
    left: u64,
    at: Instant,
}

/// The reserve can be saved for this many seconds: when a node fails, many requests are retried at once.
const SAVED_UP: u64 = 10;
/// The maximum number of retries saved from requests.
const MOST: u64 = 1000;

impl RetryBudget {
    pub(crate) fn new(settings: GatewayRetries) -> Self {
        let budget = Self {
            settings,
            state: Mutex::new(RetryTokens {
                left: 0,
                at: Instant::now(),
            }),
        };
        budget.with(|tokens, reserve| tokens.left = reserve);
        budget
    }

    fn with<T>(&self, act: impl FnOnce(&mut RetryTokens, u64) -> T) -> T {
        let mut tokens = self.state.lock();
        act(
            &mut tokens,
            u64::from(self.settings.reserve) * SAVED_UP * 100,
        )
    }

    /// Counts a request.
    pub(crate) fn request(&self) {
        let percent = u64::from(self.settings.percent);
        self.with(|tokens, reserve| {
            tokens.left = (tokens.left + percent).min(reserve + MOST * 100);
        });
    }

    /// Takes one retry from the budget, if it allows that.
    pub(crate) fn may_retry(&self) -> bool {
        self.with(|tokens, reserve| {
            let now = Instant::now();
            let passed = millis(now - tokens.at);
            let gained = passed.saturating_mul(u64::from(self.settings.reserve)) / 10;
            if gained > 0 {
                tokens.at = now;
                if tokens.left < reserve {
                    tokens.left = tokens.left.saturating_add(gained).min(reserve);
                }
            }
            let may = tokens.left >= 100;
            if may {
                tokens.left -= 100;
            }
            may
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn retries_are_a_share_of_requests_plus_a_reserve() {
        let budget = RetryBudget::new(GatewayRetries {
            tries: 4,
            percent: 20,
            reserve: 2,
        });
        let retries = |budget: &RetryBudget| (0..10_000).take_while(|_| budget.may_retry()).count();
        assert_eq!(retries(&budget), 20, "ten seconds of the reserve");
        for _ in 0..50 {
            budget.request();
        }
        assert_eq!(retries(&budget), 10);
        tokio::time::sleep(Duration::from_secs(3)).await;
        assert_eq!(retries(&budget), 6);
        for _ in 0..1_000_000 {
            budget.request();
        }
        assert_eq!(retries(&budget), 1020, "saved retries are limited");
    }
}
