//! Whether an upstream registry works, so that clients of cached images do not wait for one that fails.

use std::time::Duration;

use parking_lot::Mutex;
use roadstead_upstream::PullError;
use roadstead_util::Backoff;
use tokio::time::Instant;

/// The pause after the first failure. It doubles with each further one.
const FIRST_PAUSE: Duration = Duration::from_secs(2);

/// Clients get new images this long after an outage, at the latest.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct UpstreamHealth(Mutex<Option<Outage>>);

#[derive(Debug)]
struct Outage {
    failures: u32,
    /// Earlier, requests for cached images do not ask the registry.
    next_attempt: Instant,
    /// A request for a cached image asks now.
    is_attempted: bool,
}

/// How a request for a cached image treats the registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum UpstreamState {
    Works,
    /// The last request failed. One request after each pause asks again, but does not wait for the response.
    Fails {
        is_attempt_due: bool,
    },
}

impl UpstreamHealth {
    /// Whether the last request failed.
    pub(super) fn is_failing(&self) -> bool {
        self.0.lock().is_some()
    }

    pub(super) fn state(&self) -> UpstreamState {
        let mut outage = self.0.lock();
        let Some(outage) = outage.as_mut() else {
            return UpstreamState::Works;
        };
        let now = Instant::now();
        let is_attempt_due = outage.next_attempt <= now;
        if is_attempt_due {
            outage.is_attempted = true;
            outage.next_attempt = now + LONGEST_PAUSE;
        }
        UpstreamState::Fails { is_attempt_due }
    }

    /// Records a response. `registry` is its URL, for the log.
    pub(super) fn record_result<T>(&self, registry: &str, response: &Result<T, PullError>) {
        let mut outage = self.0.lock();
        match response {
            // It works, but lacks the content, or refuses it.
            Ok(_) | Err(PullError::NotFound | PullError::Denied(_)) => {
                if outage.take().is_some() {
                    tracing::info!(registry, "the mirrored registry works again");
                }
            }
            Err(error) => {
                let now = Instant::now();
                let failures = match &*outage {
                    // Of a request for other content, which has no pause.
                    Some(outage) if !outage.is_attempted && now < outage.next_attempt => return,
                    Some(outage) => outage.failures.saturating_add(1),
                    None => {
                        tracing::warn!(
                            registry, %error,
                            "the mirrored registry fails: cached images are served without asking it"
                        );
                        1
                    }
                };
                let pause = pause_after(failures).max(retry_after(error));
                *outage = Some(Outage {
                    failures,
                    next_attempt: now + pause.min(LONGEST_PAUSE),
                    is_attempted: false,
                });
            }
        }
    }
}

fn pause_after(failures: u32) -> Duration {
    Backoff::new(FIRST_PAUSE, LONGEST_PAUSE).delay(failures.saturating_sub(1))
}

/// The pause that the registry asks for.
fn retry_after(error: &PullError) -> Duration {
    match error {
        PullError::RateLimited { retry_after } => retry_after.unwrap_or_default(),
        _other => Duration::ZERO,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn one_request_asks_after_each_pause_until_the_registry_works() {
        let health = UpstreamHealth::default();
        let fails = |is_attempt_due| UpstreamState::Fails { is_attempt_due };
        let failure = Err::<(), _>(PullError::Unavailable("gone".to_owned()));
        assert_eq!(health.state(), UpstreamState::Works);
        for pause in [2, 4, 8, 16, 30, 30] {
            health.record_result("r", &failure);
            health.record_result("r", &failure);
            assert_eq!(health.state(), fails(false), "{pause}");
            tokio::time::advance(Duration::from_secs(pause)).await;
            assert_eq!(health.state(), fails(true), "{pause}");
            assert_eq!(health.state(), fails(false), "{pause}");
            tokio::time::advance(LONGEST_PAUSE).await;
        }
        health.record_result("r", &Err::<(), _>(PullError::NotFound));
        assert_eq!(health.state(), UpstreamState::Works);
    }
}
