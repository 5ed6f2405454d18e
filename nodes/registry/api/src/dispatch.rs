//! The path of a request: parse, authorize, admit, call a handler, respond.

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;

use axum::body::Body;
use http::{HeaderValue, Method, Response};
use roadstead_admission::RequestKind;
use roadstead_config::ProbeMode;
use roadstead_content::client;
use roadstead_http_server::body::Body as Incoming;
use roadstead_http_server::responses::{API_VERSION, DEGRADED, live};
use roadstead_http_server::{GATEWAY_REPORT, GatewayReport};
use roadstead_storage_driver::budget;
use roadstead_storage_state::Writes;
use roadstead_util::{LogContext, pin_in_place};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::budget::within_deadline;
use crate::error::ErrorResponse;
use crate::request::{ApiRequest, RequestContext};
use crate::request_log::RequestLog;
use crate::route::{ApiEndpoint, PathMatch, Resource};
use crate::state::Api;
use crate::{
    acme_state, admission, authorize, blobs, error, listings, login, manifests, mirror, probes,
    referrers, replication, responses, uploads,
};

/// Responds to a request and logs it.
pub(crate) async fn answer(
    api: Arc<Api>,
    context: Arc<RequestContext>,
    has_host: bool,
    body: Incoming,
) -> Result<Response<Body>, Infallible> {
    let api = &api;
    let mut request = ApiRequest::of(&context);
    let path = mirror::route(api, &mut request, context.route());
    let namespace = mirror::namespace(&request);
    let log = RequestLog::open(api, &context, &path);
    let is_probe = matches!(&path, PathMatch::Endpoint(endpoint) if endpoint.is_probe());

    let mut response = if has_host {
        let responding = pin!(respond(api, request, path, body));
        let mut limited = pin!(within_deadline(&context, responding));
        poll_fn(|task| log.context.in_scope(|| limited.as_mut().poll(task))).await
    } else {
        responses::no_host()
    };

    admission::leave(api, &context, is_probe, &mut response).await;
    if let Some(namespace) = namespace {
        mirror::answer_for(&namespace, &mut response);
    }
    add_common_headers(api, &mut response);
    responses::frame(&context.method, &mut response);
    Ok(log.attach_to(response))
}

/// The path of a request to its handler.
async fn respond(
    api: &Arc<Api>,
    mut request: ApiRequest,
    path: PathMatch,
    body: Incoming,
) -> Response<Body> {
    if let Some(report) = gateway_report(api, &request, &path)
        && let Some(response) = Box::pin(answer_gateway(api, &request, report)).await
    {
        return response;
    }

    if api.is_out_of_service(&path) {
        return error::unhealthy();
    }
    if probes::refuses_as_superseded(api, &path) {
        return error::superseded();
    }

    if let PathMatch::CleanRedirect(path) = &path {
        return responses::moved(&request, path);
    }
    if let PathMatch::Endpoint(endpoint) = &path
        && request.is_preflight()
    {
        return responses::options(endpoint.methods());
    }

    if login::is_token_request(api, &request) {
        return match admission::enter(api, &request, RequestKind::Other, false).await {
            Ok(()) => Box::pin(login::answer(api, request, body)).await,
            Err(refused) => refused.into_response(),
        };
    }
    if let Err(denied) = authorize::admit(api, &mut request, &path).await {
        return denied.into_response();
    }

    let endpoint = match path {
        PathMatch::Endpoint(endpoint) => endpoint,
        PathMatch::SlashRedirect(path) => {
            let prefix = request.prefix().trim_end_matches('/');
            return responses::moved(&request, &format!("{prefix}{path}"));
        }
        PathMatch::CleanRedirect(path) => return responses::moved(&request, &path),
        PathMatch::UnknownNamespace(namespace) => return mirror::unknown_namespace(&namespace),
        PathMatch::NotFound => return responses::page_not_found(),
    };

    let shared_slot = match admission::enter_endpoint(api, &request, &endpoint).await {
        Ok(shared) => shared,
        Err(refused) => return refused.into_response(),
    };
    if let Some(refused) = refuse(api, &request, &endpoint) {
        return refused;
    }
    if let Some(refused) = mirror::refuse(api, &request, &endpoint).await {
        return refused.into_response();
    }

    // A listing stops when its client disconnects, unless it is shared: other requests may be waiting for it.
    if endpoint.is_list() && request.is_read() && shared_slot.is_none() {
        let has_closed = Arc::clone(request.handle.closed());
        let listing = Box::pin(handle(api, request, endpoint, body));
        let listed = client::while_connected(&has_closed, listing).await;
        return listed.unwrap_or_else(responses::client_closed);
    }

    if request.is_read() || endpoint.answers_every_method() {
        return handle(api, request, endpoint, body).await;
    }
    write(api, request, endpoint, body).await
}

/// Records a gateway's report. Returns `None` if the request is to be answered as an ordinary health check.
async fn answer_gateway(
    api: &Arc<Api>,
    request: &ApiRequest,
    report: GatewayReport,
) -> Option<Response<Body>> {
    if !api.gateways.record(report) {
        return Some(responses::outdated_gateway());
    }

    if acme_state::is_requested(request) {
        return Some(acme_state::answer(api).await);
    }
    None
}

/// Gateways report their state with each health check.
fn gateway_report(api: &Api, request: &ApiRequest, path: &PathMatch) -> Option<GatewayReport> {
    if !matches!(path, PathMatch::Endpoint(ApiEndpoint::Base)) {
        return None;
    }

    let key = api.options.receipts.as_ref()?;
    let value = request.headers.get(GATEWAY_REPORT)?;
    GatewayReport::read(value, key, api.options.telemetry.now())
}

impl Api {
    /// Whether a failing health check refuses the request, as in the CNCF registry.
    fn is_out_of_service(&self, path: &PathMatch) -> bool {
        let is_probe = matches!(path, PathMatch::Endpoint(endpoint) if endpoint.is_probe());
        self.registry.config().probes.requests == ProbeMode::Health
            && !is_probe
            && !self.options.health.is_healthy()
    }
}

/// Refuses a request whose method the endpoint lacks, or that this node may not carry out now.
fn refuse(api: &Api, request: &ApiRequest, endpoint: &ApiEndpoint) -> Option<Response<Body>> {
    if endpoint.answers_every_method() {
        return None;
    }

    let allowed = endpoint.methods();
    if request.method == Method::OPTIONS {
        return Some(responses::options(allowed));
    }
    if !allowed.contains(&request.method) {
        return Some(error::method_not_allowed(allowed));
    }

    if endpoint.admits_itself() {
        return None;
    }
    if request.is_read() {
        // Even reading the status of an upload needs a lease, since only the metadata service knows its offset.
        let is_upload = matches!(endpoint, ApiEndpoint::Repository(_, Resource::Upload(_)));
        return (is_upload && !api.backend().lease.is_held()).then(error::no_lease);
    }
    match api.backend().storage.writes() {
        Writes::SwitchedOff => Some(error::read_only()),
        Writes::Unclaimed => Some(error::start_postponed()),
        Writes::NoLease => Some(error::no_lease()),
        // The store answers for itself.
        Writes::Outage | Writes::OnlyRemovals | Writes::All => None,
    }
}

/// Runs a write to its end even if the client leaves, so that the handler releases what it holds.
async fn write(
    api: &Arc<Api>,
    request: ApiRequest,
    endpoint: ApiEndpoint,
    body: Incoming,
) -> Response<Body> {
    // The server drops this future when the client disconnects. The guard then cancels the token.
    let client_left = CancellationToken::new();
    let _cancel_on_drop = client_left.clone().drop_guard();

    let written = spawn_write(Arc::clone(api), request, endpoint, body, client_left).await;
    written.unwrap_or_else(|error| {
        tracing::error!(%error, "a request handler failed");
        error::internal()
    })
}

/// Runs the handler in a task of its own, with the request's budget and log context.
fn spawn_write(
    api: Arc<Api>,
    request: ApiRequest,
    endpoint: ApiEndpoint,
    body: Incoming,
    client_left: CancellationToken,
) -> JoinHandle<Response<Body>> {
    let tracker = api.backend().background().clone();
    let may_delete = request.method == Method::DELETE || matches!(endpoint, ApiEndpoint::Page(_));

    let work = async move {
        let response = handle(&api, request, endpoint, body).await;
        if may_delete {
            // Otherwise the saved last-known content would still list what the request has deleted.
            Box::pin(api.registry.last_known.save()).await;
        }
        response
    };

    let work = budget::inherit(client::with_client(client_left, work));
    tracker.spawn(LogContext::current().around(work))
}

/// The handler of each endpoint. All but the most frequent are boxed, or each request would copy the state of the largest.
async fn handle(
    api: &Arc<Api>,
    request: ApiRequest,
    endpoint: ApiEndpoint,
    body: Incoming,
) -> Response<Body> {
    let answered = match endpoint {
        ApiEndpoint::Root => Ok(probes::root(api, &request)),
        ApiEndpoint::Live => Ok(live()),
        ApiEndpoint::Ready => Ok(probes::ready(api, &request).await),
        ApiEndpoint::Page(path) => Ok(match &api.pages {
            Some(pages) => pages.answer(api, request, &path, body).await,
            None => responses::page_not_found(),
        }),
        ApiEndpoint::Base => Ok(probes::base()),
        ApiEndpoint::Catalog => Box::pin(listings::catalog(api, &request)).await,
        ApiEndpoint::Replication(part) => Box::pin(replication::answer(api, &request, &part)).await,
        ApiEndpoint::Repository(Err(name), _) => Err(error::invalid_name(&name)),
        ApiEndpoint::Repository(Ok(name), resource) => match resource {
            Resource::Tags => Box::pin(listings::tags(api, &request, &name)).await,
            Resource::Referrers(digest) => {
                Box::pin(referrers::list(api, &request, &name, &digest)).await
            }
            Resource::Manifest(reference) => {
                manifests::answer(api, &request, &name, &reference, body).await
            }
            Resource::Blob(digest) => {
                pin_in_place(|| blobs::answer(api, &request, &name, &digest)).await
            }
            Resource::Uploads => Box::pin(uploads::open(api, &request, &name, body)).await,
            Resource::Upload(id) => {
                Box::pin(uploads::answer(api, &request, &name, &id, body)).await
            }
        },
    };
    answered.unwrap_or_else(ErrorResponse::into_response)
}

/// Headers of every response.
fn add_common_headers(api: &Api, response: &mut Response<Body>) {
    let headers = response.headers_mut();
    headers.insert(
        API_VERSION,
        const { HeaderValue::from_static("registry/2.0") },
    );
    if api.options.health.is_degraded() {
        headers.insert(DEGRADED, const { HeaderValue::from_static("storage") });
    }
    for (name, value) in &api.options.headers {
        headers.append(name, value.clone());
    }
}
