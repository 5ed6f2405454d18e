//! The sections `storage.cache` and `redis`.

use anyhow::Result;
use roadstead_cache::{Cache, CacheOptions, Descriptors, LeaseOptions, TrustedWhile};
use roadstead_config::{CacheKind, Config, DriverKind};
use roadstead_metadata_client::{BootClock, TAG_LEASE};
use roadstead_storage_driver::claim::ClaimLease;
use roadstead_telemetry::metrics::Metrics;
use roadstead_telemetry::startup;

use crate::ServerRole;

/// Builds the configured cache of descriptors, and the caches of manifests and of a bucket's hot tags, which need no
/// setting. With a claim on the storage, tags and descriptors are used only while its lease is held: otherwise another
/// registry may change them.
pub(crate) async fn build(
    config: &Config,
    metrics: Metrics,
    lease: Option<ClaimLease>,
    role: ServerRole,
    clock: BootClock,
) -> Result<Cache> {
    let mut options = options(config)?;
    if let DriverKind::S3(_) | DriverKind::Azure(_) | DriverKind::Gcs(_) = config.storage.driver {
        options.leases = Some(LeaseOptions {
            clock,
            tag_lease: TAG_LEASE,
            is_alone: role == ServerRole::Alone,
        });
    }
    if config.storage.read_only {
        // A read-only registry does not keep others from deleting.
        options.trusted_while = TrustedWhile::new(|| false);
    } else if let Some(lease) = lease {
        options.trusted_while = TrustedWhile::new(move || lease.is_held());
    }
    Ok(Cache::build(options, Some(metrics)).await)
}

fn options(config: &Config) -> Result<CacheOptions> {
    let mut options = CacheOptions::default();
    match config.storage.cache {
        Some(CacheKind::InMemory { size }) => {
            options.descriptors = Some(Descriptors {
                count: size,
                ..Descriptors::default()
            });
            startup::descriptor_cache("inmemory");
        }
        Some(CacheKind::Redis) => {
            options.descriptors = Some(Descriptors::default());
            let redis = config.redis.as_ref().map(super::redis::options);
            options.redis = redis.transpose()?;
            startup::descriptor_cache("redis");
        }
        None => {}
    }
    Ok(options)
}
