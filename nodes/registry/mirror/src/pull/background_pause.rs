//! After a 429, the mirror sends no requests of its own for a while, and leaves the upstream's allowance to clients.

use std::time::Duration;

use parking_lot::Mutex;
use roadstead_upstream::PullError;
use tokio::time::{Instant, sleep_until};

/// Longer than clients wait at a limit, so that their repeated requests come first.
const SHORTEST: Duration = Duration::from_secs(5);

/// `Retry-After` may name hours, and concern only manifests.
const LONGEST: Duration = Duration::from_mins(1);

/// The end of one mirror's pause.
#[derive(Debug, Default)]
pub(super) struct BackgroundPause(Mutex<Option<Instant>>);

impl BackgroundPause {
    pub(super) fn record_error(&self, error: &PullError) {
        if let PullError::RateLimited { retry_after } = error {
            let pause = retry_after.unwrap_or_default().clamp(SHORTEST, LONGEST);
            let mut end = self.0.lock();
            *end = (*end).max(Some(Instant::now() + pause));
        }
    }

    pub(super) async fn wait(&self) {
        while let Some(end) = self.end() {
            sleep_until(end).await;
        }
    }

    fn end(&self) -> Option<Instant> {
        let end = *self.0.lock();
        end.filter(|end| Instant::now() < *end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_rate_limit_pauses_and_not_for_hours() {
        let limited = |seconds: Option<u64>| PullError::RateLimited {
            retry_after: seconds.map(Duration::from_secs),
        };
        let pause = BackgroundPause::default();
        for (error, seconds) in [
            (PullError::NotFound, 0),
            (limited(None), 5),
            (limited(Some(20)), 20),
            (limited(Some(u64::MAX)), 60),
        ] {
            let began = Instant::now();
            pause.record_error(&error);
            pause.wait().await;
            assert_eq!(began.elapsed().as_secs(), seconds, "{error}");
        }
    }
}
