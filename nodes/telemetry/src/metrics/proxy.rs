//! `registry_proxy_*`: content that a mirror serves.

use super::Metrics;
use super::labels::{FixedLabels, ProxiedContent};
use super::registration::{Counters, Registry, metric_group};

metric_group! {
    #[derive(Debug)]
    pub(crate) struct ProxyMetrics {
        requests: Counters<FixedLabels<1>> = "registry_proxy_requests",
            "The number of total incoming proxy request received";
        hits: Counters<FixedLabels<1>> = "registry_proxy_hits",
            "The number of total proxy request hits";
        misses: Counters<FixedLabels<1>> = "registry_proxy_misses",
            "The number of total proxy request misses";
        pulled: Counters<FixedLabels<1>> = "registry_proxy_pulled_bytes",
            "The size of total bytes pulled from the upstream";
        pushed: Counters<FixedLabels<1>> = "registry_proxy_pushed_bytes",
            "The size of total bytes pushed to the client";
    }
}

impl ProxiedContent {
    fn labels(self) -> FixedLabels<1> {
        match self {
            Self::Blob => [("type", "blob")],
            Self::Manifest => [("type", "manifest")],
        }
    }
}

impl ProxyMetrics {
    pub(crate) fn new(registry: &mut Registry) -> Self {
        let it = Self::register(registry);
        // Created at the start, as in the CNCF registry, so that a rate begins at zero.
        for family in [&it.requests, &it.hits, &it.misses, &it.pulled, &it.pushed] {
            for what in [ProxiedContent::Blob, ProxiedContent::Manifest] {
                drop(family.get_or_create(&what.labels()));
            }
        }
        it
    }
}

impl Metrics {
    /// The mirror fetched content from upstream.
    pub fn proxy_pulled(&self, what: ProxiedContent, bytes: u64) {
        let (proxy, labels) = (&self.0.proxy, what.labels());
        proxy.misses.get_or_create(&labels).inc();
        proxy.pulled.get_or_create(&labels).inc_by(bytes);
    }

    /// The mirror sent content to a client, from its store (`hit`) or from upstream.
    pub fn proxy_pushed(&self, what: ProxiedContent, bytes: u64, hit: bool) {
        let (proxy, labels) = (&self.0.proxy, what.labels());
        proxy.requests.get_or_create(&labels).inc();
        proxy.pushed.get_or_create(&labels).inc_by(bytes);
        if hit {
            proxy.hits.get_or_create(&labels).inc();
        }
    }
}
