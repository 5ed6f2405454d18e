//! `roadstead_mirror_*`: requests to the registries that are mirrored, and the space of their images.

use std::sync::atomic::Ordering;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::labels::{
    Escaped, MirrorLabels, UnmanagedLabels, UpstreamLabels, UpstreamResult, UpstreamResultLabels,
};

#[derive(Debug, Default)]
pub(super) struct UpstreamFamilies {
    requests: Family<UpstreamResultLabels, Counter>,
    remaining: Family<UpstreamLabels, Gauge>,
    hits: Family<UpstreamLabels, Counter>,
    misses: Family<UpstreamLabels, Counter>,
    served_bytes: Family<UpstreamLabels, Counter>,
    fetched_bytes: Family<UpstreamLabels, Counter>,
    images: Family<MirrorLabels, Gauge>,
    bytes: Family<MirrorLabels, Gauge>,
    limit: Family<MirrorLabels, Gauge>,
    unmanaged: Family<UnmanagedLabels, Gauge>,
    evicted_images: Family<MirrorLabels, Counter>,
    evicted_bytes: Family<MirrorLabels, Counter>,
}

/// The space of a mirror.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MirrorSpace {
    pub images: u64,
    pub bytes: u64,
    /// `None`: no limit, and no metric.
    pub limit: Option<u64>,
    /// Evicted by this process since its start.
    pub evicted_images: u64,
    pub evicted_bytes: u64,
}

impl UpstreamFamilies {
    pub(super) fn new(registry: &mut Registry) -> Self {
        let families = Self::default();
        registry.register(
            "roadstead_mirror_requests",
            "Requests to a mirrored registry",
            families.requests.clone(),
        );
        registry.register(
            "roadstead_mirror_pulls_remaining",
            "Pulls that a mirrored registry still allows, by its last response",
            families.remaining.clone(),
        );
        registry.register(
            "roadstead_mirror_unmanaged_images",
            "Images below a mirror that no mirror is known to have fetched, and that are never evicted",
            families.unmanaged.clone(),
        );
        families.register_traffic(registry);
        families.register_space(registry);
        families
    }

    fn register_traffic(&self, registry: &mut Registry) {
        for (name, help, counter) in [
            (
                "roadstead_mirror_hits",
                "Manifests and blobs that clients got from the cache of a mirror",
                &self.hits,
            ),
            (
                "roadstead_mirror_misses",
                "Manifests and blobs that were not cached when a client pulled them",
                &self.misses,
            ),
            (
                "roadstead_mirror_served_bytes",
                "Bytes of the manifests and blobs that clients pulled from a mirror",
                &self.served_bytes,
            ),
            (
                "roadstead_mirror_fetched_bytes",
                "Bytes received from a mirrored registry",
                &self.fetched_bytes,
            ),
        ] {
            registry.register(name, help, counter.clone());
        }
    }

    fn register_space(&self, registry: &mut Registry) {
        for (name, help, gauge) in [
            (
                "roadstead_mirror_cached_images",
                "Images that a mirror keeps",
                &self.images,
            ),
            (
                "roadstead_mirror_cached_bytes",
                "Bytes of the images that a mirror keeps",
                &self.bytes,
            ),
            (
                "roadstead_mirror_limit_bytes",
                "Bytes that a mirror may keep",
                &self.limit,
            ),
        ] {
            registry.register(name, help, gauge.clone());
        }
        for (name, help, counter) in [
            (
                "roadstead_mirror_evicted_images",
                "Images that were evicted from a mirror",
                &self.evicted_images,
            ),
            (
                "roadstead_mirror_evicted_bytes",
                "Bytes that were evicted from a mirror",
                &self.evicted_bytes,
            ),
        ] {
            registry.register(name, help, counter.clone());
        }
    }

    pub(super) fn set_space(&self, mirror: &str, url: &str, space: MirrorSpace) {
        let labels = MirrorLabels {
            mirror: Escaped::new(mirror),
            registry: Escaped::new(url),
        };
        let set = |gauge: &Family<MirrorLabels, Gauge>, value: u64| {
            let value = i64::try_from(value).unwrap_or(i64::MAX);
            gauge.get_or_create(&labels).set(value);
        };
        set(&self.images, space.images);
        set(&self.bytes, space.bytes);
        if let Some(limit) = space.limit {
            set(&self.limit, limit);
        }
        for (counter, value) in [
            (&self.evicted_images, space.evicted_images),
            (&self.evicted_bytes, space.evicted_bytes),
        ] {
            let counter = counter.get_or_create(&labels);
            counter.inner().store(value, Ordering::Relaxed);
        }
    }

    pub(super) fn set_unmanaged(&self, repositories: &[(&str, u64)]) {
        self.unmanaged.clear();
        for (repository, images) in repositories {
            let repository = Escaped::new(repository);
            let gauge = self
                .unmanaged
                .get_or_create(&UnmanagedLabels { repository });
            gauge.set(i64::try_from(*images).unwrap_or(i64::MAX));
        }
    }

    pub(super) fn upstream(&self, url: &str) -> UpstreamMetrics {
        let labels = UpstreamLabels {
            registry: Escaped::new(url),
        };
        let metrics = UpstreamMetrics {
            hits: self.hits.get_or_create(&labels).clone(),
            misses: self.misses.get_or_create(&labels).clone(),
            served_bytes: self.served_bytes.get_or_create(&labels).clone(),
            fetched_bytes: self.fetched_bytes.get_or_create(&labels).clone(),
            requests: self.requests.clone(),
            remaining: self.remaining.clone(),
            registry: Escaped::new(url),
        };
        // From the start, so that a rate begins at zero.
        for result in UpstreamResult::ALL {
            drop(metrics.requests.get_or_create(&metrics.labels(result)));
        }
        metrics
    }
}

/// The metrics of one mirrored registry. Cheap to clone.
#[derive(Clone, Debug)]
pub struct UpstreamMetrics {
    hits: Counter,
    misses: Counter,
    served_bytes: Counter,
    fetched_bytes: Counter,
    requests: Family<UpstreamResultLabels, Counter>,
    remaining: Family<UpstreamLabels, Gauge>,
    registry: Escaped,
}

impl UpstreamMetrics {
    fn labels(&self, result: UpstreamResult) -> UpstreamResultLabels {
        UpstreamResultLabels {
            registry: self.registry.clone(),
            result,
        }
    }

    /// Counts a manifest or a blob that a client pulls.
    pub fn served(&self, bytes: u64, is_hit: bool) {
        let pulls = if is_hit { &self.hits } else { &self.misses };
        pulls.inc();
        self.served_bytes.inc_by(bytes);
    }

    /// Counts bytes from the registry.
    pub fn fetched(&self, bytes: u64) {
        self.fetched_bytes.inc_by(bytes);
    }

    /// Counts a request.
    pub fn requested(&self, result: UpstreamResult) {
        self.requests.get_or_create(&self.labels(result)).inc();
    }

    /// The pulls that the registry still allows.
    pub fn set_remaining(&self, pulls: u64) {
        let registry = self.registry.clone();
        let remaining = self.remaining.get_or_create(&UpstreamLabels { registry });
        remaining.set(i64::try_from(pulls).unwrap_or(i64::MAX));
    }
}
