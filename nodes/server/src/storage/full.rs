//! Storage that has no room even for a claim or a command: a bucket at its quota, or a directory without a reserve.

use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use roadstead_config::{Config, DriverKind};
use roadstead_objects::fence::EXPIRY;
use roadstead_oci::{Algorithm, Digest};
use roadstead_storage_driver::claim::{Claim, ClaimLease, Claimant};
use roadstead_storage_driver::{Driver, StoreError};
use roadstead_util::scaled;
use tokio::time::{sleep, timeout};

use super::{PostponedClaim, log_directory, store_error};

/// Each attempt costs a few requests.
const RETRY_PAUSE: Duration = Duration::from_secs(3);

pub(crate) const NO_ROOM: &str =
    "the storage is full: serving pulls, and refusing pushes until it has room";

pub fn is_full(error: &anyhow::Error) -> bool {
    store_error(error).is_some_and(StoreError::is_full)
}

/// Repeats a claim while the storage is full, or fails: the server serves pulls meanwhile.
pub(crate) async fn until_room<T, F>(claim: impl Fn() -> F) -> Result<T>
where
    F: Future<Output = Result<T>>,
{
    let passes = |it: &StoreError| matches!(it, StoreError::Full(_) | StoreError::Io { .. });
    loop {
        match claim().await {
            Err(error) if store_error(&error).is_some_and(passes) => sleep(RETRY_PAUSE).await,
            decided => return decided,
        }
    }
}

/// Admits removals from a full bucket. A server claims it when it has room.
pub(super) fn claim_later(
    driver: &Arc<dyn Driver>,
    claimant: Claimant,
    lease: &ClaimLease,
) -> Option<PostponedClaim> {
    lease.admit_removals(&claimant.instance);
    if claimant.is_command {
        return None;
    }
    tracing::warn!("{NO_ROOM}");
    let (driver, lease) = (Arc::clone(driver), lease.clone());
    Some(PostponedClaim::new(tokio::spawn(async move {
        let take = || async { Ok(Claim::take(Arc::clone(&driver), claimant.clone()).await?) };
        let claim = until_room(take).await?;
        // A command may have signed removals just before it could see the claim.
        if let Ok(lost) = timeout(scaled(EXPIRY), claim.keep()).await {
            return Err(lost.into());
        }
        tracing::info!("the storage has room again: accepting pushes");
        Ok(Some(claim.with_lease(lease)))
    })))
}

/// The socket for commands that the storage cannot carry. Its name tells the storage, since registries may share its directory.
pub fn socket(config: &Config) -> Option<PathBuf> {
    match &config.storage.driver {
        DriverKind::Filesystem { root, .. } => {
            let root = root.metadata().ok()?;
            Some(format!("/dev/shm/roadstead-{}-{}.sock", root.dev(), root.ino()).into())
        }
        DriverKind::S3(s3) => {
            let endpoint = s3.endpoint.as_deref().unwrap_or_default();
            let place = [endpoint, &s3.bucket, &s3.root].join(" ");
            let hash = Digest::of(Algorithm::Sha256, place.as_bytes());
            Some(log_directory(config)?.join(format!("{:.8}.sock", hash.hex())))
        }
        _without_quotas => None,
    }
}
