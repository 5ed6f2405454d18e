//! Responses that the gateway creates itself.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::body::Body;
use http::{HeaderName, Response, StatusCode, header};
use http_body::Body as _;
use roadstead_admission::{REFUSED, Refusal};
pub(crate) use roadstead_http_server::responses::{client_closed, empty, no_host, plain, set};
use roadstead_oci::{ErrorCode, ErrorDocument, ErrorEntry};
use roadstead_util::BUFFERS;
use serde_json::json;

use crate::Gateway;
use crate::headers::DEGRADED;
use crate::pool::NoNodeReason;
use crate::upstream_node::{NodeState, UpstreamNode};

pub(crate) const API_VERSION: HeaderName =
    HeaderName::from_static("docker-distribution-api-version");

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

fn document(status: StatusCode, document: &serde_json::Value) -> Response<Body> {
    let mut response = Response::new(Body::from(format!("{document}\n")));
    *response.status_mut() = status;
    set(&mut response, header::CONTENT_TYPE, "application/json");
    set(&mut response, header::CACHE_CONTROL, "no-cache");
    response
}

pub(crate) fn error(status: StatusCode, code: ErrorCode, detail: &str) -> Response<Body> {
    let errors = ErrorDocument {
        errors: vec![ErrorEntry::new(code, detail)],
    };
    let json = serde_json::to_value(&errors).unwrap_or_default();
    document(status, &json)
}

fn unavailable(detail: &str, retry_after: &str) -> Response<Body> {
    let mut response = error(
        StatusCode::SERVICE_UNAVAILABLE,
        ErrorCode::Unavailable,
        detail,
    );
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
    let errors = ErrorDocument {
        errors: vec![ErrorEntry::new(code, message).with_message(message.to_owned())],
    };
    let status = StatusCode::from_u16(code.status()).unwrap_or(StatusCode::SERVICE_UNAVAILABLE);
    let mut response = document(status, &serde_json::to_value(&errors).unwrap_or_default());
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
    error(
        StatusCode::REQUEST_TIMEOUT,
        ErrorCode::BlobUploadInvalid,
        "the request's body stood still",
    )
}

/// For load balancers that accept only 200.
pub(crate) fn root() -> Response<Body> {
    let mut response = empty(StatusCode::OK);
    set(&mut response, header::CACHE_CONTROL, "no-cache");
    response
}

pub(crate) fn live() -> Response<Body> {
    document(StatusCode::OK, &json!({ "status": "live" }))
}

/// Whether load balancers should send requests to this gateway.
pub(crate) fn ready(gateway: &Gateway) -> Response<Body> {
    let failing = if gateway.options.readiness.is_draining() {
        "draining"
    } else if !gateway.pool.any_healthy() {
        "nodes"
    } else if gateway.pool.is_degraded() {
        // As at a node: balancers may match the first word.
        let text = "degraded: the storage fails; serving last-known content\n";
        let mut response = plain(StatusCode::OK, text);
        set(&mut response, header::CACHE_CONTROL, "no-cache");
        set(&mut response, DEGRADED, "storage");
        return response;
    } else {
        return document(StatusCode::OK, &json!({ "status": "ready" }));
    };
    let failing = json!({ "status": "not ready", "failing": [failing] });
    document(StatusCode::SERVICE_UNAVAILABLE, &failing)
}

/// For operators: metrics, and the state of the nodes.
pub fn debug_router(gateway: Arc<Gateway>) -> axum::Router {
    let answer = |path: String, gateway: &Gateway| match path.as_str() {
        "/metrics" => {
            gateway.count_now();
            let mut response = Response::new(Body::from(gateway.telemetry.metrics.render()));
            let text = roadstead_telemetry::metrics::CONTENT_TYPE;
            set(&mut response, header::CONTENT_TYPE, text);
            response
        }
        "/debug/nodes" => document(StatusCode::OK, &nodes(gateway)),
        _other => plain(StatusCode::NOT_FOUND, "404 page not found\n"),
    };
    axum::Router::new().fallback(move |request: axum::extract::Request| {
        let response = answer(request.uri().path().to_owned(), &gateway);
        std::future::ready(response)
    })
}

fn nodes(gateway: &Gateway) -> serde_json::Value {
    let state = |node: &Arc<UpstreamNode>| {
        let word = match node.state() {
            NodeState::Up if node.is_draining() => "draining",
            NodeState::Up if node.penalties.is_degraded() => "degraded",
            NodeState::Up if !node.penalties.is_ready() => "unready",
            NodeState::Up if node.penalties.is_avoided() => "failing",
            NodeState::Up => "up",
            NodeState::Suspect => "suspect",
            NodeState::Down if node.is_foreign.load(Ordering::Relaxed) => "foreign",
            NodeState::Down => "down",
        };
        (node.name().to_owned(), json!(word))
    };
    gateway
        .pool
        .all()
        .iter()
        .map(state)
        .collect::<serde_json::Map<_, _>>()
        .into()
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
