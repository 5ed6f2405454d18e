//! The access log of a registry or a gateway.

use anyhow::{Context as _, Result};
use roadstead_config::LogSettings;
use roadstead_telemetry::access::AccessLog;

use crate::LAST_LINES_WITHIN;

/// Starts the access log on standard output, unless it is disabled.
pub(crate) fn start(log: &LogSettings) -> Result<Option<AccessLog>> {
    let started = (!log.access_log_disabled).then(AccessLog::to_standard_output);
    started.transpose().context("log.accesslog")
}

/// Waits for its last lines, or until the time limit is over.
pub(crate) async fn finish(log: Option<AccessLog>) {
    if let Some(log) = log {
        let _written = tokio::task::spawn_blocking(move || log.finish(LAST_LINES_WITHIN)).await;
    }
}
