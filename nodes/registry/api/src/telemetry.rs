//! Where requests are logged and measured.

use std::time::SystemTime;

use roadstead_telemetry::access::AccessLog;
use roadstead_telemetry::metrics::Metrics;
use roadstead_util::{Clock, system_clock};

#[derive(Clone, derive_more::Debug)]
#[debug("RequestTelemetry")]
pub struct RequestTelemetry {
    /// `None` if metrics are not served.
    pub metrics: Option<Metrics>,
    pub access_log: Option<AccessLog>,
    /// Also dates the forms of the web UI, and checks the receipts of gateways.
    pub clock: Clock,
}

impl RequestTelemetry {
    pub fn new(metrics: Option<Metrics>, access_log: Option<AccessLog>) -> Self {
        Self {
            metrics,
            access_log,
            clock: system_clock(),
        }
    }

    /// The time of day.
    pub fn now(&self) -> SystemTime {
        (self.clock)()
    }
}
