//! Startup messages in the CNCF registry's words, which people and scripts look for.

use std::fmt::Display;
use std::time::Duration;

use crate::time_format::GoDuration;

/// `http.secret` is not set: this process generated a random one. No warning: a storage has one server, or a cluster
/// that shares its secret.
pub fn secret_made_up() {
    tracing::info!(
        "No HTTP secret provided - generated random secret. This may cause problems with uploads if multiple registries \
         are behind a load-balancer. To provide a shared secret, fill in http.secret in the configuration file or set \
         the REGISTRY_HTTP_SECRET environment variable."
    );
}

/// The configuration has no Redis.
pub fn no_redis() {
    tracing::info!("redis not configured");
}

/// The kind of the blob descriptor cache: `inmemory` or `redis`.
pub fn descriptor_cache(kind: &str) {
    tracing::info!("using {kind} blob descriptor cache");
}

/// Abandoned uploads are purged, first after `delay`.
pub fn upload_purge_in(delay: Duration) {
    tracing::info!("Starting upload purge in {}", GoDuration(delay));
}

/// A listener accepts connections.
pub fn listening(address: &dyn Display, tls: bool) {
    let suffix = if tls { ", tls" } else { "" };
    tracing::info!("listening on {address}{suffix}");
}

/// The server of `http.debug.addr` accepts connections.
pub fn debug_listening(address: &dyn Display) {
    tracing::info!("debug server listening {address}");
}

/// Metrics are served at this path.
pub fn metrics_on(path: &str) {
    tracing::info!("providing prometheus metrics on {path}");
}
