//! Reads the log of a single registry without writing to it.

use std::sync::Arc;

use anyhow::Result;
use roadstead_config::Config;
use roadstead_metadata_client::{LocalMetadata, LogLocation, Metadata};
use roadstead_util::system_clock;

pub const UNREAD: &str = "could not read sessions.redb, so only the access tokens and revocations in roadstead/tokens count; \
    if an earlier release changed tokens last, start the registry once without read-only mode";

/// Opens the log of a single registry.
pub async fn at(location: LogLocation) -> Result<Arc<dyn Metadata>> {
    let opened = tokio::task::spawn_blocking(move || LocalMetadata::open(location, system_clock()));
    Ok(Arc::new(opened.await??))
}

/// A copy in memory of the log of a single registry. It is empty without a log, and beside the reason why that cannot be
/// read.
pub async fn read(config: &Config) -> Result<(Arc<dyn Metadata>, Option<anyhow::Error>)> {
    let file = super::log_directory(config).map(|directory| directory.join(super::SESSIONS));
    let failure = match file.filter(|file| file.try_exists().unwrap_or(true)) {
        None => None,
        Some(file) => match at(LogLocation::CopyOf(file)).await {
            Ok(copy) => return Ok((copy, None)),
            Err(error) => Some(error),
        },
    };
    Ok((at(LogLocation::Memory).await?, failure))
}
