//! The status as any node knows it, for its answers to clients. An idle node reads nothing.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use roadstead_cache::{Cache, Dropped};
use roadstead_journal::ActivityWatch;
use roadstead_metadata_client::{Lease, Metadata, relay_tags};
use roadstead_oci::{Name, Tag};
use roadstead_storage_driver::Driver;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use crate::records::Records;
use crate::status::{SiteStatus, StatusBoard};

/// The leader relays a change of this tag, which no repository has, after it has saved another backlog.
const SIGNAL_REPOSITORY: &str = "roadstead/replication";
const SIGNAL_TAG: &str = "_roadstead-backlog";

/// The leader saves the status at most this often.
const FRESH_FOR: Duration = Duration::from_secs(1);

/// A storage that fails must not hold up the pulls that the caches can answer.
const READ_WITHIN: Duration = Duration::from_secs(2);
const RETRY_PAUSE: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct StatusView {
    store: Arc<dyn Driver>,
    records: Records,
    board: Arc<StatusBoard>,
    /// Counts the leader's signals, and the gaps in which one may have been missed.
    signals: Arc<AtomicU64>,
    /// Whether the leader's signals reach this node: changed tags are relayed only if the storage is a bucket.
    gets_signals: bool,
    last: Mutex<LastRead>,
}

#[derive(Debug, Default)]
struct LastRead {
    status: SiteStatus,
    signals: u64,
    fresh_until: Option<Instant>,
}

impl StatusView {
    pub(crate) fn new(
        store: &Arc<dyn Driver>,
        cache: &Cache,
        records: Records,
        board: Arc<StatusBoard>,
    ) -> Self {
        let signals = Arc::new(AtomicU64::new(0));
        let counter = Arc::clone(&signals);
        cache.listen(move |dropped| {
            let is_signal = match dropped {
                Dropped::Tag(_, tag, _) => tag.as_str() == SIGNAL_TAG,
                Dropped::AnyTag => true,
                Dropped::Link(_) | Dropped::AnyLink => false,
            };
            if is_signal {
                counter.fetch_add(1, Ordering::SeqCst);
            }
        });

        Self {
            store: Arc::clone(store),
            records,
            board,
            signals,
            gets_signals: cache.has_leases(),
            last: Mutex::default(),
        }
    }

    /// Calls `look` with the current status. While the storage fails, it gets the last status that was read.
    pub(crate) async fn look<T>(&self, look: impl FnOnce(&SiteStatus) -> T) -> T {
        if self.records.is_leading() {
            return self.board.look(look);
        }

        let mut last = self.last.lock().await;
        let signals = self.signals.load(Ordering::SeqCst);
        if last.signals != signals || last.fresh_until <= Some(Instant::now()) {
            let reading = Box::pin(SiteStatus::read(&*self.store));
            let mut fresh_for = RETRY_PAUSE;
            if let Ok(Ok(status)) = timeout(READ_WITHIN, reading).await {
                fresh_for = self.freshness(&status);
                last.status = status;
            }
            last.signals = signals;
            last.fresh_until = Some(Instant::now() + fresh_for);
        }
        look(&last.status)
    }

    /// How long a status is cached. Only briefly while images are awaited: answers then depend on the last contact with the
    /// peer, which changes without a signal.
    fn freshness(&self, status: &SiteStatus) -> Duration {
        let mut backlogs = status.backlogs.values();
        if self.gets_signals && backlogs.all(|backlog| backlog.images.is_empty()) {
            ActivityWatch::ROUTINE
        } else {
            FRESH_FOR
        }
    }
}

/// Has the other nodes read the status before their next answer.
pub(crate) async fn signal(cache: &Cache, lease: &Lease, metadata: &dyn Metadata) {
    if cache.has_leases()
        && !lease.is_single_registry()
        && let Ok(name) = SIGNAL_REPOSITORY.parse::<Name>()
        && let Ok(tag) = SIGNAL_TAG.parse::<Tag>()
    {
        relay_tags(metadata, &name, &[tag], false).await;
    }
}
