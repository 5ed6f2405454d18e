//! Counts the traffic of a mirrored repository.

use roadstead_commands::MirrorTraffic;
use roadstead_telemetry::metrics::{ProxiedContent, UpstreamResult};

use super::MirroredRepository;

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

    /// Counts a request to the upstream registry, and records the pulls that it still allows.
    pub(super) fn count_request(&self, result: UpstreamResult) {
        let metrics = &self.mirror.upstream_metrics;
        metrics.requested(result);
        let remaining = self.mirror.upstream.allowance();
        if let Some(pulls) = remaining {
            metrics.set_remaining(pulls);
        }
        let has_failed = !matches!(result, UpstreamResult::Ok | UpstreamResult::Missing);
        let now = self.mirror.shared.evictor.caches.now();
        self.change_traffic(|traffic| {
            traffic.upstream_errors += u64::from(has_failed);
            if traffic.pulls_remaining != remaining {
                traffic.pulls_remaining = remaining;
                traffic.pulls_remaining_at = now.0;
            }
        });
    }

    fn change_traffic(&self, change: impl FnOnce(&mut MirrorTraffic)) {
        if let Some(cache) = self.mirror.shared.evictor.caches.mirror(&self.name) {
            change(&mut cache.traffic.own());
        }
    }
}
