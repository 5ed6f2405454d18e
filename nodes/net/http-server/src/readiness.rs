//! Readiness, and how long a draining server accepts connections.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, header};
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Enough for balancers that check every two seconds and need three failures. `docker stop` kills after ten seconds.
const LAME_DUCK: Duration = Duration::from_secs(8);

/// A balancer with health checks sends the next one within this time.
const CHECK_WINDOW: Duration = Duration::from_mins(1);

/// The `User-Agent` of a gateway's checks. A gateway needs no lame-duck time: it repeats a request at another node.
pub const GATEWAY_AGENT: &str = "roadstead-gateway";

/// The `User-Agent` of the health checks inside a container. They route no requests, so a stopping server need not wait for them.
pub const PROBE_AGENT: &str = "roadstead-probe";

/// The state behind `/readyz`. A stopping server accepts connections until balancers have noticed. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Readiness {
    drain: CancellationToken,
    /// Cancelled when the server has to stop without waiting.
    stop_now: CancellationToken,
    /// The configured value.
    lame_duck: Option<Duration>,
    checked_at: Arc<Mutex<Option<Instant>>>,
}

impl Readiness {
    /// A server that stops with `drain`. Without a configured time, it waits only if a balancer checks `/readyz`.
    pub fn new(drain: CancellationToken, lame_duck: Option<Duration>) -> Self {
        Self {
            drain,
            stop_now: CancellationToken::new(),
            lame_duck,
            checked_at: Arc::default(),
        }
    }

    /// Adds a signal that ends the drain at once.
    #[must_use]
    pub fn until(self, stop_now: CancellationToken) -> Self {
        Self { stop_now, ..self }
    }

    /// Waits for that signal.
    pub(crate) async fn stopped(&self) {
        self.stop_now.cancelled().await;
    }

    /// Whether the server is stopping.
    pub fn is_stopping(&self) -> bool {
        self.drain.is_cancelled()
    }

    /// The same for a request to `/readyz` with these headers: records it if a balancer may have sent it.
    pub fn is_draining(&self, headers: &HeaderMap) -> bool {
        let agent = headers.get(header::USER_AGENT);
        if !agent.is_some_and(|agent| agent == GATEWAY_AGENT || agent == PROBE_AGENT) {
            *self.checked_at.lock() = Some(Instant::now());
        }

        self.is_stopping()
    }

    /// How long connections are accepted after the drain has begun.
    pub(crate) fn lame_duck(&self) -> Duration {
        let checked_at = *self.checked_at.lock();
        let is_checked = checked_at.is_some_and(|checked_at| checked_at.elapsed() < CHECK_WINDOW);
        let default = if is_checked {
            LAME_DUCK
        } else {
            Duration::ZERO
        };
        self.lame_duck.unwrap_or(default)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_server_without_health_checks_does_not_wait_for_balancers() {
        let drain = CancellationToken::new();
        let readiness = Readiness::new(drain.clone(), None);
        assert_eq!(readiness.lame_duck(), Duration::ZERO);
        assert!(!readiness.is_draining(&HeaderMap::new()));
        assert_eq!(readiness.lame_duck(), LAME_DUCK);
        drain.cancel();
        assert!(readiness.is_draining(&HeaderMap::new()));
        tokio::time::sleep(CHECK_WINDOW).await;
        assert_eq!(readiness.lame_duck(), Duration::ZERO);
        let configured = Readiness::new(drain, Some(CHECK_WINDOW));
        assert_eq!(configured.lame_duck(), CHECK_WINDOW);
    }
}
