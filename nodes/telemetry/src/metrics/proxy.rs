//! `registry_proxy_*`: content that a mirror serves.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use super::Metrics;
use super::labels::{ProxiedContent, ProxiedLabels};
use super::registration::metric_group;

metric_group! {
    #[derive(Debug)]
    pub(crate) struct ProxyMetrics {
        requests: Family<ProxiedLabels, Counter> = "registry_proxy_requests",
            "The number of total incoming proxy request received";
        hits: Family<ProxiedLabels, Counter> = "registry_proxy_hits",
            "The number of total proxy request hits";
        misses: Family<ProxiedLabels, Counter> = "registry_proxy_misses",
            "The number of total proxy request misses";
        pulled: Family<ProxiedLabels, Counter> = "registry_proxy_pulled_bytes",
            "The size of total bytes pulled from the upstream";
        pushed: Family<ProxiedLabels, Counter> = "registry_proxy_pushed_bytes",
            "The size of total bytes pushed to the client";
    }
}

impl ProxyMetrics {
    pub(crate) fn new(registry: &mut Registry) -> Self {
        let it = Self::register(registry);
        // Created at the start, as in the CNCF registry, so that a rate begins at zero.
        for family in [&it.requests, &it.hits, &it.misses, &it.pulled, &it.pushed] {
            for what in [ProxiedContent::Blob, ProxiedContent::Manifest] {
                drop(family.get_or_create(&ProxiedLabels { r#type: what }));
            }
        }
        it
    }
}

impl Metrics {
    /// The mirror fetched content from upstream.
    pub fn proxy_pulled(&self, what: ProxiedContent, bytes: u64) {
        let (proxy, labels) = (&self.0.proxy, ProxiedLabels { r#type: what });
        proxy.misses.get_or_create(&labels).inc();
        proxy.pulled.get_or_create(&labels).inc_by(bytes);
    }

    /// The mirror sent content to a client, from its store (`hit`) or from upstream.
    pub fn proxy_pushed(&self, what: ProxiedContent, bytes: u64, hit: bool) {
        let (proxy, labels) = (&self.0.proxy, ProxiedLabels { r#type: what });
        proxy.requests.get_or_create(&labels).inc();
        proxy.pushed.get_or_create(&labels).inc_by(bytes);
        if hit {
            proxy.hits.get_or_create(&labels).inc();
        }
    }
}
