//! The times at which a node checks the mailbox.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use roadstead_content::Backend;
use roadstead_metadata_client::Metadata;
use roadstead_storage_driver::claim::IDLE_LIST_INTERVAL;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// How long the metadata service holds a request for wake-ups, and the pause after a failed one.
const RELAY_WAIT: Duration = Duration::from_secs(5);

/// Decides when a node checks the mailbox: after a wake-up, and in a directory also at each interval. In a bucket only the
/// leader checks, and once the mailbox is empty, only after a wake-up or a long pause.
pub(super) struct CheckSchedule {
    backend: Backend,
    interval: Duration,
    wakeups: watch::Receiver<()>,
    relayed: BoxStream<'static, ()>,
    /// When this node found no command, if it has led since then.
    empty_at: Option<Instant>,
}

impl CheckSchedule {
    pub(super) fn new(backend: &Backend, interval: Duration) -> Self {
        Self {
            wakeups: backend.wakeup().subscribe(),
            relayed: relayed_wakeups(Arc::clone(&backend.metadata)),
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
        tokio::select! {
            _ = self.wakeups.changed() => {}
            _ = self.relayed.next() => {}
        }
    }

    pub(super) fn found_empty(&mut self) {
        self.empty_at = Some(Instant::now());
    }
}

/// The wake-ups that clients send through the metadata service. The stream never ends.
fn relayed_wakeups(metadata: Arc<dyn Metadata>) -> BoxStream<'static, ()> {
    let next = async |(metadata, known): (Arc<dyn Metadata>, u64)| loop {
        match metadata.wakeups(known, RELAY_WAIT).await {
            Ok(count) if count != known => return Some(((), (metadata, count))),
            Ok(_known) => {}
            Err(_found_in_the_storage) => sleep(RELAY_WAIT).await,
        }
    };
    stream::unfold((metadata, 0), next).boxed()
}
