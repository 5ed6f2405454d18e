//! The times at which a node checks the mailbox.

use std::time::Duration;

use roadstead_content::Backend;
use roadstead_storage_driver::claim::IDLE_LIST_INTERVAL;
use roadstead_storage_driver::layout::own::COLLECT;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::PREFIX;

/// Commands for mirrors are frequent and short, so nodes with mirrors list a directory this often.
const LIST_INTERVAL: Duration = Duration::from_millis(500);

/// Decides when a node checks the mailbox. In a directory, that is at each interval. In a bucket only the leader
/// checks, and once the mailbox is empty, only after a wake-up or a long pause.
pub(super) struct CheckSchedule {
    backend: Backend,
    interval: Duration,
    lists: bool,
    wakeups: watch::Receiver<()>,
    /// When this node found no command, if it has led since then.
    empty_at: Option<Instant>,
}

impl CheckSchedule {
    pub(super) fn new(backend: &Backend, interval: Duration, mirrors: bool) -> Self {
        Self {
            lists: mirrors && !backend.store.kind().is_bucket(),
            wakeups: backend.wakeup().subscribe(),
            backend: backend.clone(),
            interval,
            empty_at: None,
        }
    }

    /// Waits until a check is due.
    pub(super) async fn due(&mut self) {
        loop {
            let is_woken = timeout(self.interval, self.woken()).await.is_ok();
            if !self.backend.wakeup().is_connected() {
                return;
            }
            let leads = match self.backend.lease.epoch() {
                Some(epoch) => self.backend.collection.may_lead(epoch).await.ok(),
                None => None,
            };
            self.backend.wakeup().set_leading(leads);
            let is_quiet = |at: &Instant| !is_woken && at.elapsed() < IDLE_LIST_INTERVAL;
            let empty_at = self.empty_at.take();
            if leads == Some(true) {
                self.empty_at = empty_at.filter(is_quiet);
                if self.empty_at.is_none() {
                    return;
                }
            }
        }
    }

    async fn woken(&mut self) {
        if !self.lists {
            return self.wakeups.changed().await.unwrap_or_default();
        }
        loop {
            sleep(LIST_INTERVAL).await;
            let files = self.backend.store.list_or_empty(&COLLECT).await;
            if files.iter().flatten().any(|it| it.name.starts_with(PREFIX)) {
                return;
            }
        }
    }

    pub(super) fn found_empty(&mut self) {
        self.empty_at = Some(Instant::now());
    }
}
