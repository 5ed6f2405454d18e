//! `roadstead_gateway_*`: requests of a gateway, and the state of its nodes.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use super::admission::AdmissionMetrics;
use super::certificates::CertificateMetrics;
use super::exposition;
use super::http::durations;
use super::labels::{FixedLabels, StatusOfMethodLabels, labels, method_label};
use super::process::{BufferCollector, process_registry};
use super::registration::{
    Counter, Counters, Gauge, Gauges, Histograms, Registry, add, gauge_value, metric_group, set,
};

/// The metrics of a gateway. A handle, cheap to clone.
#[derive(Clone, Debug)]
pub struct GatewayMetrics {
    registry: Arc<Registry>,
    pub admission: AdmissionMetrics,
    pub certificates: CertificateMetrics,
    all: Arc<GatewayFamilies>,
}

metric_group! {
    #[derive(Debug)]
    struct GatewayFamilies {
        retries: Counter = "roadstead_gateway_retries",
            "Retries on another node";
        shed: Counter = "roadstead_gateway_shed",
            "Refused requests: too many, or no available node";
        resumed: Counter = "roadstead_gateway_resumed",
            "Transfers that were resumed on another node";
        resumed_bytes: Counter = "roadstead_gateway_resumed_bytes",
            "Bytes of resumed transfers";
        requests: Counters<StatusOfMethodLabels> = "roadstead_gateway_requests",
            "Requests by method and status; 499 if the client closed the connection";
        durations: Histograms<FixedLabels<1>> = "roadstead_gateway_request_duration_seconds",
            "Seconds from a request's head to the last byte of its response",
            Histograms::new_with_constructor(durations);
        memory: Gauge = "roadstead_gateway_held_bytes",
            "Buffered bytes of uploads that no node has acknowledged";
        up: Gauges = "roadstead_gateway_node_up",
            "1 for a healthy node";
        ready: Gauges = "roadstead_gateway_node_ready",
            "1 for a healthy node that is ready and not avoided after a failure";
        degraded: Gauges = "roadstead_gateway_node_degraded",
            "1 for a healthy node that serves what it last knew, because its storage fails";
        storage_failures: Counters = "roadstead_gateway_node_storage_failures",
            "Requests that a node answered with 503 because its storage failed";
        in_flight: Gauges = "roadstead_gateway_node_in_flight_requests",
            "Requests in flight to a node";
    }
}

impl GatewayMetrics {
    /// `started` is the start time of the process.
    pub fn new(version: &str, started: SystemTime) -> Self {
        let mut registry = process_registry(version, started, Arc::default());
        registry.register_collector(Box::new(BufferCollector));
        Self {
            admission: AdmissionMetrics::new(&mut registry),
            certificates: CertificateMetrics::register(&mut registry),
            all: Arc::new(GatewayFamilies::register(&mut registry)),
            registry: Arc::new(registry),
        }
    }

    /// Records a completed or aborted request.
    pub fn finished(&self, method: &str, status: u16, took: Duration, resumed: u64) {
        let method = method_label(method);
        let labels = StatusOfMethodLabels {
            code: status,
            method,
        };
        self.all.requests.get_or_create(&labels).inc();
        let durations = self.all.durations.get_or_create(&[("method", method)]);
        durations.observe(took.as_secs_f64());
        if resumed > 0 {
            self.all.resumed.inc();
            self.all.resumed_bytes.inc_by(resumed);
        }
    }

    /// Counts a retry on another node.
    pub fn retried(&self) {
        self.all.retries.inc();
    }

    /// Counts a refused request: too many requests, or no available node.
    pub fn shed(&self) {
        self.all.shed.inc();
    }

    /// Whether a node is healthy.
    pub fn node_up(&self, node: &str, up: bool) {
        set(&self.all.up, &[("node", node)], up);
    }

    /// Whether a node is among those that get requests first.
    pub fn node_ready(&self, node: &str, ready: bool) {
        set(&self.all.ready, &[("node", node)], ready);
    }

    /// Whether a node reports that its storage fails.
    pub fn node_degraded(&self, node: &str, is_degraded: bool) {
        set(&self.all.degraded, &[("node", node)], is_degraded);
    }

    /// Counts a request that a node's storage failed.
    pub fn storage_failed(&self, node: &str) {
        add(&self.all.storage_failures, &[("node", node)], 1);
    }

    /// The number of requests in flight to a node.
    pub fn set_in_flight(&self, node: &str, requests: usize) {
        set(&self.all.in_flight, &[("node", node)], requests);
    }

    /// Removes the metrics of a former node.
    pub fn forget_node(&self, node: &str) {
        let (all, node) = (&self.all, labels(&[("node", node)]));
        for gauges in [&all.up, &all.ready, &all.degraded, &all.in_flight] {
            gauges.remove(&node);
        }
        all.storage_failures.remove(&node);
    }

    /// Bytes of uploads that are buffered.
    pub fn memory(&self, bytes: usize) {
        self.all.memory.set(gauge_value(bytes));
    }

    /// All metrics in the format of [`CONTENT_TYPE`](super::CONTENT_TYPE).
    pub fn render(&self) -> String {
        exposition::render(&self.registry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_metrics_are_exported() {
        let metrics = GatewayMetrics::new("1.2.3", std::time::UNIX_EPOCH);
        metrics.finished("GET", 206, Duration::from_millis(3), 7);
        metrics.finished("BREW", 499, Duration::from_secs(3), 0);
        metrics.retried();
        metrics.shed();
        metrics.memory(9);
        metrics.node_up("a:1", true);
        metrics.set_in_flight("a:1", 2);
        metrics.node_up("b:1", false);
        for node in ["a:1", "b:1"] {
            metrics.node_ready(node, false);
            metrics.node_degraded(node, true);
            metrics.storage_failed(node);
        }
        metrics.forget_node("b:1");
        let text = metrics.render();
        for line in [
            "roadstead_gateway_requests_total{code=\"206\",method=\"get\"} 1",
            "roadstead_gateway_requests_total{code=\"499\",method=\"unknown\"} 1",
            "roadstead_gateway_request_duration_seconds_count{method=\"get\"} 1",
            "roadstead_gateway_retries_total 1",
            "roadstead_gateway_shed_total 1",
            "roadstead_gateway_resumed_total 1",
            "roadstead_gateway_resumed_bytes_total 7",
            "roadstead_gateway_held_bytes 9",
            "roadstead_gateway_node_up{node=\"a:1\"} 1",
            "roadstead_gateway_node_ready{node=\"a:1\"} 0",
            "roadstead_gateway_node_storage_failures_total{node=\"a:1\"} 1",
            "roadstead_gateway_node_in_flight_requests{node=\"a:1\"} 2",
            "roadstead_build_info{version=\"1.2.3\"} 1",
        ] {
            assert!(
                text.lines().any(|exported| exported == line),
                "{line}\n{text}"
            );
        }
        assert!(!text.contains("b:1"), "{text}");
    }
}
