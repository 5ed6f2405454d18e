//! Storage that has no room even for a claim or a command: a bucket at its quota, or a directory without a reserve.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use roadstead_config::{Config, DriverKind};
use roadstead_content::{Content, ManifestKey, UnsavedPulls};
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

pub(super) const WAS_FULL: &str = "the storage was full when it was last used: serving pulls, and refusing pushes until it has room and is claimed";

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

/// Whether the claim of a bucket would delay a server's pulls, since it waits for the removals of another process.
pub(super) async fn is_being_freed(driver: &dyn Driver) -> bool {
    let is_awaited = Claim::awaits_removals(driver).await;
    is_awaited.unwrap_or(false) && Claim::is_made(driver).await.is_ok_and(|it| !it)
}

/// For a command that can neither claim a full bucket, nor leave a message for the registry that has.
pub(super) fn where_to_run(holder: &str) -> String {
    format!(
        "the bucket has no room for a message to its registry ({holder}). Run this command on the machine or in the container of that registry, \
         in a cluster of any node, with the server's user and configuration: it then uses a socket in metadata.dir. \
         If no server runs any more, remove roadstead/server from the bucket, and run it again"
    )
}

/// Admits removals from a full bucket. A server claims it when it has room.
pub(super) async fn claim_later(
    driver: &Arc<dyn Driver>,
    claimant: Claimant,
    lease: &ClaimLease,
) -> Result<Option<PostponedClaim>> {
    lease.admit_removals(&**driver, &claimant.instance).await?;
    if claimant.is_command {
        return Ok(None);
    }
    let (driver, lease) = (Arc::clone(driver), lease.clone());
    Ok(Some(PostponedClaim::new(tokio::spawn(async move {
        let take = || async {
            let waits = Claim::awaits_removals(&*driver).await?;
            let claim = Claim::take(Arc::clone(&driver), claimant.clone()).await?;
            Ok((claim, waits))
        };
        let (claim, has_waited) = until_room(take).await?;
        // A bucket that was full before the first claim cannot tell of removals.
        if !has_waited && let Ok(lost) = timeout(scaled(EXPIRY), claim.keep()).await {
            return Err(lost.into());
        }
        tracing::info!("the storage has room again: accepting pushes");
        Ok(Some(claim.with_lease(lease)))
    }))))
}

/// The local directory for pulls that a bucket has refused.
fn pulls_directory(config: &Config) -> Option<PathBuf> {
    let is_bucket = matches!(config.storage.driver, DriverKind::S3(_));
    let socket = socket(config).filter(|_| is_bucket)?;
    Some(socket.with_extension("pulls"))
}

/// Lets the pulls that a bucket refuses outlast this process, and adopts those of earlier ones.
pub(crate) fn keep_unsaved_pulls(content: &Content) -> Result<()> {
    let Some(directory) = pulls_directory(&content.backend.config) else {
        return Ok(());
    };
    let adopted = content.pulls.keep_unsaved_in(&directory);
    adopted.with_context(|| unreadable(&directory))
}

/// The manifests that servers with this `metadata.dir` have sent by digest, without room to save that.
pub fn unsaved_uses(config: &Config) -> Result<Vec<ManifestKey>> {
    let Some(directory) = pulls_directory(config) else {
        return Ok(Vec::new());
    };
    let (_, pulls) = UnsavedPulls::read(&directory).with_context(|| unreadable(&directory))?;
    Ok(pulls.into_iter().filter(|it| it.1).map(|it| it.0).collect())
}

fn unreadable(directory: &Path) -> String {
    let directory = directory.display();
    format!(
        "could not read the pulls in {directory}; if you remove them, a collection may take images that are in use"
    )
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
