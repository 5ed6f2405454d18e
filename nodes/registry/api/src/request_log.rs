//! Log line, access log and metrics of each request, written once the last byte of the response was sent or the client
//! left.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::body::Body;
use http::{HeaderName, HeaderValue, Method, Response, Uri, header};
use http_body::Body as _;
use roadstead_http_server::FileBody;
use roadstead_http_server::body::count_bytes;
use roadstead_http_server::responses::{CLIENT_CLOSED, REQUEST_ID, set_joined};
use roadstead_telemetry::access::AccessEntry;
use roadstead_telemetry::metrics::{CompletedRequest, GaugeGuard, Handler};
use roadstead_telemetry::request::{self, ResponseError, RouteFields};
use roadstead_telemetry::traces;
use roadstead_util::{LogContext, split_at_last};
use tokio::time::Instant;
use uuid::fmt::Hyphenated;

use crate::error::LoggedError;
use crate::request::RequestContext;
use crate::route::{ApiEndpoint, PathMatch, Resource};
use crate::state::Api;

/// The log of one request. It is written when this is dropped.
pub(crate) struct RequestLog {
    api: Arc<Api>,
    request: Arc<RequestContext>,
    pub(crate) context: LogContext,
    id: [u8; Hyphenated::LENGTH],
    handler: Option<Handler>,
    is_probe: bool,
    began: Instant,
    _in_flight: Option<GaugeGuard>,
    answer: LoggedResponse,
}

#[derive(Default)]
struct LoggedResponse {
    status: u16,
    content_type: Option<HeaderValue>,
    error: Option<LoggedError>,
    /// Sent bytes of the body.
    written: u64,
    /// Bytes that are sent directly from a file.
    in_file: Option<FileBody>,
}

impl LoggedResponse {
    fn written(&self) -> u64 {
        self.written + self.in_file.as_ref().map_or(0, FileBody::sent)
    }
}

impl RequestLog {
    pub(crate) fn open(api: &Arc<Api>, request: &Arc<RequestContext>, path: &PathMatch) -> Self {
        let (handler, mut id) = (handler(path), [0; Hyphenated::LENGTH]);
        let measured = api.options.telemetry.metrics.as_ref().zip(handler);
        let fields = request::RequestFields {
            host: request.via.host.as_deref().unwrap_or_default(),
            id: request.id.hyphenated().encode_lower(&mut id),
            method: request.method.as_str(),
            remote_addr: request.remote(),
            uri: &target(&request.uri),
            user_agent: request.header(header::USER_AGENT),
            referer: request.header(header::REFERER),
            content_type: request.header(header::CONTENT_TYPE),
            route: vars(path),
        };
        let context = fields.context();
        traces::continue_from(&context.span, &request.headers);
        Self {
            api: Arc::clone(api),
            request: Arc::clone(request),
            context,
            id,
            _in_flight: measured.map(|(metrics, handler)| metrics.http_started(handler)),
            handler,
            is_probe: matches!(path, PathMatch::Endpoint(endpoint) if endpoint.is_probe()),
            began: Instant::now(),
            // Without a response, the client closed the connection before.
            answer: LoggedResponse {
                status: CLIENT_CLOSED,
                ..LoggedResponse::default()
            },
        }
    }

    /// Attaches the log to the body of the response, so that it is written at its end.
    pub(crate) fn attach_to(mut self, mut answer: Response<Body>) -> Response<Body> {
        set_joined(&mut answer, REQUEST_ID, &[&self.id]);
        self.answer = LoggedResponse {
            status: answer.status().as_u16(),
            content_type: answer.headers().get(header::CONTENT_TYPE).cloned(),
            error: answer.extensions_mut().remove::<LoggedError>(),
            written: 0,
            in_file: answer.extensions().get::<FileBody>().cloned(),
        };
        if answer.body().is_end_stream() {
            return answer;
        }
        let context = self.context.clone();
        answer.map(|body| count_bytes(body, self, context, |it, sent| it.answer.written += sent))
    }

    fn record_failure(&self, status: u16) {
        let failures = &self.api.failed_requests;
        if status >= 500 {
            failures.record_error();
        } else if let Some(at) = self.request.storage_timed_out_at.get() {
            failures.record_timeout(*at);
        }
    }

    /// Such checks would fill the log of an idle node.
    fn is_passed_check(&self) -> bool {
        matches!(self.answer.status, 200 | 401) && self.request.is_gateway_check()
    }

    /// Balancers and Kubernetes ask every few seconds. The level `debug` shows them, for an operator who sets one up.
    fn is_hidden_probe(&self) -> bool {
        self.is_probe && self.answer.status == 200 && !tracing::enabled!(tracing::Level::DEBUG)
    }

    /// Whether the client's rights or the policy have refused the request. The first step of a login is no refusal.
    fn is_denied(&self, answer: &LoggedResponse) -> bool {
        match answer.status {
            401 => !self.is_normal(answer.status),
            403 => true,
            _ => answer.error.as_ref().is_some_and(|error| error.is_denial),
        }
    }

    fn log(&self, answer: &LoggedResponse) {
        if self.is_passed_check() {
            return;
        }
        if self.is_denied(answer) {
            let reason = answer.error.as_ref().map(|error| error.message.as_str());
            request::denied(answer.status, reason);
        }

        let content_type = answer.content_type.as_ref();
        let response = request::ResponseFields {
            status: answer.status,
            written: answer.written(),
            content_type: content_type.and_then(|value| value.to_str().ok()),
            duration: self.began.elapsed(),
        };
        let Some(error) = &answer.error else {
            return response.completed();
        };
        response.completed_with_error(&ResponseError {
            code: &error.code,
            message: &error.message,
            detail: error.detail.as_deref(),
            cause: error.cause,
            explanation: error.explanation,
            is_normal: self.is_normal(answer.status),
        });
    }

    /// Whether working clients get this error: they wait for a challenge, ask whether content exists before they push
    /// it, and look for signatures under a tag.
    fn is_normal(&self, status: u16) -> bool {
        match status {
            401 => self.request.is_challenged.load(Ordering::Relaxed),
            404 => {
                self.request.method == Method::HEAD
                    || self.request.uri.path().contains("/manifests/sha256-")
            }
            _ => false,
        }
    }

    fn log_access(&self, answer: &LoggedResponse) {
        let Some(log) = &self.api.options.telemetry.access_log else {
            return;
        };
        // Machines check each other all the time. A separate node lists the checks, since they come from another process.
        if self.api.registry.config().machine().is_some() && self.is_passed_check() {
            return;
        }

        let header = |name: HeaderName| self.request.headers.get(name);
        log.log(&AccessEntry {
            remote: without_port(self.request.remote()),
            user: self.request.logged_user.get().map(String::as_str),
            time: self.request.arrived_at,
            method: self.request.method.as_str(),
            uri: &target(&self.request.uri),
            version: self.request.version,
            status: answer.status,
            written: answer.written(),
            referer: header(header::REFERER).map_or(&[], HeaderValue::as_bytes),
            user_agent: header(header::USER_AGENT).map_or(&[], HeaderValue::as_bytes),
            more: "",
        });
    }
}

impl Drop for RequestLog {
    fn drop(&mut self) {
        // A gateway asks every few seconds, and logs the changes.
        if self.request.is_gateway_check() && self.request.uri.path() == "/readyz" {
            return;
        }
        let answer = &self.answer;
        if self.handler.is_some() {
            self.record_failure(answer.status);
        }
        if let (Some(metrics), Some(handler)) = (&self.api.options.telemetry.metrics, self.handler)
        {
            let finished = CompletedRequest {
                status: answer.status,
                took: self.began.elapsed(),
                received: self.request.received.load(Ordering::Relaxed),
                sent: answer.written(),
            };
            metrics.http_finished(handler, self.request.method.as_str(), &finished);
        }
        if !self.is_hidden_probe() {
            self.context.in_scope(|| self.log(answer));
            self.log_access(answer);
        }
    }
}

/// The request target as received.
fn target(uri: &Uri) -> Cow<'_, str> {
    match (uri.authority(), uri.path_and_query()) {
        (None, Some(target)) => target.as_str().into(),
        _ => uri.to_string().into(),
    }
}

fn without_port(remote: &str) -> &str {
    match split_at_last(remote, b':') {
        Some((address, _)) if address.ends_with(']') => address.trim_matches(['[', ']']),
        Some((address, _)) if !address.contains(':') => address,
        _ => remote,
    }
}

/// The name of the CNCF registry for an endpoint. Probes have none: they would outnumber all other requests.
/// Nor have the long polls of other sites: they would look like slow requests.
pub(crate) fn handler(path: &PathMatch) -> Option<Handler> {
    let PathMatch::Endpoint(endpoint) = path else {
        return None;
    };
    Some(match endpoint {
        ApiEndpoint::Root
        | ApiEndpoint::Live
        | ApiEndpoint::Ready
        | ApiEndpoint::Replication(_) => return None,
        ApiEndpoint::Page(_) => Handler::Page,
        ApiEndpoint::Base => Handler::Base,
        ApiEndpoint::Catalog => Handler::Catalog,
        ApiEndpoint::Repository(_, Resource::Tags) => Handler::Tags,
        ApiEndpoint::Repository(_, Resource::Manifest(_)) => Handler::Manifest,
        ApiEndpoint::Repository(_, Resource::Blob(_)) => Handler::Blob,
        ApiEndpoint::Repository(_, Resource::Uploads) => Handler::BlobUpload,
        ApiEndpoint::Repository(_, Resource::Upload(_)) => Handler::BlobUploadChunk,
        ApiEndpoint::Repository(_, Resource::Referrers(_)) => Handler::Referrers,
    })
}

fn vars(path: &PathMatch) -> RouteFields<'_> {
    let mut vars = RouteFields::default();
    if let PathMatch::Endpoint(ApiEndpoint::Repository(name, resource)) = path {
        vars.name = name.as_ref().ok().map(roadstead_oci::Name::as_str);
        match resource {
            Resource::Tags | Resource::Uploads => {}
            Resource::Manifest(reference) => vars.reference = Some(reference),
            Resource::Blob(digest) | Resource::Referrers(digest) => vars.digest = Some(digest),
            Resource::Upload(id) => vars.uuid = Some(id),
        }
    }
    vars
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_access_log_has_addresses_without_ports() {
        for (remote, logged) in [
            ("10.0.0.1:80", "10.0.0.1"),
            ("10.0.0.1", "10.0.0.1"),
            ("[::1]:80", "::1"),
            ("::1", "::1"),
            ("", ""),
        ] {
            assert_eq!(super::without_port(remote), logged);
        }
    }
}
