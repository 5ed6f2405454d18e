//! The times at which a node checks a directory of the mailbox.

use std::time::Duration;

use roadstead_content::Backend;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// Clients of earlier releases do not ring, and give up after a minute.
const UNRUNG_INTERVAL: Duration = Duration::from_secs(45);

/// At each interval. In a bucket only at the leader, and once the directory is empty, only after a ring or rarely.
pub(super) struct CheckSchedule {
    backend: Backend,
    interval: Duration,
    rings: watch::Receiver<()>,
    /// When this node found no command, if it has led since then.
    empty_at: Option<Instant>,
}

impl CheckSchedule {
    pub(super) fn new(backend: &Backend, interval: Duration) -> Self {
        Self {
            rings: backend.doorbell.rings(),
            backend: backend.clone(),
            interval,
            empty_at: None,
        }
    }

    /// Waits until a check is due.
    pub(super) async fn due(&mut self) {
        loop {
            let is_rung = timeout(self.interval, self.rings.changed()).await.is_ok();
            if !self.backend.doorbell.is_connected() {
                return;
            }
            let leads = match self.backend.lease.epoch() {
                Some(epoch) => self.backend.collection.may_lead(epoch).await.ok(),
                None => None,
            };
            self.backend.doorbell.set_leading(leads);
            let is_quiet = |at: &Instant| !is_rung && at.elapsed() < UNRUNG_INTERVAL;
            let empty_at = self.empty_at.take();
            if leads == Some(true) {
                self.empty_at = empty_at.filter(is_quiet);
                if self.empty_at.is_none() {
                    return;
                }
            }
        }
    }

    pub(super) fn found_empty(&mut self) {
        self.empty_at = Some(Instant::now());
    }
}
