//! Traces for `OpenTelemetry`: off without a configured endpoint.
//!
//! The exporter's own thread sends spans in batches, by OTLP over HTTP. Its queue holds 2048 spans. Spans that exceed
//! the queue, or that the collector does not accept, are lost: traces are samples, and no request waits for them.

mod masking;

use std::io;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http::{HeaderMap, Request, Response, Uri};
use http_body_util::Full;
use opentelemetry::propagation::TextMapPropagator as _;
use opentelemetry::trace::TracerProvider as _;
use opentelemetry::{Key, KeyValue};
use opentelemetry_http::{HeaderExtractor, HttpClient, HttpError};
use opentelemetry_otlp::{
    ExporterBuildError, SpanExporter, WithExportConfig as _, WithHttpConfig as _,
};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{SdkTracerProvider, Tracer};
use roadstead_config::{TraceCollector, without_password};
use roadstead_http_client::{Client, ClientOptions, TlsTrust};
use roadstead_pem::FileError;
use roadstead_util::FailureStreak;
use tokio::runtime::{Builder, Runtime};
use tracing::{Span, Subscriber};
use tracing_opentelemetry::{OpenTelemetryLayer, OpenTelemetrySpanExt as _};
use tracing_subscriber::registry::LookupSpan;

use crate::log::ProcessIdentity;

/// A batch is lost if the collector does not respond within this time.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum size in bytes of a collector's response, which is short.
const LONGEST_ANSWER: usize = 64 * 1024;

/// Longer than the exporter collects spans for a batch, so that batches share a connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// Errors that prevent the export of traces.
#[derive(Debug, thiserror::Error)]
pub enum TraceExportError {
    /// The endpoint is not an HTTP address, or contains credentials.
    #[error("{variable}: traces go to an address such as http://127.0.0.1:4318, not to {shown:?}")]
    Endpoint {
        /// The environment variable that sets the endpoint.
        variable: &'static str,
        /// The endpoint, without secrets.
        shown: String,
    },
    /// The certificate file is missing, or contains no certificate.
    #[error("OTEL_EXPORTER_OTLP_CERTIFICATE: {0}")]
    Certificate(#[from] FileError),
    /// The system has no file descriptors left for the exporter.
    #[error("the exporter of traces: {0}")]
    Runtime(#[from] io::Error),
    /// The exporter refuses its options, which also come from the environment.
    #[error("the exporter of traces: {0}")]
    Exporter(#[from] ExporterBuildError),
}

/// Sends spans to a collector. [`crate::log::start`] takes it, since logs and traces come from the same events.
#[derive(Clone, Debug)]
pub struct Traces(SdkTracerProvider);

impl Traces {
    /// Starts the exporter.
    pub fn start(
        collector: &TraceCollector,
        identity: &ProcessIdentity,
    ) -> Result<Self, TraceExportError> {
        let endpoint = collector.endpoint.trim_end_matches('/');
        let uri = endpoint.parse::<Uri>().ok();
        let is_http = |uri: &Uri| matches!(uri.scheme_str(), Some("http" | "https"));
        let is_valid = |uri: &Uri| is_http(uri) && uri.host().is_some();
        if !uri.as_ref().is_some_and(is_valid) || endpoint.contains('@') {
            let variable = if collector.is_whole {
                "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"
            } else {
                "OTEL_EXPORTER_OTLP_ENDPOINT"
            };
            let shown = without_password(&collector.endpoint).into_owned();
            return Err(TraceExportError::Endpoint { variable, shown });
        }
        let trust = match &collector.certificate {
            Some(path) => TlsTrust::bundle(path)?,
            None => TlsTrust::system(),
        };
        let url = if collector.is_whole {
            collector.endpoint.clone()
        } else {
            format!("{endpoint}/v1/traces")
        };
        let timeout = collector.timeout.unwrap_or(TIMEOUT);
        let exporter = SpanExporter::builder()
            .with_http()
            .with_http_client(CollectorClient::new(trust, timeout)?)
            .with_endpoint(url)
            .with_timeout(timeout)
            .build()?;
        Ok(Self(
            SdkTracerProvider::builder()
                .with_batch_exporter(masking::MaskingExporter(exporter))
                .with_resource(resource(collector, identity))
                .build(),
        ))
    }

    /// The layer that converts spans of `tracing` into spans of `OpenTelemetry`.
    pub(crate) fn layer<S>(&self) -> OpenTelemetryLayer<S, Tracer>
    where
        S: Subscriber + for<'span> LookupSpan<'span>,
    {
        tracing_opentelemetry::layer()
            .with_tracer(self.0.tracer("roadstead"))
            .with_location(false)
            .with_threads(false)
    }

    /// Sends the queued spans. Blocks for up to `timeout`.
    pub fn finish(&self, timeout: Duration) {
        if let Err(error) = self.0.shutdown_with_timeout(timeout) {
            tracing::warn!(%error, "the last traces were not sent");
        }
    }
}

/// The attributes of this process. `OTEL_RESOURCE_ATTRIBUTES` takes precedence over the process's own values.
fn resource(collector: &TraceCollector, identity: &ProcessIdentity) -> Resource {
    /// The library's name for a service without a name.
    const UNKNOWN: &str = "unknown_service";
    let configured = Resource::builder().build();
    let own = [
        ("service.version", identity.version.clone()),
        ("service.instance.id", identity.instance.clone()),
    ];
    let missing = own
        .into_iter()
        .filter(|(name, _)| configured.get(&Key::new(*name)).is_none());
    let missing = missing.map(|(name, value)| KeyValue::new(name, value));
    let name = configured.get(&Key::new("service.name"));
    let is_named = name.is_some_and(|name| !name.as_str().starts_with(UNKNOWN));
    let resource = Resource::builder().with_attributes(missing);
    match &collector.service {
        Some(name) => resource.with_service_name(name.clone()),
        None if is_named => resource,
        None => resource.with_service_name("roadstead"),
    }
    .build()
}

/// Adds `span` to the client's trace, if the request has a `traceparent` header. Must be called before the span is
/// entered; has no effect without [`Traces`].
pub fn continue_from(span: &Span, headers: &HeaderMap) {
    if span.is_disabled() || !headers.contains_key("traceparent") {
        return;
    }
    let context = TraceContextPropagator::new().extract(&HeaderExtractor(headers));
    let _nothing_is_traced = span.set_parent(context);
}

/// Sends batches. Blocks the exporter's thread, which has no async runtime.
#[derive(Debug)]
struct CollectorClient {
    client: Client,
    runtime: Runtime,
    timeout: Duration,
    /// Whether the last batch was lost, so that a collector's failure is logged once.
    failures: FailureStreak,
}

impl CollectorClient {
    fn new(trust: TlsTrust, timeout: Duration) -> io::Result<Self> {
        Ok(Self {
            client: Client::new(&ClientOptions {
                tunnel_http: true,
                idle_timeout: IDLE_TIMEOUT,
                ..ClientOptions::new(trust)
            }),
            runtime: Builder::new_current_thread().enable_all().build()?,
            timeout,
            failures: FailureStreak::default(),
        })
    }
}

#[async_trait]
impl HttpClient for CollectorClient {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let sending = self
            .client
            .fetch(request.map(Full::new), self.timeout, LONGEST_ANSWER);
        let answer = self.runtime.block_on(sending);
        let problem = match &answer {
            Ok(answer) if answer.status().is_success() => None,
            Ok(answer) => Some(answer.status().to_string()),
            Err(error) => Some(error.to_string()),
        };
        match problem {
            Some(problem) if self.failures.begin() => tracing::warn!(
                problem,
                "traces are lost: the collector does not accept them"
            ),
            None if self.failures.end() => tracing::info!("the collector accepts traces again"),
            _ => {}
        }
        Ok(answer?)
    }
}

#[cfg(test)]
mod tests;
