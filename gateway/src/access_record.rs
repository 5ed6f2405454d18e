//! The record of a request: a line in the access log, and metrics.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::body::Body;
use http::{HeaderName, HeaderValue, Response, header};
use http_body::Body as _;
use roadstead_admission::Ticket;
use roadstead_http_server::body::count_bytes;
use roadstead_telemetry::access::{AccessEntry, AccessLog};
use roadstead_telemetry::metrics::GatewayMetrics;
use tokio::time::Instant;

use crate::admission::is_probe;
use crate::call::GatewayCall;

/// nginx's status for a client that closed the connection.
const CLIENT_CLOSED: u16 = 499;

/// The metrics and the access log of a gateway.
#[derive(Debug, Clone)]
pub struct GatewayTelemetry {
    pub metrics: GatewayMetrics,
    pub access_log: Option<AccessLog>,
}

/// Records a request, from its head to the last byte of the response. Written on drop.
#[derive(Debug)]
pub(crate) struct AccessRecord {
    telemetry: GatewayTelemetry,
    call: Arc<GatewayCall>,
    started_at: Instant,
    status: Option<u16>,
    written: u64,
    ticket: Option<Ticket>,
}

impl AccessRecord {
    pub(crate) fn open(telemetry: &GatewayTelemetry, call: &Arc<GatewayCall>) -> Self {
        Self {
            telemetry: telemetry.clone(),
            call: Arc::clone(call),
            started_at: Instant::now(),
            status: None,
            written: 0,
            ticket: None,
        }
    }

    /// Holds the place until the request ends.
    pub(crate) fn hold(&mut self, ticket: Ticket) {
        self.ticket = Some(ticket);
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

    fn log(&self, status: u16) {
        let Some(log) = &self.telemetry.access_log else {
            return;
        };
        let stats = &self.call.stats;
        let header = |name: HeaderName| {
            let value = self.call.headers.get(name);
            value.map_or(&[][..], HeaderValue::as_bytes)
        };
        let more = format!(
            "id={} upstream={} tries={} resumed={} received={} took={:.3}",
            self.call.id(),
            stats.upstream(),
            stats.tries.load(Ordering::Relaxed),
            stats.resumed.load(Ordering::Relaxed),
            stats.received.load(Ordering::Relaxed),
            self.started_at.elapsed().as_secs_f64(),
        );
        log.log(&AccessEntry {
            remote: &self.call.remote(),
            user: None,
            time: self.call.received_at,
            method: self.call.method.as_str(),
            uri: &self.call.target,
            version: self.call.version,
            status,
            written: self.written,
            referer: header(header::REFERER),
            user_agent: header(header::USER_AGENT),
            more: &more,
        });
    }
}

impl Drop for AccessRecord {
    fn drop(&mut self) {
        // Without a response, the client closed the connection early.
        let status = self.status.unwrap_or(CLIENT_CLOSED);
        self.log(status);
        if !is_probe(&self.call) {
            let resumed = self.call.stats.resumed.load(Ordering::Relaxed);
            self.telemetry.metrics.finished(
                self.call.method.as_str(),
                status,
                self.started_at.elapsed(),
                resumed,
            );
        }
    }
}
