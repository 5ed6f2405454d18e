//! A storage that a backup or a restore writes to, while no registry and no other command does.

use std::sync::Arc;

use anyhow::{Result, anyhow};
use roadstead_config::{Config, DriverKind};
use roadstead_storage_driver::Driver;
use roadstead_storage_driver::claim::{Claim, ClaimedDriver, Liveness};

use super::{RootLock, claim_after_cluster, claimant, open_unclaimed, release};
use crate::wiring::bucket::Writers;

/// Runs `work` with the lock or the claim of the storage. Unlike [`open`](super::open), it starts no log of uploads there, and
/// accepts a storage without the remembered id. [`is_in_use`](super::is_in_use) tells its refusal.
///
/// If this process is paused until another takes the claim, the driver refuses its further writes.
pub async fn with_exclusive<T>(
    config: &Config,
    instance: &str,
    work: impl AsyncFnOnce(Arc<dyn Driver>) -> Result<T>,
) -> Result<T> {
    let driver = open_unclaimed(config).await?;

    let lock = match &config.storage.driver {
        DriverKind::Filesystem { root, .. } => Some(RootLock::for_copy(root)?),
        _ => None,
    };
    let claim = if lock.is_some() {
        claim_after_cluster(Writers::Command, &driver, instance).await?
    } else {
        let claimant = claimant(None, instance, Liveness::Answers, true);
        Some(Box::pin(Claim::take(Arc::clone(&driver), claimant)).await?)
    };
    let Some(claim) = claim else {
        return Box::pin(work(driver)).await;
    };

    // In a task of its own, since the work may compute for seconds.
    let renewed = claim.clone();
    let mut renewal = tokio::spawn(async move { renewed.keep().await });

    let guarded = Arc::new(ClaimedDriver::new(driver, claim.lease()));
    let ended = tokio::select! {
        ended = Box::pin(work(guarded)) => ended,
        lost = &mut renewal => return Err(anyhow!("the storage {}", lost?)),
    };

    renewal.abort();
    let _aborted = renewal.await;
    release(claim).await;
    ended
}
