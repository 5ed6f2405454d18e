//! Storage that refuses even a claim or a command: a bucket at its quota or under a policy, or a full or read-only directory.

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

use super::{BucketLocation, PostponedClaim, log_directory, store_error};

/// Each attempt costs a few requests.
const RETRY_PAUSE: Duration = Duration::from_secs(3);

pub(super) const WAS_FULL: &str = "the storage was full when it was last used: serving pulls, and refusing pushes until it has room and is claimed";

pub fn is_refusal(error: &anyhow::Error) -> bool {
    store_error(error).is_some_and(StoreError::is_write_refused)
}

/// For a server that starts all the same.
pub(crate) fn log_refusal(error: &anyhow::Error) {
    if store_error(error).is_some_and(StoreError::is_full) {
        tracing::warn!("the storage is full: serving pulls, and refusing pushes until it has room");
    } else {
        tracing::warn!(
            error = format!("{error:#}"),
            "the storage refuses writes: serving pulls, and refusing pushes until it takes them. `roadstead check --connect` names the remedy"
        );
    }
}

/// Repeats a claim while the storage refuses it, or fails: the server serves pulls meanwhile.
pub(crate) async fn until_room<T, F>(claim: impl Fn() -> F) -> Result<T>
where
    F: Future<Output = Result<T>>,
{
    let is_temporary =
        |error: &StoreError| error.is_write_refused() || matches!(error, StoreError::Io { .. });

    loop {
        match claim().await {
            Err(error) if store_error(&error).is_some_and(is_temporary) => sleep(RETRY_PAUSE).await,
            decided => return decided,
        }
    }
}

/// Whether the claim of a bucket would delay a server's pulls, since it waits for the removals of another process.
pub(super) async fn is_being_freed(driver: &dyn Driver) -> bool {
    let awaits_removals = Claim::awaits_removals(driver).await.unwrap_or(false);
    awaits_removals && Claim::is_made(driver).await.is_ok_and(|is_made| !is_made)
}

/// For a command that can neither claim a full bucket, nor leave a message for the registry that has.
pub(super) fn where_to_run(holder: &str) -> String {
    format!(
        "the bucket takes no message to its registry ({holder}). Run this command on the machine or in the container of that registry, \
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

    let claiming = claim_when_room(Arc::clone(driver), claimant, lease.clone());
    Ok(Some(PostponedClaim::new(tokio::spawn(claiming))))
}

/// The task behind the [`PostponedClaim`] of a full bucket.
async fn claim_when_room(
    driver: Arc<dyn Driver>,
    claimant: Claimant,
    lease: ClaimLease,
) -> Result<Option<Claim>> {
    let take = || async {
        let awaits_removals = Claim::awaits_removals(&*driver).await?;
        let claim = Claim::take(Arc::clone(&driver), claimant.clone()).await?;
        Ok((claim, awaits_removals))
    };
    let (claim, has_waited) = until_room(take).await?;

    // A bucket that was full before the first claim cannot tell of removals. They could hit a later push, so wait until
    // they have expired, and keep the claim meanwhile.
    if !has_waited && let Ok(lost) = timeout(scaled(EXPIRY), claim.keep()).await {
        return Err(lost.into());
    }

    tracing::info!("the storage has room again: accepting pushes");
    Ok(Some(claim.with_lease(lease)))
}

/// The local directory for pulls that the storage has refused.
///
/// A registry that has started on a read-only disk has no claim, so it cannot save its pulls even when the disk has recovered.
/// It leaves them here for its next start.
fn pulls_directory(config: &Config) -> Option<PathBuf> {
    match BucketLocation::of(&config.storage.driver) {
        Some(_bucket) => Some(socket(config)?.with_extension("pulls")),
        None => Some(log_directory(config)?.join("unsaved-pulls")),
    }
}

/// Lets the pulls that the storage refuses outlast this process, and adopts those of earlier ones.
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
    let by_digest = pulls
        .into_iter()
        .filter_map(|(manifest, is_by_digest)| is_by_digest.then_some(manifest));
    Ok(by_digest.collect())
}

fn unreadable(directory: &Path) -> String {
    let directory = directory.display();
    format!(
        "could not read the pulls in {directory}; if you remove them, a collection may take images that are in use"
    )
}

/// The socket for commands that the storage cannot carry. Its name tells the storage, since registries may share its directory.
pub fn socket(config: &Config) -> Option<PathBuf> {
    let place: [&str; 3] = match &config.storage.driver {
        DriverKind::Filesystem { root, .. } => {
            let root = root.metadata().ok()?;
            return Some(format!("/dev/shm/roadstead-{}-{}.sock", root.dev(), root.ino()).into());
        }
        DriverKind::S3(s3) => [
            s3.endpoint.as_deref().unwrap_or_default(),
            &s3.bucket,
            &s3.root,
        ],
        DriverKind::Azure(azure) => [&azure.account, &azure.container, &azure.root],
        DriverKind::Gcs(gcs) => ["gcs", &gcs.bucket, &gcs.root],
        DriverKind::InMemory | DriverKind::Unnamed => return None,
    };

    let hash = Digest::of(Algorithm::Sha256, place.join(" ").as_bytes());
    Some(log_directory(config)?.join(format!("{:.8}.sock", hash.hex())))
}
