//! Waits out a limit on requests per second.

use std::time::Duration;

use roadstead_util::Backoff;
use tokio::time::{Instant, sleep_until};

use crate::PullError;

/// The pauses between attempts, unless `Retry-After` asks for more. The first two outlast a limit per second.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(8));

/// Repeats a request that gets 429, as long as the next attempt begins within `patience`.
pub async fn retry_limited<T, F>(
    patience: Duration,
    request: impl Fn() -> F,
) -> Result<T, PullError>
where
    F: Future<Output = Result<T, PullError>>,
{
    let began = Instant::now();
    let mut pauses = PAUSES;
    loop {
        let retry_after = match Box::pin(request()).await {
            Err(PullError::RateLimited { retry_after }) => retry_after,
            response => return response,
        };

        let pause = pauses.next_delay().max(retry_after.unwrap_or_default());
        let next_attempt = began.elapsed().saturating_add(pause);
        if next_attempt > patience {
            return Err(PullError::RateLimited { retry_after });
        }
        sleep_until(began + next_attempt).await;
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_limited_request_is_repeated_only_within_the_patience() {
        for (seconds, expected) in [(None, 3), (Some(2), 2), (Some(60), 1), (Some(u64::MAX), 1)] {
            let retry_after = seconds.map(Duration::from_secs);
            let limited = Err::<(), _>(PullError::RateLimited { retry_after });
            let attempts = Cell::new(0);
            let request = || {
                attempts.set(attempts.get() + 1);
                std::future::ready(limited.clone())
            };

            assert_eq!(
                retry_limited(Duration::from_secs(3), request).await,
                limited
            );
            assert_eq!(attempts.get(), expected, "{seconds:?}");
        }
    }
}
