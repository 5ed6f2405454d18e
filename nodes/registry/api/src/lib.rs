//! The HTTP API of the distribution specification and of the CNCF registry.
//!
//! `dispatch` shows the path of a request. Handlers translate between HTTP and the features of a [`Registry`], which know
//! nothing of HTTP.

mod accept;
mod acme_state;
mod admission;
mod announcer;
pub mod authorize;
mod blobs;
mod blocked;
mod budget;
pub mod cluster_state;
mod debug;
mod dispatch;
pub mod error;
mod failed_requests;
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
pub mod node_reports;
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
pub mod status;
mod telemetry;
mod uploads;
mod visibility;

pub use announcer::Announcer;
pub use debug::{Debug, DebugVars, MetricsText, debug_router, status_router};
pub use health::{Health, HealthCheck, HealthProbe};
pub use registry::Registry;
pub use service::ApiService;
pub use state::{Api, HttpOptions, PageHandler};
pub use telemetry::RequestTelemetry;

// For a `PageHandler`.
pub use admission::enter as enter_admission;
pub use blobs::content as blob_response;
pub use gateways::{GatewayStatus, Gateways};
pub use list_response::ListResponses;
pub use login::form as read_form;
pub use query::Query;
pub use request::{ApiRequest, RequestContext};
pub use responses::page_not_found;
pub use route::UI_PATH;
pub use visibility::Viewer;
