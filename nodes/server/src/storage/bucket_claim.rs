//! The claim of a single registry or a command on its bucket. While the bucket fails or refuses writes, the claim waits.

use std::sync::Arc;

use anyhow::Result;
use roadstead_storage_driver::Driver;
use roadstead_storage_driver::claim::{Claim, ClaimError, ClaimLease, Claimant};
use tokio_util::task::AbortOnDropHandle;

use super::{BucketLocation, BucketStart, Tenure, full, release, store_error};

/// A bucket that fails is claimed while the server serves pulls.
pub(super) async fn claim_or_postpone(
    start: BucketStart,
    driver: Arc<dyn Driver>,
    claimant: Option<Claimant>,
    lease: ClaimLease,
) -> Result<Tenure> {
    if start.postponed().is_none() {
        let claimed = claim_unless_refused(&start, &driver, claimant.clone(), &lease).await;
        // An attempt that meets an outage postpones the start.
        if start.postponed().is_none() {
            return claimed;
        }
    }

    let after_outage = tokio::spawn(async move {
        let tenure = claim_unless_refused(&start, &driver, claimant, &lease).await?;
        if let Tenure::Awaited(_) = tenure {
            // The outage is over, but the bucket is full or refuses writes.
            start.complete("", "");
        }
        tenure.claim().await
    });
    Ok(Tenure::Awaited(AbortOnDropHandle::new(after_outage)))
}

/// A bucket that refuses writes, or did a moment ago, is also claimed while the server serves pulls.
async fn claim_unless_refused(
    start: &BucketStart,
    driver: &Arc<dyn Driver>,
    claimant: Option<Claimant>,
    lease: &ClaimLease,
) -> Result<Tenure> {
    let claiming = Box::pin(claim_bucket(start, driver, claimant.clone(), lease.clone()));
    let Some(claimant) = claimant else {
        return Ok(claiming.await?.into());
    };

    if !claimant.is_command && full::is_being_freed(&**driver).await {
        start.remembered.check_store(&**driver).await?;
        // A claim would wait for the removals of another process now, and delay the pulls.
        tracing::warn!("{}", full::WAS_FULL);
    } else {
        let refusal = match claiming.await {
            Err(error) if full::is_refusal(&error) => error,
            claimed => return Ok(claimed?.into()),
        };

        if let Some(cause) = store_error(&refusal) {
            lease.set_refusal(cause);
        }

        if !claimant.is_command {
            full::log_refusal(&refusal);
        } else if let Some(holder) = Claim::holder(&**driver).await? {
            return Err(refusal.context(full::where_to_run(&holder)));
        }
    }

    let postponed = full::claim_later(driver, claimant, lease).await?;
    Ok(postponed.map_or(Tenure::Unclaimed, Tenure::Awaited))
}

/// Completes the start of a single registry. A read-only one has no claimant.
async fn claim_bucket(
    start: &BucketStart,
    driver: &Arc<dyn Driver>,
    claimant: Option<Claimant>,
    lease: ClaimLease,
) -> Result<Option<Claim>> {
    let take = || async {
        start.remembered.check_store(&**driver).await?;
        let Some(claimant) = claimant.clone() else {
            return anyhow::Ok(None);
        };

        let is_server = !claimant.is_command;
        let claim = Claim::take_or_resume(Arc::clone(driver), claimant).await?;
        if is_server && let Err(refusal) = start.remembered.adopt(&**driver).await {
            release(claim).await;
            return Err(refusal);
        }
        Ok(Some(claim))
    };
    let claim = start.claim(take).await.map_err(|error| {
        let Some(bucket) = BucketLocation::of(&start.kind) else {
            return error;
        };
        match error.downcast::<ClaimError>() {
            Ok(claim_error) => bucket.refused(claim_error),
            Err(other) => other,
        }
    })?;

    let claim = claim.map(|claim| claim.with_lease(lease));
    // Only a node joins under the ids of its last start.
    start.complete("", "");
    Ok(claim)
}
