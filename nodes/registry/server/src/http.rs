//! The HTTP API of the distribution specification and of the CNCF registry: parse, authorize, call a service, respond.

mod accept;
mod audit;
mod authorize;
mod blobs;
mod debug;
mod dispatch;
mod error;
mod gateways;
mod list_response;
mod listings;
mod location;
mod login;
mod manifest_body;
mod manifests;
mod mirror;
mod multipart_ranges;
mod notifier;
mod page;
mod probes;
mod query;
mod quota;
mod referrers;
mod request;
mod request_log;
mod responses;
mod route;
mod service;
mod state;
mod telemetry;
mod uploads;

pub use debug::{
    Debug, DebugVars, MetricsText, ProcessStatus, ReadinessProblem, debug_router, status_router,
};
pub use service::ApiService;
pub use state::HttpOptions;
pub use telemetry::RequestTelemetry;
