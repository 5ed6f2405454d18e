//! `limits.clients.rate`, by the generic cell rate algorithm: one point in time for each client.

use std::time::Duration;

use roadstead_config::ClientLimits;
use tokio::time::Instant;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Rate {
    interval: Duration,
    /// The time by which a client may be ahead of the rate.
    tolerance: Duration,
}

impl Rate {
    pub(crate) fn of(limits: &ClientLimits) -> Option<Self> {
        let interval = limits.interval?;
        let tolerance = interval.saturating_mul(limits.burst.unwrap_or(1).saturating_sub(1));
        Some(Self {
            interval,
            tolerance,
        })
    }

    /// The wait of a request that arrives now, as an error if it is longer than allowed. `due` is the client's
    /// state, which only a request that passes changes.
    pub(crate) fn reserve(
        self,
        due: &mut Instant,
        now: Instant,
        allowed: Duration,
    ) -> Result<Duration, Duration> {
        let ahead = due.saturating_duration_since(now);
        let wait = ahead.saturating_sub(self.tolerance);
        if wait > allowed {
            return Err(wait);
        }
        *due = now + ahead + self.interval;
        Ok(wait)
    }
}
