//! Detects pauses of this process: of its virtual machine, or by a signal.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use roadstead_util::millis;
use tokio::time::{Instant, sleep};

/// Interval at which a running node updates its timestamp.
const TICK: Duration = Duration::from_millis(250);

/// A longer gap between timestamps is a pause. No client times out sooner.
const PAUSE: Duration = Duration::from_secs(1);

/// Time after a pause in which requests may be older than the pause.
const RECENT: Duration = Duration::from_secs(10);

/// Detects pauses of this process. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct PauseDetector(Arc<Ticks>);

#[derive(Debug)]
struct Ticks {
    begun: Instant,
    /// Milliseconds from `begun` to the last tick, and to the end of the last pause; 0 if there was none.
    ticked: AtomicU64,
    woke: AtomicU64,
}

impl Default for PauseDetector {
    fn default() -> Self {
        Self(Arc::new(Ticks {
            begun: Instant::now(),
            ticked: AtomicU64::new(0),
            woke: AtomicU64::new(0),
        }))
    }
}

impl PauseDetector {
    fn now(&self) -> u64 {
        millis(self.0.begun.elapsed())
    }

    pub(crate) async fn watch(&self) {
        self.0.ticked.store(self.now(), Ordering::Relaxed);
        loop {
            sleep(TICK).await;
            self.tick();
        }
    }

    fn tick(&self) {
        let now = self.now();
        if self.is_paused_at(now) {
            self.0.woke.store(now, Ordering::Relaxed);
        }
        self.0.ticked.store(now, Ordering::Relaxed);
    }

    fn is_paused_at(&self, now: u64) -> bool {
        let ticked = self.0.ticked.load(Ordering::Relaxed);
        ticked > 0 && u128::from(now.saturating_sub(ticked)) > (TICK + PAUSE).as_millis()
    }

    /// Whether a pause ended so recently that a request may have arrived before or during it.
    pub(crate) fn ended_recently(&self) -> bool {
        let (now, woke) = (self.now(), self.0.woke.load(Ordering::Relaxed));
        let is_recent = u128::from(now.saturating_sub(woke)) < RECENT.as_millis();
        self.is_paused_at(now) || (woke > 0 && is_recent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_pause_is_detected_and_expires() {
        let pauses = PauseDetector::default();
        tokio::time::advance(TICK).await;
        pauses.tick();
        assert!(!pauses.ended_recently());
        tokio::time::advance(TICK + PAUSE * 2).await;
        assert!(pauses.ended_recently(), "before the next tick");
        pauses.tick();
        assert!(pauses.ended_recently());
        for _ in 0..RECENT.as_millis() / TICK.as_millis() {
            tokio::time::advance(TICK).await;
            pauses.tick();
        }
        assert!(!pauses.ended_recently());
    }
}
