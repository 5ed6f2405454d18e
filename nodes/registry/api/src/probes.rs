//! `/`, `/livez`, `/readyz` and `/v2/`.

use std::time::Duration;

use axum::body::Body;
use http::{HeaderValue, Response, StatusCode};
use roadstead_config::ProbeMode;
use roadstead_http_server::forwarded_prefix;
use roadstead_http_server::responses::{
    STORAGE_MILLIS, degraded, document, is_browser, to_web_ui, uncached,
};
use roadstead_storage_driver::layout;
use roadstead_util::millis;
use serde_json::json;
use tokio::time::{Instant, timeout};

use crate::error::{superseded, unhealthy};
use crate::health::storage_is_present;
use crate::request::ApiRequest;
use crate::responses::{empty, with_content};
use crate::route::PathMatch;
use crate::state::Api;

/// How long a node with superseded `auth` still serves, so that load balancers notice its failing probes first.
const SUPERSEDED_SERVES_FOR: Duration = Duration::from_secs(10);

/// The storage is measured at most once in this time for all gateways, and for at most this long.
const MEASURED_EVERY: Duration = Duration::from_secs(1);
const MEASURED_WITHIN: Duration = Duration::from_secs(10);

fn superseded_for(api: &Api) -> Option<Duration> {
    api.backend().health().auth_status.superseded_for()
}

/// Whether the request is refused because this node would admit clients that the cluster does not.
pub(crate) fn refuses_as_superseded(api: &Api, path: &PathMatch) -> bool {
    superseded_for(api).is_some_and(|time| time >= SUPERSEDED_SERVES_FOR)
        && !matches!(path, PathMatch::Endpoint(endpoint) if endpoint.is_probe())
}

/// For load balancers that only know status 200, and for people who open the registry's address.
pub(crate) fn root(api: &Api, request: &ApiRequest) -> Response<Body> {
    let config = api.registry.config();
    let reports_health = config.probes.root == ProbeMode::Health;
    // A web UI that is off by default says how to turn it on.
    let answers_browsers = config.ui.enabled || config.omitted.ui_enabled;
    uncached(if reports_health && !api.options.health.is_healthy() {
        unhealthy()
    } else if superseded_for(api).is_some() {
        superseded()
    } else if answers_browsers && is_browser(&request.headers) {
        let (path, trusted) = (request.uri.path(), &config.proxies.trusted);
        let removed = forwarded_prefix(&request.headers, path, request.other_end, trusted);
        to_web_ui(&[removed.unwrap_or_default(), request.prefix()].concat())
    } else {
        empty(StatusCode::OK)
    })
}

/// Whether the node should receive requests. Lists only the names of failing checks: the debug address has the details.
pub(crate) async fn ready(api: &Api, request: &ApiRequest) -> Response<Body> {
    let mut response = readiness(api, request).await;
    if request.is_gateway_check() && request.query.get("storage").is_some() {
        let delay = HeaderValue::from(millis(Box::pin(storage_delay(api)).await));
        response.headers_mut().insert(STORAGE_MILLIS, delay);
    }
    response
}

/// The time of a lookup in the storage, by which gateways find a slow node.
async fn storage_delay(api: &Api) -> Duration {
    let mut latest = api.storage_delay.lock().await;
    if let Some((measured_at, delay)) = *latest
        && measured_at.elapsed() < MEASURED_EVERY
    {
        return delay;
    }

    let (began, probe) = (Instant::now(), layout::probe());
    let _missing = timeout(MEASURED_WITHIN, api.backend().store.open(&probe)).await;
    latest.insert((Instant::now(), began.elapsed())).1
}

async fn readiness(api: &Api, request: &ApiRequest) -> Response<Body> {
    let mode = api.registry.config().probes.ready;
    let mut failures = api.options.health.obstacles(mode);
    let (name, is_there) = storage_is_present(&*api.backend().store).await;
    if !is_there && !failures.contains(&name) {
        failures.push(name);
    }
    let is_stopping = api.options.readiness.is_draining(&request.headers);
    if is_stopping || api.backend().lease.is_draining() {
        failures.push("draining".to_owned());
    }
    if superseded_for(api).is_some() {
        failures.push("auth".to_owned());
    }
    if let Some(site) = &api.registry.replication
        && Box::pin(site.is_catching_up()).await
    {
        failures.push("replication".to_owned());
    }
    if failures.is_empty() && mode == ProbeMode::Always && api.options.health.is_degraded() {
        return degraded();
    }
    let (mut state, status) = if failures.is_empty() {
        (json!({ "status": "ready" }), StatusCode::OK)
    } else {
        let failing = json!({ "status": "not ready", "failing": failures });
        (failing, StatusCode::SERVICE_UNAVAILABLE)
    };
    if let Some(refusal) = api.backend().push_refusal() {
        failures.push(crate::health::PUSHES.to_owned());
        state["failing"] = json!(failures);
        state["cause"] = json!(refusal.cause);
    }
    document(status, state)
}

/// Two bytes of JSON without a newline, as in the CNCF registry.
pub(crate) fn base() -> Response<Body> {
    with_content(Body::from("{}"), "application/json".into(), 2)
}
