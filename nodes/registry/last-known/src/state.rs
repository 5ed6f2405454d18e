//! The state that requests and background tasks share, and the rule for serving an entry.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use roadstead_content::{Backend, Content};
use roadstead_disk_cache::DiskCache;
use roadstead_metadata_client::GcObject;
use roadstead_oci::{Digest, Name};
use roadstead_storage_driver::StoreHealth;
use roadstead_storage_driver::claim::Claim;
use roadstead_telemetry::metrics::LastKnownMetrics;
use roadstead_util::{Clock, system_clock, unix_seconds};
use tokio::sync::Notify;

use crate::flapping::Flapping;
use crate::link::Link;
use crate::pins::PinnedRepositories;
use crate::position::ClusterFollower;
use crate::saver::{StartListings, TableSaver};
use crate::table::{Finding, KnownLink, LinkTable, ReadStamp};

/// An entry is served only if the store confirmed it this shortly before its last answer, in seconds: an older tag could
/// roll a deployment back.
pub(crate) const WINDOW: u64 = 5 * 60;

/// The default of `storage.cache.disk.stale`, which holds without a disk cache as well.
const STALE: Duration = Duration::from_hours(12);

/// A larger manifest does not fit into the cache of manifests.
pub(crate) const MANIFEST_BYTES: usize = 4 << 20;

/// Bounds of memory and of requests to the store.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TableLimits {
    /// Entries, apart from those of pinned repositories. One takes about 300 bytes.
    pub(crate) entries: usize,
    /// The most recently used images that are rechecked. One costs 15 requests an hour.
    pub(crate) images: usize,
    /// Seconds after its last use for which an image is rechecked.
    pub(crate) unused: u64,
}

impl TableLimits {
    /// Without any setting, an idle server sends no requests for its entries.
    const IN_MEMORY: Self = Self {
        entries: 20_000,
        images: 100,
        unused: 3600,
    };

    const ON_DISK: Self = Self {
        entries: 100_000,
        images: 3000,
        unused: 30 * 24 * 3600,
    };
}

#[derive(Debug)]
pub(crate) struct LastKnownState {
    pub(crate) content: Arc<Content>,
    pub(crate) disk: DiskCache,
    pub(crate) health: StoreHealth,
    pub(crate) metrics: LastKnownMetrics,
    pub(crate) limits: TableLimits,
    /// In seconds.
    pub(crate) stale: u64,
    pub(crate) table: LinkTable,
    pub(crate) pinned: PinnedRepositories,
    pub(crate) follower: ClusterFollower,
    pub(crate) saver: TableSaver,
    pub(crate) listings: StartListings,
    /// The store's last answer before this process, or else its start.
    worked_before: AtomicU64,
    /// Begins a pass of rechecks.
    pub(crate) recheck: Notify,
    /// The next pass rechecks images of any age.
    pub(crate) is_all_due: AtomicBool,
    flapping: Flapping,
    clock: Clock,
}

impl LastKnownState {
    pub(crate) fn new(
        content: &Arc<Content>,
        metrics: LastKnownMetrics,
        listings: StartListings,
    ) -> Self {
        let (backend, clock) = (&content.backend, system_clock());
        let settings = backend.config.storage.disk_cache.as_ref();
        let limits = settings.map_or(TableLimits::IN_MEMORY, |_| TableLimits::ON_DISK);
        let patterns = settings.map_or_default(|it| it.pinned.as_slice());
        Self {
            content: Arc::clone(content),
            disk: backend.caches().disk.clone(),
            health: backend.store.health(),
            metrics,
            limits,
            stale: settings.map_or(STALE, |it| it.stale).as_secs(),
            table: LinkTable::new(limits.entries),
            pinned: PinnedRepositories::new(patterns),
            follower: ClusterFollower::default(),
            saver: TableSaver::default(),
            listings,
            worked_before: AtomicU64::new(unix_seconds(clock())),
            recheck: Notify::new(),
            is_all_due: AtomicBool::new(false),
            flapping: Flapping::default(),
            clock,
        }
    }

    pub(crate) fn backend(&self) -> &Backend {
        &self.content.backend
    }

    pub(crate) fn is_node(&self) -> bool {
        !self.backend().lease.is_single_registry()
    }

    pub(crate) fn now(&self) -> u64 {
        unix_seconds((self.clock)())
    }

    /// Take it before the store is read.
    pub(crate) fn stamp(&self) -> ReadStamp {
        self.table.stamp(self.now())
    }

    /// The time with which an outage begins.
    pub(crate) fn last_worked(&self) -> u64 {
        self.flapping.worked_until(self.last_answer())
    }

    /// Never ends.
    pub(crate) async fn follow_outages(&self) {
        loop {
            self.health.until_failing().await;
            self.flapping.failed(self.last_answer());
            self.health.until_working().await;
            self.flapping.returned(self.now());
        }
    }

    fn last_answer(&self) -> u64 {
        match self.health.since_last_success() {
            Some(ago) => self.now().saturating_sub(ago.as_secs()),
            None => self.worked_before.load(Ordering::SeqCst),
        }
    }

    /// Continues the outage of an earlier process, whose store has last answered at this time.
    pub(crate) fn continue_from(&self, worked: u64) {
        self.worked_before.store(worked, Ordering::SeqCst);
        if self.health.is_degraded() {
            self.flapping.backdate(worked, self.now());
        }
    }

    /// The entry of a link, if it may be served.
    pub(crate) fn servable(&self, name: &Name, link: &Link) -> Option<KnownLink> {
        let entry = self.table.get(name, link)?;
        is_servable(entry.confirmed, self.last_worked(), self.now(), self.stale).then_some(entry)
    }

    /// Records a link that was read, unless the garbage collection may remove it. Returns whether it is news.
    pub(crate) fn confirm(&self, stamp: ReadStamp, found: Finding<'_>) -> bool {
        !self.is_condemned(found.name, found.link) && self.table.confirm(stamp, found)
    }

    /// Removes the entry of a link that a read has not found, unless the store calls all objects missing: a read of the claim
    /// then begins an outage.
    pub(crate) async fn deny(&self, stamp: ReadStamp, name: &Name, link: &Link) {
        if self.servable(name, link).is_some() {
            let read = Box::pin(Claim::is_made(&*self.backend().store)).await;
            if read.is_err() && self.health.is_failing() {
                return;
            }
        }
        self.table.deny(stamp, name, link);
    }

    pub(crate) fn is_condemned(&self, name: &Name, link: &Link) -> bool {
        let collection = &self.backend().collection;
        let (_, has_condemned) = collection.version();
        if !has_condemned {
            return false;
        }
        let repository = name.clone();
        let object = match link.clone() {
            Link::Manifest(digest) => GcObject::Revision { repository, digest },
            Link::Blob(digest) => GcObject::Layer { repository, digest },
            Link::Tag(_) | Link::Public => return false,
        };
        collection.view().is_condemned(&object)
    }

    /// The bytes of a manifest, without a request to the store.
    pub(crate) async fn cached_manifest(&self, digest: &Digest) -> Option<Bytes> {
        match self.backend().caches().lookups.manifest(digest) {
            Some(cached) => Some(cached.bytes),
            None => self.disk.read(digest, MANIFEST_BYTES).await,
        }
    }

    /// Asks the store about all images and pinned repositories soon.
    pub(crate) fn recheck_all(&self) {
        self.is_all_due.store(true, Ordering::SeqCst);
        self.recheck.notify_one();
        self.pinned.all_changed.notify_one();
    }
}

/// `worked` is the beginning of the outage. The store may have confirmed the entry in a later moment of work.
fn is_servable(confirmed: u64, worked: u64, now: u64, stale: u64) -> bool {
    confirmed > 0
        && worked.saturating_sub(confirmed) <= WINDOW
        && now.saturating_sub(worked.max(confirmed)) < stale
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_from_shortly_before_an_outage_is_served_for_the_stale_time() {
        assert!(is_servable(700, 1000, 1059, 60));
        assert!(!is_servable(699, 1000, 1001, 60), "long before the outage");
        assert!(!is_servable(1000, 1000, 1060, 60), "the outage is too long");
        assert!(!is_servable(1000, 1000, 1000, 0), "switched off");
        assert!(!is_servable(0, 10, 10, 60), "invalidated");
    }
}
