//! The record of a request: a line in the access log, and metrics.

use std::sync::atomic::Ordering;
use std::time::Duration;

use http::{HeaderName, HeaderValue, header};
use roadstead_telemetry::access::{AccessEntry, AccessLog};
use roadstead_telemetry::metrics::GatewayMetrics;

use crate::admission::is_probe;
use crate::call::GatewayCall;

/// The metrics and the access log of a gateway.
#[derive(Debug, Clone)]
pub struct GatewayTelemetry {
    pub metrics: GatewayMetrics,
    pub access_log: Option<AccessLog>,
}

impl GatewayCall {
    fn log(&self, status: u16, took: Duration) {
        let Some(log) = &self.gateway.telemetry.access_log else {
            return;
        };
        let stats = &self.stats;
        let header = |name: HeaderName| {
            let value = self.headers.get(name);
            value.map_or(&[][..], HeaderValue::as_bytes)
        };
        // The machinery of `format!` would cost more than the rest of the line.
        let mut text = String::with_capacity(192);
        self.write_remote(&mut text);
        let remote = text.len();
        text.extend(["id=", self.id(), " upstream="]);
        text.extend(stats.upstream.lock().as_ref().map(|node| node.name()));
        let millis = roadstead_util::millis(took + Duration::from_micros(500));
        let received = self.body.as_ref().map(|body| &body.received);
        for (before, number) in [
            (" tries=", stats.tries.load(Ordering::Relaxed).into()),
            (" resumed=", stats.resumed.load(Ordering::Relaxed)),
            (
                " received=",
                received.map_or(0, |it| it.load(Ordering::Relaxed)),
            ),
            (" took=", millis / 1000),
            (".", millis / 100 % 10),
            ("", millis / 10 % 10),
            ("", millis % 10),
        ] {
            text.extend([before, itoa::Buffer::new().format::<u64>(number)]);
        }
        let (remote, more) = text.split_at(remote);
        log.log(&AccessEntry {
            remote,
            user: None,
            time: self.received_at,
            method: self.method.as_str(),
            uri: self.target.as_str(),
            version: self.version,
            status,
            written: stats.written.load(Ordering::Relaxed),
            referer: header(header::REFERER),
            user_agent: header(header::USER_AGENT),
            more,
        });
    }
}

impl Drop for GatewayCall {
    fn drop(&mut self) {
        let status = *self.stats.status.get_mut();
        if status == 0 {
            return;
        }
        let took = self.started_at.elapsed();
        self.log(status, took);
        if !is_probe(self) {
            let resumed = self.stats.resumed.load(Ordering::Relaxed);
            let metrics = &self.gateway.telemetry.metrics;
            metrics.finished(self.method.as_str(), status, took, resumed);
        }
    }
}
