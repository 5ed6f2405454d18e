//! The record of a request: a line in the access log, and metrics.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::body::Body;
use http::{HeaderName, HeaderValue, Response, header};
use http_body::Body as _;
use roadstead_admission::Permit;
use roadstead_http_server::body::count_bytes;
use roadstead_http_server::responses::CLIENT_CLOSED;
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

/// Records a request, from its head to the last byte of the response. Written on drop.
#[derive(Debug)]
pub(crate) struct AccessRecord {
    telemetry: Arc<GatewayTelemetry>,
    call: Arc<GatewayCall>,
    status: Option<u16>,
    written: u64,
    permit: Option<Permit>,
}

impl AccessRecord {
    pub(crate) fn open(telemetry: &Arc<GatewayTelemetry>, call: &Arc<GatewayCall>) -> Self {
        Self {
            telemetry: Arc::clone(telemetry),
            call: Arc::clone(call),
            status: None,
            written: 0,
            permit: None,
        }
    }

    /// Holds the slot until the request ends.
    pub(crate) fn hold(&mut self, permit: Permit) {
        self.permit = Some(permit);
    }

    /// Tracks the response to its end.
    pub(crate) fn follow(mut self, response: Response<Body>) -> Response<Body> {
        self.status = Some(response.status().as_u16());
        if response.body().is_end_stream() {
            return response;
        }
        response.map(|body| {
            count_bytes(body, self, |access_record, bytes| {
                access_record.written += bytes;
            })
        })
    }

    fn log(&self, status: u16, took: Duration) {
        let Some(log) = &self.telemetry.access_log else {
            return;
        };
        let stats = &self.call.stats;
        let header = |name: HeaderName| {
            let value = self.call.headers.get(name);
            value.map_or(&[][..], HeaderValue::as_bytes)
        };
        // The machinery of `format!` would cost more than the rest of the line.
        let mut text = String::with_capacity(192);
        self.call.write_remote(&mut text);
        let remote = text.len();
        text.extend(["id=", self.call.id(), " upstream="]);
        text.extend(stats.upstream.lock().as_ref().map(|node| node.name()));
        let millis = roadstead_util::millis(took + Duration::from_micros(500));
        for (before, number) in [
            (" tries=", stats.tries.load(Ordering::Relaxed).into()),
            (" resumed=", stats.resumed.load(Ordering::Relaxed)),
            (" received=", stats.received.load(Ordering::Relaxed)),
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
            time: self.call.received_at,
            method: self.call.method.as_str(),
            uri: self.call.target.as_str(),
            version: self.call.version,
            status,
            written: self.written,
            referer: header(header::REFERER),
            user_agent: header(header::USER_AGENT),
            more,
        });
    }
}

impl Drop for AccessRecord {
    fn drop(&mut self) {
        // Without a response, the client closed the connection early.
        let status = self.status.unwrap_or(CLIENT_CLOSED);
        let took = self.call.started_at.elapsed();
        self.log(status, took);
        if !is_probe(&self.call) {
            let resumed = self.call.stats.resumed.load(Ordering::Relaxed);
            self.telemetry
                .metrics
                .finished(self.call.method.as_str(), status, took, resumed);
        }
    }
}
