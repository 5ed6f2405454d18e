//! The options and the state that all handlers share.

use std::sync::Arc;

use http::HeaderValue;
use roadstead_auth::Authenticator;
use roadstead_events::Notifier;
use roadstead_http_server::{Readiness, ReceiptKey};

use super::gateways::Gateways;
use super::list_response::ListResponses;
use super::manifest_body::ManifestBodies;
use super::telemetry::RequestTelemetry;
use crate::health::Health;
use crate::registry::Registry;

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
    /// Records events for notification endpoints.
    pub notifier: Option<Notifier>,
}

/// Shared by all handlers.
#[derive(Debug)]
pub(crate) struct Api {
    pub(super) registry: Arc<Registry>,
    pub(super) options: HttpOptions,
    pub(super) manifest_bodies: ManifestBodies,
    pub(super) lists: ListResponses,
    pub(super) gateways: Gateways,
}

impl Api {
    pub(super) fn new(registry: Arc<Registry>, options: HttpOptions) -> Self {
        Self {
            manifest_bodies: ManifestBodies::for_manifests(registry.config().limits.manifest_size),
            registry,
            options,
            lists: ListResponses::new(),
            gateways: Gateways::default(),
        }
    }
}
