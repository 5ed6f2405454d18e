//! Frees the storage of a lost cluster for a new one.
//!
//! ```text
//! command   sets the flag ──▶ takes the claim ──▶ removes the cluster's id ──▶ releases the claim, removes the flag
//! node      without a quorum: stops renewing the claim, and serves pulls ──────────────────────────▶ starts again
//! ```
//! The claim is the fence: a node that still has a quorum keeps it, so the command fails; a paused node finds it expired.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use roadstead_config::Config;
use roadstead_content::Backend;
use roadstead_metadata_client::RemoteMetadata;
use roadstead_metadata_server::FoundingCheck;
use roadstead_storage_driver::claim::{Claim, ClaimError, Claimant, ClaimedDriver};
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{Driver, Put};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::claiming::liveness;
use super::cold_start::has_quorum;
use super::{MARK_BYTES, RETRY_INTERVAL};
use crate::{restart, storage};

/// The holder of the claim during the command.
pub(super) const RECOVERY: &str = "`roadstead cluster recover`";

/// Time for a node to lose its lease, to see the flag, and to miss the quorum.
const NODES_YIELD_WITHIN: Duration = Duration::from_secs(15);

/// The id of the cluster that the storage belongs to.
pub async fn cluster_of(store: &dyn Driver) -> Result<Option<String>> {
    let found = store.get_optional(&own::CLUSTER_ID, MARK_BYTES).await?;
    Ok(found.map(|id| String::from_utf8_lossy(&id).escape_debug().collect()))
}

/// Blank machines form no group while the storage names a cluster: its members may run at other addresses.
pub fn founding_check(config: &Config) -> FoundingCheck {
    let config = Arc::new(config.clone());
    Arc::new(move || {
        let config = Arc::clone(&config);
        Box::pin(async move {
            if storage::is_unused_directory(&config) {
                return Ok(());
            }
            let reading = async { cluster_of(&*storage::open_unclaimed(&config).await?).await };
            let reason = match reading.await {
                Ok(None) => return Ok(()),
                Ok(Some(id)) => format!(
                    "all listed machines are empty, but the storage belongs to cluster {id}: list one of its machines in \
                     cluster.machines, or run {RECOVERY} if they are lost"
                ),
                Err(error) => format!("cannot read the storage: {error:#}"),
            };
            // Each attempt costs a bucket a connection and a request.
            sleep(RETRY_INTERVAL).await;
            Err(reason)
        })
    })
}

/// Waits until no node of the cluster `lost` can write, and removes its id from the storage.
pub async fn free_storage(config: &Config, store: &Arc<dyn Driver>, lost: &str) -> Result<()> {
    store.put(vec![Put::flag(own::RECOVERY)]).await?;
    let freeing = async {
        let claim = take_claim(config, store).await?;
        let claimed: Arc<dyn Driver> =
            Arc::new(ClaimedDriver::new(Arc::clone(store), claim.lease()));
        if cluster_of(&*claimed).await?.as_deref() == Some(lost) {
            claimed.remove_if_exists(&own::CLUSTER_ID).await?;
        }
        anyhow::Ok(claim.release().await?)
    };
    let freed = Box::pin(freeing).await;
    store.remove_if_exists(&own::RECOVERY).await?;
    freed
}

async fn take_claim(config: &Config, store: &Arc<dyn Driver>) -> Result<Claim> {
    let began = Instant::now();
    loop {
        let claimant = Claimant {
            owner: None,
            instance: Uuid::new_v4().to_string(),
            host: RECOVERY.to_owned(),
            liveness: liveness(&config.storage.driver),
            is_command: true,
        };
        let is_last = began.elapsed() > NODES_YIELD_WITHIN;
        match Claim::take(Arc::clone(store), claimant).await {
            Err(ClaimError::InUse { host }) if is_last => bail!(
                "the storage is still in use by {host}, so nothing was changed. A node may have a quorum of members that this \
                 configuration does not list: stop it, and repeat the command"
            ),
            Err(ClaimError::InUse { .. }) => {}
            taken => return taken.context("the storage"),
        }
    }
}

/// The part of a joined node. Once it has given up the claim it starts again, also if the command fails.
pub(crate) async fn follow(
    backend: Backend,
    remote: Arc<RemoteMetadata>,
    claim_given_up: CancellationToken,
    drain: CancellationToken,
) {
    // This node has a quorum, so the flag is that of an interrupted command.
    if backend.lease.is_held() && is_flagged(&backend).await == Some(true) {
        let _or_at_the_next_start = backend.store.remove_if_exists(&own::RECOVERY).await;
    }
    while backend.lease.is_held()
        || is_flagged(&backend).await != Some(true)
        || has_quorum(Arc::clone(&remote)).await
    {
        sleep(RETRY_INTERVAL).await;
    }
    tracing::warn!("{RECOVERY} runs: giving up the claim on the storage; pulls continue");
    claim_given_up.cancel();
    while !backend.lease.is_held() && is_flagged(&backend).await != Some(false) {
        sleep(RETRY_INTERVAL).await;
    }
    restart::request();
    drain.cancel();
}

/// `None` if the storage does not answer.
async fn is_flagged(backend: &Backend) -> Option<bool> {
    let found = backend.store.get_optional(&own::RECOVERY, MARK_BYTES).await;
    found.ok().map(|flag| flag.is_some())
}
