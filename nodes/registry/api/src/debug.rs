//! The debug address (`http.debug.addr`): it needs no login, so other machines may only read.
//!
//! ```text
//! GET  /debug/health              200 {} or 503 with the failing checks
//! POST /debug/health/down, /up    takes the node out of service, and back
//! GET  /debug/vars                variables as JSON
//! GET  /debug/readonly            whether pushes and deletions are refused
//! POST /debug/readonly/on, /off   refuses them, or accepts them again
//! GET  /debug/collect             progress of the garbage collection
//! POST /debug/collect/cancel      cancels it
//! GET  /metrics                   metrics for Prometheus, at the configured path
//! ```

mod collection;
mod local;

use std::future::ready;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::{self, Next};
use axum::response::IntoResponse as _;
use axum::routing::{get, post};
use http::header::ALLOW;
use http::{Method, Response, StatusCode};
use roadstead_http_server::responses::exposition;
use serde_json::{Value, json};

use crate::health::Health;
use crate::registry::Registry;
use crate::responses::{empty, json as json_answer, page_not_found};

/// The services of the debug address.
#[derive(Clone, derive_more::Debug)]
#[debug("Debug")]
pub struct Debug {
    pub registry: Arc<Registry>,
    pub health: Health,
    pub commands: roadstead_jobs::Dispatcher,
    /// The path of the metrics, and the function that renders them.
    pub metrics: Option<(String, MetricsText)>,
    pub vars: DebugVars,
}

/// Renders metrics for a request.
pub type MetricsText = Arc<dyn Fn() -> String + Send + Sync>;

/// Collects the variables for a request.
pub type DebugVars = Arc<dyn Fn() -> Value + Send + Sync>;

/// The debug address as an HTTP service.
pub fn debug_router(debug: Debug) -> axum::Router {
    axum::Router::new()
        .route("/debug/health", get(health))
        .route("/debug/health/down", post(down))
        .route("/debug/health/up", post(up))
        .route("/debug/vars", get(vars))
        .route("/debug/readonly", get(read_only))
        .route("/debug/readonly/on", post(read_only_on))
        .route("/debug/readonly/off", post(read_only_off))
        .route("/debug/collect", get(collection::state))
        .route("/debug/collect/cancel", post(collection::cancel))
        .route_layer(middleware::from_fn(guard_switches))
        .fallback(metrics)
        .with_state(debug)
}

/// Lets everyone read, and only programs on this machine change something.
async fn guard_switches(request: Request, next: Next) -> Response<Body> {
    if !request.method().is_safe()
        && let Err(stranger) = local::check(&request)
    {
        let error = json!({ "error": stranger.to_string() });
        return refusal(StatusCode::FORBIDDEN, &error);
    }
    next.run(request).await
}

/// `/metrics`, `/livez` and `/readyz` of a process that is not a registry. `problem` returns why it is not ready.
pub fn status_router(
    metrics: MetricsText,
    problem: impl Fn() -> Option<String> + Clone + Send + Sync + 'static,
) -> axum::Router {
    let readiness = move || match problem() {
        Some(problem) => refusal(
            StatusCode::SERVICE_UNAVAILABLE,
            &json!({ "metadata": problem }),
        ),
        None => json_answer(&json!({})),
    };
    axum::Router::new()
        .route("/livez", get(|| async { empty(StatusCode::OK) }))
        .route("/readyz", get(move || ready(readiness())))
        .route("/metrics", get(move || ready(exposition(metrics()))))
        .fallback(|| async { page_not_found() })
}

fn refusal(status: StatusCode, document: &Value) -> Response<Body> {
    (status, json_answer(document)).into_response()
}

/// Serves the metrics at the configured path.
async fn metrics(State(debug): State<Debug>, request: Request) -> Response<Body> {
    match &debug.metrics {
        Some((path, text)) if path == request.uri().path() => match *request.method() {
            Method::GET | Method::HEAD => exposition(text()),
            _ => (StatusCode::METHOD_NOT_ALLOWED, [(ALLOW, "GET,HEAD")]).into_response(),
        },
        _ => page_not_found(),
    }
}

async fn health(State(debug): State<Debug>) -> Response<Body> {
    let mut failures = debug.health.failures();
    // Balancers and kubelets act on the status, and a node that takes no push still serves pulls.
    let is_failing = !failures.is_empty();
    if let Some(refusal) = debug.registry.content.backend.push_refusal() {
        failures.insert(crate::health::PUSHES.to_owned(), refusal.detail);
    }
    let mut response = json_answer(&failures);
    if is_failing {
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    }
    response
}

async fn down(State(debug): State<Debug>) -> Response<Body> {
    tracing::warn!("taken out of service by an operator (/debug/health/down)");
    debug.health.down();
    Response::new(Body::empty())
}

async fn up(State(debug): State<Debug>) -> Response<Body> {
    tracing::warn!("back in service by an operator (/debug/health/up)");
    debug.health.up();
    Response::new(Body::empty())
}

async fn vars(State(debug): State<Debug>) -> Response<Body> {
    json_answer(&(debug.vars)())
}

async fn read_only(State(debug): State<Debug>) -> Response<Body> {
    json_answer(&json!({ "readonly": debug.registry.content.backend.is_read_only() }))
}

async fn read_only_on(State(debug): State<Debug>) -> Response<Body> {
    tracing::warn!("registry is now read-only (/debug/readonly/on)");
    debug.registry.content.backend.storage.set_read_only(true);
    read_only(State(debug)).await
}

async fn read_only_off(State(debug): State<Debug>) -> Response<Body> {
    if debug.registry.config().storage.read_only {
        let why = "storage.maintenance.readonly makes the storage read-only: change it and restart";
        return refusal(
            StatusCode::CONFLICT,
            &json!({ "readonly": true, "error": why }),
        );
    }
    tracing::warn!("registry accepts pushes and deletions again (/debug/readonly/off)");
    debug.registry.content.backend.storage.set_read_only(false);
    read_only(State(debug)).await
}
