//! The cache of blobs on the node's disk.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::registration::{Register as _, gauge_value};

/// Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct DiskCacheMetrics {
    hits: Counter,
    misses: Counter,
    filled: Counter,
    evictions: Counter,
    errors: Counter,
    up: Gauge,
    used: Gauge,
    limit: Gauge,
    pinned: Gauge,
    pinned_excess: Gauge,
}

impl DiskCacheMetrics {
    pub(crate) fn new(registry: &mut Registry) -> Self {
        let name = |name: &str| format!("roadstead_disk_cache_{name}");
        Self {
            hits: registry.add(&name("hits"), "Reads that the disk cache served"),
            misses: registry.add(&name("misses"), "Pulls of blobs that it did not have"),
            filled: registry.add(&name("filled_bytes"), "Bytes added to the disk cache"),
            evictions: registry.add(&name("evictions"), "Blobs removed to make room"),
            errors: registry.add(&name("errors"), "Failures of the disk, and damaged files"),
            up: registry.add(&name("up"), "Whether the cache's disk works"),
            used: registry.add(&name("bytes"), "Bytes of cached and unfinished blobs"),
            limit: registry.add(&name("limit_bytes"), "storage.cache.disk.maxsize"),
            pinned: registry.add(&name("pinned_bytes"), "Bytes that pinned images need"),
            pinned_excess: registry.add(
                &name("pinned_excess_bytes"),
                "Bytes of pinned images that do not fit",
            ),
        }
    }

    pub fn hit(&self) {
        self.hits.inc();
    }

    pub fn missed(&self) {
        self.misses.inc();
    }

    pub fn filled(&self, bytes: u64) {
        self.filled.inc_by(bytes);
    }

    pub fn evicted(&self) {
        self.evictions.inc();
    }

    pub fn failed(&self) {
        self.errors.inc();
    }

    pub fn set_up(&self, is_up: bool) {
        self.up.set(is_up.into());
    }

    pub fn set_space(&self, used: u64, limit: u64) {
        self.used.set(gauge_value(used));
        self.limit.set(gauge_value(limit));
    }

    pub fn set_pinned(&self, bytes: u64, excess: u64) {
        self.pinned.set(gauge_value(bytes));
        self.pinned_excess.set(gauge_value(excess));
    }
}
