//! The options and the state that all handlers share.

use std::sync::Arc;

use http::HeaderValue;
use roadstead_admission::Admission;
use roadstead_auth::Authenticator;
use roadstead_http_server::{Readiness, ReceiptKey};
use roadstead_jobs::Dispatcher;
use roadstead_telemetry::metrics::Metrics;
use roadstead_ui::{LatestCount, RetentionOutlook, SpaceSummary};

use crate::gateways::Gateways;
use crate::health::Health;
use crate::list_response::ListResponses;
use crate::manifest_body::ManifestBodies;
use crate::registry::Registry;
use crate::telemetry::RequestTelemetry;

/// How the HTTP API of a registry behaves.
#[derive(Debug)]
pub struct HttpOptions {
    /// Decides about access.
    pub authenticator: Authenticator,
    /// Added to every response.
    pub headers: Vec<(http::HeaderName, HeaderValue)>,
    pub health: Health,
    /// Reports whether the process is shutting down.
    pub readiness: Readiness,
    /// Verifies at what time a gateway of the cluster received a request.
    pub receipts: Option<ReceiptKey>,
    /// Logs and measures each request.
    pub telemetry: RequestTelemetry,
    /// Carries out the commands of the web UI.
    pub commands: Dispatcher,
}

/// Shared by all handlers.
#[derive(Debug)]
pub(crate) struct Api {
    pub(crate) registry: Arc<Registry>,
    pub(crate) options: HttpOptions,
    pub(crate) admission: Admission,
    pub(crate) manifest_bodies: ManifestBodies,
    pub(crate) lists: Arc<ListResponses>,
    pub(crate) gateways: Gateways,
    /// For the views `Retention` and `Usage`.
    pub(crate) outlook: LatestCount<RetentionOutlook>,
    pub(crate) space: LatestCount<SpaceSummary>,
}

impl Api {
    pub(crate) fn new(registry: Arc<Registry>, options: HttpOptions) -> Self {
        let metrics = options.telemetry.metrics.as_ref().map(Metrics::admission);
        Self {
            admission: Admission::new(
                &registry.config().limits.clients,
                metrics.unwrap_or_default(),
            ),
            manifest_bodies: ManifestBodies::for_manifests(registry.config().limits.manifest_size),
            lists: Arc::new(ListResponses::new(&registry.content.backend.reads)),
            registry,
            options,
            gateways: Gateways::default(),
            outlook: LatestCount::new("the decisions of retention"),
            space: LatestCount::new("the space of the repositories"),
        }
    }
}
