//! `roadstead_mirror_*`: requests to the registries that are mirrored, and the space of their images.

use super::Metrics;
use super::labels::{UpstreamResult, labels};
use super::registration::{Counter, Counters, Gauges, add, metric_group, raise, set};

metric_group! {
    #[derive(Debug)]
    pub(super) struct UpstreamFamilies {
        requests: Counters = "roadstead_mirror_requests",
            "Requests to a mirrored registry";
        remaining: Gauges = "roadstead_mirror_pulls_remaining",
            "Pulls that a mirrored registry still allows, by its last response";
        unmanaged: Gauges = "roadstead_mirror_unmanaged_images",
            "Images below a mirror that no mirror is known to have fetched, and that are never evicted";
        hits: Counters = "roadstead_mirror_hits",
            "Manifests and blobs that clients got from the cache of a mirror";
        misses: Counters = "roadstead_mirror_misses",
            "Manifests and blobs that were not cached when a client pulled them";
        served_bytes: Counters = "roadstead_mirror_served_bytes",
            "Bytes of the manifests and blobs that clients pulled from a mirror";
        fetched_bytes: Counters = "roadstead_mirror_fetched_bytes",
            "Bytes received from a mirrored registry";
        images: Gauges = "roadstead_mirror_cached_images",
            "Images that a mirror keeps";
        bytes: Gauges = "roadstead_mirror_cached_bytes",
            "Bytes of the images that a mirror keeps";
        limit: Gauges = "roadstead_mirror_limit_bytes",
            "Bytes that a mirror may keep";
        evicted_images: Counters = "roadstead_mirror_evicted_images",
            "Images that were evicted from a mirror";
        evicted_bytes: Counters = "roadstead_mirror_evicted_bytes",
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
    requests: Counters,
    remaining: Gauges,
    url: String,
}

impl UpstreamMetrics {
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
        self.add_requests(result, 1);
    }

    fn add_requests(&self, result: UpstreamResult, count: u64) {
        let result = result.to_string();
        let labels = [("registry", self.url.as_str()), ("result", result.as_str())];
        add(&self.requests, &labels, count);
    }

    /// The pulls that the registry still allows.
    pub fn set_remaining(&self, pulls: u64) {
        set(&self.remaining, &[("registry", &self.url)], pulls);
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
            metrics.add_requests(result, 0);
        }
        metrics
    }

    /// The space of a mirror, by the path of its repositories and the URL of the mirrored registry.
    pub fn set_mirror_space(&self, mirror: &str, url: &str, space: MirrorSpace) {
        let all = &self.0.upstreams;
        // The path is empty for `proxy`.
        let mirror = &[("mirror", mirror), ("registry", url)];
        set(&all.images, mirror, space.images);
        set(&all.bytes, mirror, space.bytes);
        if let Some(limit) = space.limit {
            set(&all.limit, mirror, limit);
        }
        raise(&all.evicted_images, mirror, space.evicted_images);
        raise(&all.evicted_bytes, mirror, space.evicted_bytes);
    }

    /// All repositories below mirrors that have content which no mirror fetched, with the number of such images.
    pub fn set_unmanaged_images(&self, repositories: &[(&str, u64)]) {
        let unmanaged = &self.0.upstreams.unmanaged;
        unmanaged.clear();
        for (repository, images) in repositories {
            set(unmanaged, &[("repository", repository)], *images);
        }
    }
}
