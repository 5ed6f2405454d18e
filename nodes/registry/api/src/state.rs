//! The options and the state that all handlers share.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use futures::future::BoxFuture;
use http::{HeaderValue, Response};
use parking_lot::Mutex;
use roadstead_admission::Admission;
use roadstead_auth::Authenticator;
use roadstead_content::Backend;
use roadstead_http_server::body::Body as Incoming;
use roadstead_http_server::{Readiness, ReceiptKey};
use roadstead_jobs::Dispatcher;
use roadstead_oci::Name;
use roadstead_telemetry::metrics::Metrics;
use roadstead_util::Refreshed;
use tokio::time::Instant;

use crate::failed_requests::FailedRequests;
use crate::gateways::Gateways;
use crate::health::Health;
use crate::list_response::ListResponses;
use crate::manifest_body::ManifestBodies;
use crate::registry::Registry;
use crate::request::ApiRequest;
use crate::telemetry::RequestTelemetry;

/// Sets of repositories whose advice is remembered, and readings of it at a time.
const QUOTA_REPOSITORIES: usize = 64;
const QUOTA_READINGS: usize = 2;

/// Answers the requests below `/ui`. They arrive without authorization and admission.
pub trait PageHandler: std::fmt::Debug + Send + Sync {
    /// `path` is what follows `/ui`.
    fn answer<'a>(
        &'a self,
        api: &'a Arc<Api>,
        request: ApiRequest,
        path: &'a str,
        body: Incoming,
    ) -> BoxFuture<'a, Response<Body>>;
}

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

/// The facts about this server that take I/O to learn. Workers keep them current, so that a report never waits.
#[derive(Debug, Clone, Default)]
pub(crate) struct Observed {
    /// The node's address for gateways; empty for a single registry.
    pub(crate) address: String,
    /// No member answers.
    pub(crate) is_cut_off: bool,
    /// Since when the node has been without a lease.
    pub(crate) unleased_since: Option<Instant>,
    /// The id of the cluster in the storage, while this node has no lease.
    pub(crate) cluster: String,
    /// The directory hangs, or is gone.
    pub(crate) lacks_storage: bool,
    pub(crate) low_space: Option<String>,
    /// The fingerprint of the htpasswd file.
    pub(crate) users: Option<String>,
}

/// Shared by all handlers.
#[derive(Debug)]
pub struct Api {
    pub registry: Arc<Registry>,
    pub options: HttpOptions,
    pub(crate) admission: Admission,
    pub(crate) manifest_bodies: ManifestBodies,
    pub lists: Arc<ListResponses>,
    pub gateways: Gateways,
    pub(crate) observed: Mutex<Observed>,
    /// When the storage was last measured for a gateway, and its delay.
    pub(crate) storage_delay: tokio::sync::Mutex<Option<(Instant, Duration)>>,
    pub(crate) failed_requests: FailedRequests,
    pub(crate) pages: Option<Arc<dyn PageHandler>>,
    /// For refusals by a quota: sentences about the images that a client could delete, by repositories and their versions.
    pub(crate) quota_advice: Refreshed<Vec<(Name, u64)>, Vec<String>>,
}

impl Api {
    pub(crate) fn new(
        registry: Arc<Registry>,
        options: HttpOptions,
        pages: Option<Arc<dyn PageHandler>>,
    ) -> Self {
        let metrics = options.telemetry.metrics.as_ref().map(Metrics::admission);
        Self {
            admission: Admission::new(
                &registry.config().limits.clients,
                metrics.unwrap_or_default(),
            ),
            manifest_bodies: ManifestBodies::for_manifests(registry.config().limits.manifest_size),
            lists: Arc::new(ListResponses::new(&registry.content.backend.caches().reads)),
            registry,
            options,
            gateways: Gateways::default(),
            observed: Mutex::default(),
            storage_delay: tokio::sync::Mutex::default(),
            failed_requests: FailedRequests::default(),
            pages,
            quota_advice: Refreshed::new(QUOTA_REPOSITORIES, QUOTA_READINGS),
        }
    }

    pub(crate) fn backend(&self) -> &Backend {
        &self.registry.content.backend
    }
}
