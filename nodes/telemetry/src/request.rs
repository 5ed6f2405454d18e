//! The log lines of a request, with the CNCF registry's fields and messages.
//!
//! Enter [`RequestFields::context`] while the request is handled: each line within it carries the request's fields. The
//! user is added once it is known.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_util::{LogContext, split_at_last};
use tracing_opentelemetry::OpenTelemetrySpanExt as _;

use crate::log::{RecordedFields, TRACES};
use crate::redact;
use crate::time_format::GoDuration;

/// The fields of a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestFields<'a> {
    /// `Host`, or its replacement.
    pub host: &'a str,
    /// The request id, which the response contains too.
    pub id: &'a str,
    /// The method as received.
    pub method: &'a str,
    /// The client's address with its port, or the address from a trusted proxy.
    pub remote_addr: &'a str,
    /// The request target as received. Secrets are masked.
    pub uri: &'a str,
    /// `User-Agent`.
    pub user_agent: Option<&'a str>,
    /// `Referer`.
    pub referer: Option<&'a str>,
    /// `Content-Type` of the request.
    pub content_type: Option<&'a str>,
    pub route: RouteFields<'a>,
}

impl RequestFields<'_> {
    /// The context exists at every log level: errors need its fields most.
    pub fn context(&self) -> LogContext {
        let referer = self.referer.filter(|it| !it.is_empty()).map(redact::uri);
        let content_type = self.content_type.filter(|it| !it.is_empty());
        let (uri, name) = (redact::uri(self.uri), span_name(self.method));
        let host = split_at_last(self.host, b'@').map_or(self.host, |(_user, host)| host);
        let fields = [
            ("http.request.host", Some(host)),
            ("http.request.id", Some(self.id)),
            ("http.request.method", Some(self.method)),
            ("http.request.remoteaddr", Some(self.remote_addr)),
            ("http.request.uri", Some(&*uri)),
            ("http.request.useragent", self.user_agent.or(Some(""))),
            ("http.request.referer", referer.as_deref()),
            ("http.request.contenttype", content_type),
            ("vars.name", self.route.name),
            ("vars.reference", self.route.reference),
            ("vars.digest", self.route.digest),
            ("vars.uuid", self.route.uuid),
        ];
        let span =
            tracing::error_span!(target: TRACES, "request", otel.kind = "server", otel.name = name);
        context(RecordedFields::new(), span, &fields)
    }
}

/// The context of a command, with the request that led to it at this or another node. A local one has only a user.
pub fn of_command(id: &str, address: &str, user: Option<&str>) -> LogContext {
    let has_request = !id.is_empty() || user.is_none();
    let fields = [
        ("http.request.id", has_request.then_some(id)),
        ("http.request.remoteaddr", has_request.then_some(address)),
        ("auth.user.name", user),
    ];
    let span = tracing::error_span!(target: TRACES, "request");
    context(RecordedFields::of_request(), span, &fields)
}

type Fields<'a> = [(&'static str, Option<&'a str>)];

fn context(recorded: RecordedFields, span: tracing::Span, fields: &Fields<'_>) -> LogContext {
    let context = LogContext {
        fields: Some(Arc::new(Mutex::new(recorded))),
        span,
    };
    add(&context, fields);
    context
}

/// Adds fields to the later lines of a request, and to its trace.
fn add(context: &LogContext, fields: &Fields<'_>) {
    let Some(mut recorded) = RecordedFields::lock(context.fields.as_deref()) else {
        return;
    };
    let given = fields.iter().filter_map(|it| Some((it.0, it.1?)));
    given.clone().for_each(|it| recorded.add(it.0, it.1));
    drop(recorded);
    if !context.span.is_disabled() {
        given.for_each(|(name, text)| context.span.set_attribute(name, text.to_owned()));
    }
}

/// The name of a request's span in traces, from a small fixed set.
fn span_name(method: &str) -> &str {
    match method {
        "GET" | "HEAD" | "PUT" | "POST" | "PATCH" | "DELETE" => method,
        _ => "HTTP",
    }
}

/// The route's parameters. The prefix `vars` is the CNCF registry's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RouteFields<'a> {
    /// The repository.
    pub name: Option<&'a str>,
    /// The tag, or the digest of a manifest.
    pub reference: Option<&'a str>,
    /// The digest of a blob.
    pub digest: Option<&'a str>,
    /// The upload session.
    pub uuid: Option<&'a str>,
}

/// Called before the access check.
pub fn authorizing() {
    tracing::debug!("authorizing request");
}

/// All later lines of the request name the user, and the access token if the client used one.
pub fn authenticated(user: &str, token: Option<&str>) {
    let fields = [("auth.user.name", Some(user)), ("auth.token.name", token)];
    add(&LogContext::current(), &fields);
}

/// All later lines of the request name the id of its access token.
pub fn token_used(id: &str) {
    add(&LogContext::current(), &[("auth.token.id", Some(id))]);
}

/// All later lines of the request name the manifest that it gets.
pub fn sending_manifest(digest: &str) {
    add(
        &LogContext::current(),
        &[("http.response.digest", Some(digest))],
    );
}

/// The registry has refused the request for what its client is, or asks for. Call it with the request's context.
pub fn denied(status: u16, reason: Option<&str>) {
    tracing::warn!(
        audit = "denied",
        http.response.status = status,
        reason,
        "request denied"
    );
}

/// The access check passed.
pub fn authorized() {
    tracing::info!("authorized request");
}

/// The access check failed. `why` contains no secret.
pub fn unauthorized(why: &str) {
    tracing::warn!("error authorizing context: {why}");
}

/// As [`unauthorized`], for a client that has not sent its login yet: the first step of each login.
pub fn challenged(why: &str) {
    tracing::info!("error authorizing context: {why}");
}

/// The fields of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResponseFields<'a> {
    /// The status.
    pub status: u16,
    /// Bytes of the body that were sent.
    pub written: u64,
    /// `Content-Type` of the response.
    pub content_type: Option<&'a str>,
    /// From the request's head to the last byte of the response.
    pub duration: Duration,
}

/// The error in a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResponseError<'a> {
    /// The text of the error code: `manifest unknown`.
    pub code: &'a str,
    /// The message to the client.
    pub message: &'a str,
    /// The detail to the client, if there is one.
    pub detail: Option<&'a str>,
    /// The internal cause by a stable name, such as `tag_unknown`. Not sent to the client.
    pub cause: Option<&'a str>,
    /// The cause as a sentence.
    pub explanation: Option<&'a str>,
    /// The response is a step of a working push or pull, such as a challenge.
    pub is_normal: bool,
}

impl ResponseFields<'_> {
    /// Logs a successful request.
    pub fn completed(&self) {
        let duration = GoDuration(self.duration);
        tracing::info!(
            http.response.contenttype = self.content_type,
            http.response.duration = %duration,
            http.response.status = self.status,
            http.response.written = self.written,
            message = "response completed"
        );
    }

    /// Logs a refused or failed request.
    pub fn completed_with_error(&self, failure: &ResponseError<'_>) {
        let duration = GoDuration(self.duration);
        // The level of an event is a constant.
        macro_rules! log {
            ($level:ident) => {
                tracing::$level!(
                    err.code = failure.code,
                    err.message = failure.message,
                    err.detail = failure.detail,
                    err.cause = failure.cause,
                    err.explanation = failure.explanation,
                    http.response.contenttype = self.content_type,
                    http.response.duration = %duration,
                    http.response.status = self.status,
                    http.response.written = self.written,
                    "response completed with error"
                )
            };
        }
        if failure.is_normal {
            log!(info);
        } else {
            log!(error);
        }
    }
}
