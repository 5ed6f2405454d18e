//! The metrics and the access log of a registry.

use std::sync::Arc;

use anyhow::Result;
use roadstead_api::RequestTelemetry;
use roadstead_config::Config;
use roadstead_metadata_client::{Metadata, ProposalSample};
use roadstead_sharing::{SharedReads, SharingEvent};
use roadstead_storage_driver::{Driver, DriverMeter, MeteredDriver};
use roadstead_telemetry::access::AccessLog;
use roadstead_telemetry::metrics::Metrics;

use crate::access_log;

/// Metrics and access log.
pub(crate) struct Telemetry {
    pub(crate) metrics: Metrics,
    /// Requests and calls to the storage are measured only if the metrics are served.
    is_served: bool,
    pub(crate) access_log: Option<AccessLog>,
}

impl Telemetry {
    pub(crate) fn build(config: &Config) -> Result<Self> {
        let metrics = Metrics::new(
            roadstead_telemetry::program_version(),
            roadstead_util::system_clock()(),
        );
        for (section, count) in config.suspects.counts() {
            metrics.doubtful_settings(section, count);
        }
        let access_log = access_log::start(&config.log)?;
        if let Some(log) = &access_log {
            metrics.watch_access_log(log);
        }
        let debug = config.http.debug.as_ref();
        Ok(Self {
            is_served: debug.is_some_and(|debug| debug.metrics_path.is_some()),
            metrics,
            access_log,
        })
    }

    pub(crate) fn requests(&self) -> RequestTelemetry {
        let metrics = self.is_served.then(|| self.metrics.clone());
        RequestTelemetry::new(metrics, self.access_log.clone())
    }

    /// The driver with metrics, if they are served.
    pub(crate) fn metered_storage(&self, store: Arc<dyn Driver>) -> Arc<dyn Driver> {
        if !self.is_served {
            return store;
        }
        let metrics = self.metrics.clone();
        let meter: DriverMeter =
            Arc::new(move |driver, action, took| metrics.storage_action(driver, action, took));
        Arc::new(MeteredDriver::new(store, meter))
    }

    pub(crate) fn count_shared_reads(&self, reads: &SharedReads) {
        let metrics = self.metrics.clone();
        reads.observe(move |event| match event {
            SharingEvent::Read => metrics.read_shared(),
            SharingEvent::Bytes(bytes) => metrics.bytes_shared(bytes),
            SharingEvent::Memory(bytes) => metrics.set_shared_memory(bytes),
        });
    }

    /// The metadata service with metrics.
    pub(crate) fn metered_metadata(&self, metadata: Arc<dyn Metadata>) -> Arc<dyn Metadata> {
        let metrics = self.metrics.clone();
        let meter = move |decision: ProposalSample| {
            metrics.observe_proposal(decision.command, decision.outcome, decision.took);
            metrics.count_decided_sessions(decision.command, decision.sessions);
        };
        metadata.measure(Arc::new(meter));
        metadata
    }
}
