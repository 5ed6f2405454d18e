//! `roadstead_gateway_*`: requests of a gateway, and the state of its nodes.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::admission::AdmissionMetrics;
use super::certificates::CertificateMetrics;
use super::exposition;
use super::http::durations;
use super::labels::{Labels, Method, MethodLabels, StatusOfMethodLabels, labels};
use super::process::{BufferCollector, process_registry};
use super::registration::{Histograms, Register as _, gauge_value};

/// The metrics of a gateway. A handle, cheap to clone.
#[derive(Clone, Debug)]
pub struct GatewayMetrics(Arc<GatewayFamilies>);

#[derive(Debug)]
struct GatewayFamilies {
    registry: Registry,
    admission: AdmissionMetrics,
    certificates: CertificateMetrics,
    requests: Family<StatusOfMethodLabels, Counter>,
    durations: Histograms<MethodLabels>,
    retries: Counter,
    shed: Counter,
    resumed: Counter,
    resumed_bytes: Counter,
    memory: Gauge,
    up: Family<Labels, Gauge>,
    ready: Family<Labels, Gauge>,
    degraded: Family<Labels, Gauge>,
    storage_failures: Family<Labels, Counter>,
    in_flight: Family<Labels, Gauge>,
}

impl GatewayMetrics {
    /// `started` is the start time of the process.
    pub fn new(version: &str, started: SystemTime) -> Self {
        let mut registry = process_registry(version, started, Arc::default());
        registry.register_collector(Box::new(BufferCollector));
        Self(Arc::new(GatewayFamilies {
            admission: AdmissionMetrics::new(&mut registry),
            certificates: CertificateMetrics::register(&mut registry),
            retries: registry.add("roadstead_gateway_retries", "Retries on another node"),
            shed: registry.add(
                "roadstead_gateway_shed",
                "Refused requests: too many, or no available node",
            ),
            resumed: registry.add(
                "roadstead_gateway_resumed",
                "Transfers that were resumed on another node",
            ),
            resumed_bytes: registry.add(
                "roadstead_gateway_resumed_bytes",
                "Bytes of resumed transfers",
            ),
            requests: registry.add(
                "roadstead_gateway_requests",
                "Requests by method and status; 499 if the client closed the connection",
            ),
            durations: registry.add_with(
                "roadstead_gateway_request_duration_seconds",
                "Seconds from a request's head to the last byte of its response",
                Histograms::new_with_constructor(durations),
            ),
            memory: registry.add(
                "roadstead_gateway_held_bytes",
                "Buffered bytes of uploads that no node has acknowledged",
            ),
            up: registry.add("roadstead_gateway_node_up", "1 for a healthy node"),
            ready: registry.add(
                "roadstead_gateway_node_ready",
                "1 for a healthy node that is ready and not avoided after a failure",
            ),
            degraded: registry.add(
                "roadstead_gateway_node_degraded",
                "1 for a healthy node that serves what it last knew, because its storage fails",
            ),
            storage_failures: registry.add(
                "roadstead_gateway_node_storage_failures",
                "Requests that a node answered with 503 because its storage failed",
            ),
            in_flight: registry.add(
                "roadstead_gateway_node_in_flight_requests",
                "Requests in flight to a node",
            ),
            registry,
        }))
    }

    /// The metrics of overload and of the limits for clients.
    pub fn admission(&self) -> AdmissionMetrics {
        self.0.admission.clone()
    }

    /// Records a completed or aborted request.
    pub fn finished(&self, method: &str, status: u16, took: Duration, resumed: u64) {
        let method = Method::of(method);
        let labels = StatusOfMethodLabels {
            code: status,
            method,
        };
        self.0.requests.get_or_create(&labels).inc();
        let labels = MethodLabels { method };
        let durations = self.0.durations.get_or_create(&labels);
        durations.observe(took.as_secs_f64());
        if resumed > 0 {
            self.0.resumed.inc();
            self.0.resumed_bytes.inc_by(resumed);
        }
    }

    /// Counts a retry on another node.
    pub fn retried(&self) {
        self.0.retries.inc();
    }

    /// Counts a refused request: too many requests, or no available node.
    pub fn shed(&self) {
        self.0.shed.inc();
    }

    /// Whether a node is healthy.
    pub fn node_up(&self, node: &str, up: bool) {
        self.0.up.get_or_create(&of_node(node)).set(up.into());
    }

    /// Whether a node is among those that get requests first.
    pub fn node_ready(&self, node: &str, ready: bool) {
        self.0.ready.get_or_create(&of_node(node)).set(ready.into());
    }

    /// Whether a node reports that its storage fails.
    pub fn node_degraded(&self, node: &str, is_degraded: bool) {
        let degraded = self.0.degraded.get_or_create(&of_node(node));
        degraded.set(is_degraded.into());
    }

    /// Counts a request that a node's storage failed.
    pub fn storage_failed(&self, node: &str) {
        self.0.storage_failures.get_or_create(&of_node(node)).inc();
    }

    /// The number of requests in flight to a node.
    pub fn set_in_flight(&self, node: &str, requests: usize) {
        let in_flight = self.0.in_flight.get_or_create(&of_node(node));
        in_flight.set(gauge_value(requests));
    }

    /// Removes the metrics of a former node.
    pub fn forget_node(&self, node: &str) {
        self.0.up.remove(&of_node(node));
        self.0.ready.remove(&of_node(node));
        self.0.degraded.remove(&of_node(node));
        self.0.storage_failures.remove(&of_node(node));
        self.0.in_flight.remove(&of_node(node));
    }

    /// Bytes of uploads that are buffered.
    pub fn memory(&self, bytes: usize) {
        self.0.memory.set(gauge_value(bytes));
    }

    pub fn certificates(&self) -> CertificateMetrics {
        self.0.certificates.clone()
    }

    /// All metrics in the format of [`CONTENT_TYPE`](super::CONTENT_TYPE).
    pub fn render(&self) -> String {
        exposition::render(&self.0.registry)
    }
}

fn of_node(node: &str) -> Labels {
    labels(&[("node", node)])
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
