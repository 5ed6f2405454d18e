//! The traffic of each mirror, for metrics and for the status of a registry or a cluster.

use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

/// The traffic of a mirror since the start of its processes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MirrorTraffic {
    /// Manifests and blobs that clients got from the cache.
    pub hits: u64,
    /// Manifests and blobs that were not cached when a client pulled them.
    pub misses: u64,
    /// The sizes of all hits and misses.
    pub served_bytes: u64,
    /// Bytes received from the upstream registry.
    pub fetched_bytes: u64,
    /// Requests to the upstream registry that failed, hit its rate limit, or whose login it refused.
    pub upstream_errors: u64,
    /// `ratelimit-remaining`, if the upstream registry sends it.
    pub pulls_remaining: Option<u64>,
    /// The time of the last change of `pulls_remaining`, in milliseconds since 1970.
    pub pulls_remaining_at: u64,
}

impl MirrorTraffic {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The traffic of two nodes. They share one rate limit, so the newer value counts.
    fn with(self, other: Self) -> Self {
        let newer = std::cmp::max_by_key(self, other, |it| it.pulls_remaining_at);
        Self {
            hits: self.hits.saturating_add(other.hits),
            misses: self.misses.saturating_add(other.misses),
            served_bytes: self.served_bytes.saturating_add(other.served_bytes),
            fetched_bytes: self.fetched_bytes.saturating_add(other.fetched_bytes),
            upstream_errors: self.upstream_errors.saturating_add(other.upstream_errors),
            ..newer
        }
    }
}

/// The traffic of a mirror at this node, and the last reports of the other nodes.
#[derive(Debug, Default)]
pub(crate) struct TrafficAccount {
    own: Mutex<MirrorTraffic>,
    others: Mutex<MirrorTraffic>,
}

impl TrafficAccount {
    pub(crate) fn own(&self) -> MutexGuard<'_, MirrorTraffic> {
        self.own.lock()
    }

    /// Replaces the reports of all other nodes.
    pub(crate) fn merge_reports(&self, reports: impl Iterator<Item = MirrorTraffic>) {
        *self.others.lock() = reports.fold(MirrorTraffic::default(), MirrorTraffic::with);
    }

    pub(crate) fn total(&self) -> MirrorTraffic {
        let others = *self.others.lock();
        others.with(*self.own())
    }
}
