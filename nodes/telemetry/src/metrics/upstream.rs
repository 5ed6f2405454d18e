//! `roadstead_mirror_*`: requests to the registries that are mirrored, and the space of their images.

use std::sync::atomic::Ordering;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

use super::Metrics;
use super::labels::{Labels, UpstreamResult, labels};
use super::registration::{gauge_value, metric_group};

metric_group! {
    #[derive(Debug)]
    pub(super) struct UpstreamFamilies {
        requests: Family<Labels, Counter> = "roadstead_mirror_requests",
            "Requests to a mirrored registry";
        remaining: Family<Labels, Gauge> = "roadstead_mirror_pulls_remaining",
            "Pulls that a mirrored registry still allows, by its last response";
        unmanaged: Family<Labels, Gauge> = "roadstead_mirror_unmanaged_images",
            "Images below a mirror that no mirror is known to have fetched, and that are never evicted";
        hits: Family<Labels, Counter> = "roadstead_mirror_hits",
            "Manifests and blobs that clients got from the cache of a mirror";
        misses: Family<Labels, Counter> = "roadstead_mirror_misses",
            "Manifests and blobs that were not cached when a client pulled them";
        served_bytes: Family<Labels, Counter> = "roadstead_mirror_served_bytes",
            "Bytes of the manifests and blobs that clients pulled from a mirror";
        fetched_bytes: Family<Labels, Counter> = "roadstead_mirror_fetched_bytes",
            "Bytes received from a mirrored registry";
        images: Family<Labels, Gauge> = "roadstead_mirror_cached_images",
            "Images that a mirror keeps";
        bytes: Family<Labels, Gauge> = "roadstead_mirror_cached_bytes",
            "Bytes of the images that a mirror keeps";
        limit: Family<Labels, Gauge> = "roadstead_mirror_limit_bytes",
            "Bytes that a mirror may keep";
        evicted_images: Family<Labels, Counter> = "roadstead_mirror_evicted_images",
            "Images that were evicted from a mirror";
        evicted_bytes: Family<Labels, Counter> = "roadstead_mirror_evicted_bytes",
            "Bytes that were evicted from a mirror";
    }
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

/// The metrics of one mirrored registry. Cheap to clone.
#[derive(Clone, Debug)]
pub struct UpstreamMetrics {
    hits: Counter,
    misses: Counter,
    served_bytes: Counter,
    fetched_bytes: Counter,
    requests: Family<Labels, Counter>,
    remaining: Family<Labels, Gauge>,
    url: String,
}

impl UpstreamMetrics {
    fn labels(&self, result: UpstreamResult) -> Labels {
        labels(&[("registry", &self.url), ("result", result.name())])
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
        let labels = labels(&[("registry", &self.url)]);
        let remaining = self.remaining.get_or_create(&labels);
        remaining.set(gauge_value(pulls));
    }
}

impl Metrics {
    /// The metrics of a mirrored registry, by its URL without a password.
    pub fn upstream(&self, url: &str) -> UpstreamMetrics {
        let (all, registry) = (&self.0.upstreams, labels(&[("registry", url)]));
        let metrics = UpstreamMetrics {
            hits: all.hits.get_or_create_owned(&registry),
            misses: all.misses.get_or_create_owned(&registry),
            served_bytes: all.served_bytes.get_or_create_owned(&registry),
            fetched_bytes: all.fetched_bytes.get_or_create_owned(&registry),
            requests: all.requests.clone(),
            remaining: all.remaining.clone(),
            url: url.to_owned(),
        };
        // From the start, so that a rate begins at zero.
        for result in UpstreamResult::ALL {
            drop(metrics.requests.get_or_create(&metrics.labels(result)));
        }
        metrics
    }

    /// The space of a mirror, by the path of its repositories and the URL of the mirrored registry.
    pub fn set_mirror_space(&self, mirror: &str, url: &str, space: MirrorSpace) {
        let all = &self.0.upstreams;
        // The path is empty for `proxy`.
        let labels = labels(&[("mirror", mirror), ("registry", url)]);
        let set = |gauge: &Family<Labels, Gauge>, value: u64| {
            gauge.get_or_create(&labels).set(gauge_value(value));
        };
        set(&all.images, space.images);
        set(&all.bytes, space.bytes);
        if let Some(limit) = space.limit {
            set(&all.limit, limit);
        }
        for (counter, value) in [
            (&all.evicted_images, space.evicted_images),
            (&all.evicted_bytes, space.evicted_bytes),
        ] {
            let counter = counter.get_or_create(&labels);
            counter.inner().store(value, Ordering::Relaxed);
        }
    }

    /// All repositories below mirrors that have content which no mirror fetched, with the number of such images.
    pub fn set_unmanaged_images(&self, repositories: &[(&str, u64)]) {
        let unmanaged = &self.0.upstreams.unmanaged;
        unmanaged.clear();
        for (repository, images) in repositories {
            let labels = labels(&[("repository", repository)]);
            unmanaged.get_or_create(&labels).set(gauge_value(*images));
        }
    }
}
