//! The traffic of each mirror, for metrics and for the status of a registry or a cluster.

use parking_lot::{Mutex, MutexGuard};
use roadstead_telemetry::metrics::{ProxiedContent, UpstreamResult};
use serde::{Deserialize, Serialize};

use super::MirroredRepository;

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
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The traffic of two nodes. They share one rate limit, so the newer value counts.
    pub(super) fn with(self, other: Self) -> Self {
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
pub(super) struct TrafficAccount {
    own: Mutex<MirrorTraffic>,
    others: Mutex<MirrorTraffic>,
}

impl TrafficAccount {
    pub(super) fn own(&self) -> MutexGuard<'_, MirrorTraffic> {
        self.own.lock()
    }

    /// Replaces the reports of all other nodes.
    pub(super) fn learn(&self, reports: impl Iterator<Item = MirrorTraffic>) {
        *self.others.lock() = reports.fold(MirrorTraffic::default(), MirrorTraffic::with);
    }

    pub(super) fn total(&self) -> MirrorTraffic {
        let others = *self.others.lock();
        others.with(*self.own())
    }
}

impl MirroredRepository {
    /// Counts a manifest or a blob that a client pulls.
    pub(super) fn count_served(&self, content: ProxiedContent, bytes: u64, is_hit: bool) {
        self.mirror.metrics.proxy_pushed(content, bytes, is_hit);
        self.mirror.upstream_metrics.served(bytes, is_hit);
        self.change_traffic(|traffic| {
            traffic.hits += u64::from(is_hit);
            traffic.misses += u64::from(!is_hit);
            // The upstream registry may announce any size.
            traffic.served_bytes = traffic.served_bytes.saturating_add(bytes);
        });
    }

    /// Counts bytes from the upstream registry, also if they are not stored.
    pub(super) fn count_fetched(&self, bytes: u64) {
        self.mirror.upstream_metrics.fetched(bytes);
        self.change_traffic(|traffic| traffic.fetched_bytes += bytes);
    }

    /// Counts a request to the upstream registry, and notes the pulls that it still allows.
    pub(super) fn count_request(&self, result: UpstreamResult) {
        let metrics = &self.mirror.upstream_metrics;
        metrics.requested(result);
        let remaining = self.mirror.upstream.remaining_pulls();
        if let Some(pulls) = remaining {
            metrics.set_remaining(pulls);
        }
        let has_failed = !matches!(result, UpstreamResult::Ok | UpstreamResult::Missing);
        let now = self.mirror.local().backend.eviction.usage.now();
        self.change_traffic(|traffic| {
            traffic.upstream_errors += u64::from(has_failed);
            if traffic.pulls_remaining != remaining {
                traffic.pulls_remaining = remaining;
                traffic.pulls_remaining_at = now.0;
            }
        });
    }

    fn change_traffic(&self, change: impl FnOnce(&mut MirrorTraffic)) {
        let eviction = &self.mirror.local().backend.eviction;
        if let Some(account) = eviction.traffic(&self.name) {
            change(&mut account.own());
        }
    }
}
