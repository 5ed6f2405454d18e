//! `registry_http_*`: requests by handler, method and status.

use std::time::Duration;

use prometheus_client::metrics::histogram::exponential_buckets;

use super::Metrics;
use super::labels::{DurationLabels, Handler, HandlerLabels, RequestLabels, method_label};
use super::process::number;
use super::registration::{Counters, Gauge, Gauges, Histogram, Histograms, Registry, metric_group};

/// Seconds, as in the CNCF registry.
const DURATIONS: [f64; 13] = [
    0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 25.0, 60.0,
];

/// Bytes from 1 KiB to 2 GiB, as in the CNCF registry.
fn sizes() -> Histogram {
    Histogram::new(exponential_buckets(1024.0, 2.0, 22))
}

pub(super) fn durations() -> Histogram {
    Histogram::new(DURATIONS)
}

/// A completed request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompletedRequest {
    /// The status.
    pub status: u16,
    /// From the request's head to the last byte of the response.
    pub took: Duration,
    /// Bytes of the request body.
    pub received: u64,
    /// Bytes of the response body.
    pub sent: u64,
}

/// Increments a gauge until it is dropped.
#[derive(Debug)]
pub struct GaugeGuard(Gauge);

impl GaugeGuard {
    pub(crate) fn new(gauge: Gauge) -> Self {
        gauge.inc();
        Self(gauge)
    }
}

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        self.0.dec();
    }
}

metric_group! {
    #[derive(Debug)]
    pub(crate) struct HttpMetrics {
        in_flight: Gauges<HandlerLabels> = "registry_http_in_flight_requests",
            "The in-flight HTTP requests";
        durations: Histograms<DurationLabels> = "registry_http_request_duration_seconds",
            "The HTTP request latencies in seconds.",
            Histograms::new_with_constructor(durations);
        received: Histograms<HandlerLabels> = "registry_http_request_size_bytes",
            "The HTTP request sizes in bytes.",
            Histograms::new_with_constructor(sizes);
        requests: Counters<RequestLabels> = "registry_http_requests",
            "Total number of HTTP requests made.";
        sent: Histograms<HandlerLabels> = "registry_http_response_size_bytes",
            "The HTTP response sizes in bytes.",
            Histograms::new_with_constructor(sizes);
    }
}

impl HttpMetrics {
    pub(crate) fn new(registry: &mut Registry) -> Self {
        let http = Self::register(registry);
        // Created at the start, as in the CNCF registry, so that a rate begins at zero.
        for handler in Handler::ALL {
            drop(http.in_flight.get_or_create(&HandlerLabels { handler }));
        }
        http
    }
}

impl Metrics {
    /// Counts a request in flight until the guard is dropped.
    pub fn http_started(&self, handler: Handler) -> GaugeGuard {
        let in_flight = &self.0.http.in_flight;
        GaugeGuard::new(in_flight.get_or_create_owned(&HandlerLabels { handler }))
    }

    /// Records a completed request. Methods outside the known set count as `unknown`.
    pub fn http_finished(&self, handler: Handler, method: &str, finished: &CompletedRequest) {
        let (http, method) = (&self.0.http, method_label(method));
        let labels = RequestLabels {
            code: finished.status,
            handler,
            method,
        };
        http.requests.get_or_create(&labels).inc();
        http.durations
            .get_or_create(&DurationLabels { handler, method })
            .observe(finished.took.as_secs_f64());
        let labels = HandlerLabels { handler };
        let received = http.received.get_or_create(&labels);
        received.observe(number(finished.received));
        let sent = http.sent.get_or_create(&labels);
        sent.observe(number(finished.sent));
    }
}
