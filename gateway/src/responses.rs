//! Responses that the gateway creates itself.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::body::Body;
use http::{HeaderMap, Response, StatusCode, Uri, header};
use http_body::Body as _;
use roadstead_admission::{REFUSED, Refusal};
pub(crate) use roadstead_http_server::responses::{
    API_VERSION, client_closed, degraded, document, empty, exposition, is_browser, live, no_host,
    page_not_found, plain, set, to_web_ui, uncached,
};
use roadstead_oci::{ErrorCode, ErrorDocument, ErrorEntry};
use roadstead_util::BUFFERS;
use serde_json::json;

use crate::Gateway;
use crate::headers::DEGRADED;
use crate::pool::NoNodeReason;
use crate::upstream_node::{NodeState, UpstreamNode};

/// Seconds until a client may retry.
const RETRY_AFTER: &str = "5";
/// The same while the gateway or its nodes are merely busy.
const RETRY_SOON: &str = "1";

/// The response to a `HEAD`. Sets the length of the omitted body, if it is missing.
pub(crate) fn without_body(mut response: Response<Body>) -> Response<Body> {
    let length = response.body().size_hint().exact();
    let length = length.filter(|length| *length > 0);
    if let Some(length) = length {
        let headers = response.headers_mut().entry(header::CONTENT_LENGTH);
        headers.or_insert(length.into());
    }
    response.map(|_unsent| Body::empty())
}

fn error(status: StatusCode, entry: ErrorEntry) -> Response<Body> {
    let errors = vec![entry];
    document(status, json!(ErrorDocument { errors }))
}

fn unavailable(detail: &str, retry_after: &str) -> Response<Body> {
    let entry = ErrorEntry::new(ErrorCode::Unavailable, detail);
    let mut response = error(StatusCode::SERVICE_UNAVAILABLE, entry);
    set(&mut response, header::RETRY_AFTER, retry_after);
    response
}

pub(crate) fn no_node(why: NoNodeReason) -> Response<Body> {
    match why {
        NoNodeReason::NoneHealthy => unavailable("no registry node is available", RETRY_AFTER),
        NoNodeReason::AllBusy => {
            let mut response = unavailable("all registry nodes are busy", RETRY_SOON);
            set(&mut response, REFUSED, "overload");
            response
        }
    }
}

/// Retries have failed, or the retry budget is exhausted.
pub(crate) fn retries_exhausted() -> Response<Body> {
    unavailable("no registry node could answer", RETRY_AFTER)
}

pub(crate) fn timed_out(setting: &str) -> Response<Body> {
    let detail = format!("no registry node could answer within {setting}");
    unavailable(&detail, RETRY_AFTER)
}

/// The answer to a request that is not admitted.
pub(crate) fn refused(refusal: Refusal, is_blob: bool) -> Response<Body> {
    let (code, message) = (Refusal::code(is_blob), refusal.message());
    let entry = ErrorEntry::new(code, message).with_message(message.to_owned());
    let status = StatusCode::from_u16(code.status()).unwrap_or(StatusCode::SERVICE_UNAVAILABLE);
    let mut response = error(status, entry);
    for (name, value) in refusal.headers() {
        set(&mut response, name, &value);
    }
    response
}

pub(crate) fn no_memory() -> Response<Body> {
    let detail = "no memory for a long list over HTTP/1.0: try again, or use HTTP/1.1";
    unavailable(detail, RETRY_AFTER)
}

pub(crate) fn too_slow() -> Response<Body> {
    let detail = "the request's body stood still";
    let entry = ErrorEntry::new(ErrorCode::BlobUploadInvalid, detail);
    error(StatusCode::REQUEST_TIMEOUT, entry)
}

/// For load balancers that accept only 200.
pub(crate) fn root() -> Response<Body> {
    uncached(empty(StatusCode::OK))
}

/// Whether load balancers should send requests to this gateway.
pub(crate) fn ready(gateway: &Gateway, headers: &HeaderMap) -> Response<Body> {
    let failing = if gateway.options.readiness.is_draining(headers) {
        "draining"
    } else if !gateway.pool.any_healthy() {
        "nodes"
    } else if gateway.pool.is_degraded() {
        let mut response = degraded();
        set(&mut response, DEGRADED, "storage");
        return response;
    } else {
        return document(StatusCode::OK, json!({ "status": "ready" }));
    };
    let failing = json!({ "status": "not ready", "failing": [failing] });
    document(StatusCode::SERVICE_UNAVAILABLE, failing)
}

/// For operators: metrics, and the state of the nodes.
pub fn debug_router(gateway: Arc<Gateway>) -> axum::Router {
    axum::Router::new().fallback(move |uri: Uri| {
        std::future::ready(match uri.path() {
            "/metrics" => exposition(gateway.metrics()),
            "/debug/nodes" => document(StatusCode::OK, nodes(&gateway)),
            _other => page_not_found(),
        })
    })
}

impl Gateway {
    /// The metrics, in Prometheus' text format.
    pub fn metrics(&self) -> String {
        self.count_now();
        self.telemetry.metrics.render()
    }
}

fn nodes(gateway: &Gateway) -> serde_json::Value {
    let state = |node: &Arc<UpstreamNode>| {
        let word = match node.state() {
            NodeState::Up if node.is_draining() => "draining",
            NodeState::Up if node.penalties.is_degraded() => "degraded",
            NodeState::Up if !node.penalties.is_ready() => "unready",
            NodeState::Up if node.penalties.is_avoided() => "failing",
            NodeState::Up if node.delays.is_lastingly_slow() => "slow",
            NodeState::Up => "up",
            NodeState::Suspect => "suspect",
            NodeState::Down if node.is_foreign.load(Ordering::Relaxed) => "foreign",
            NodeState::Down => "down",
        };
        (node.name().to_owned(), json!(word))
    };
    gateway.pool.all().iter().map(state).collect()
}

impl Gateway {
    /// Updates the gauges that are not kept up to date continuously.
    fn count_now(&self) {
        for node in self.pool.all().iter() {
            let metrics = &self.telemetry.metrics;
            metrics.set_in_flight(node.name(), node.in_flight());
            let is_preferred = node.penalties.is_ready() && !node.penalties.is_avoided();
            metrics.node_ready(node.name(), node.is_available(false) && is_preferred);
            let is_degraded = node.state() == NodeState::Up && node.penalties.is_degraded();
            metrics.node_degraded(node.name(), is_degraded);
        }
        self.telemetry.metrics.memory(BUFFERS.content());
    }
}
