//! The HTTP API of the distribution specification and of the CNCF registry, and the routes of the web UI.
//!
//! `dispatch` shows the path of a request. Handlers translate between HTTP and the features of a [`Registry`], which know
//! nothing of HTTP.

mod accept;
mod acme_state;
mod admission;
mod authorize;
mod blobs;
mod budget;
mod debug;
mod dispatch;
mod error;
mod gateways;
pub mod health;
mod list_response;
mod listings;
mod location;
mod login;
mod manifest_body;
mod manifests;
mod mirror;
mod multipart_ranges;
mod node_reports;
mod notifier;
mod probes;
mod query;
mod quota;
mod read_through;
mod referrers;
mod registry;
mod replication;
mod request;
mod request_log;
mod responses;
mod route;
mod service;
mod stale;
mod state;
mod telemetry;
mod uploads;
mod visibility;
mod web_ui;

pub use debug::{Debug, DebugVars, MetricsText, debug_router, status_router};
pub use health::{Health, HealthCheck, HealthProbe};
pub use registry::Registry;
pub use service::ApiService;
pub use state::HttpOptions;
pub use telemetry::RequestTelemetry;
