//! A cluster's memory of [the id of its storage](crate::storage::identity).
//!
//! The first node writes it unless the storage has one, and its join enters it in the log. From then on, a node refuses each storage without that id
//! before it writes there. Otherwise a machine that starts first, and without its mount, would serve an empty directory.

use anyhow::{Result, bail};
use roadstead_config::{Config, DriverKind};
use roadstead_metadata_client::{BUDGET, ClusterId, ClusterView, Metadata as _, RemoteMetadata};
use roadstead_oci::{Algorithm, Digest};
use roadstead_telemetry::program_version;
use roadstead_util::FailureStreak;
use uuid::Uuid;

use super::RETRY_INTERVAL;
use crate::serve::storage_location;
use crate::storage::BucketLocation;
use crate::storage::identity::{self, RememberedStorage};

/// The id that a node of a new cluster writes, unless the storage has one.
pub(super) fn proposal(driver: &DriverKind, cluster: ClusterId) -> String {
    match BucketLocation::of(driver) {
        // Some buckets ignore conditions, and keep the last write. So all nodes write the same.
        Some(bucket) => {
            let hash = Digest::of(Algorithm::Sha256, format!("{cluster} {bucket}").as_bytes());
            format!("{:.32}", hash.hex())
        }
        // One path can be a different directory on each machine. In a shared one, only the first write succeeds.
        None => Uuid::new_v4().simple().to_string(),
    }
}

/// Waits without a time limit until the members tell whether the cluster has served a storage.
pub(super) async fn cluster_view(remote: &RemoteMetadata) -> Result<ClusterView> {
    let failures = FailureStreak::default();
    loop {
        match remote.cluster_view().await {
            Ok(view) => return Ok(view),
            Err(error) if failures.begin() => {
                tracing::warn!(%error, "waiting for the metadata service");
            }
            Err(_repeated) => {}
        }
        remote.check_releases(program_version(), BUDGET).await?;

        // The id never changes, so one member's word is enough. If this node waited on, a recovery would give it a new log
        // that takes any storage.
        let mut answers = remote.last_known(false).await.into_iter();
        if let Some(known) = answers.find(|known| known.view.storage.is_some()) {
            return Ok(known.view);
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Fails if the cluster has served another storage. Read `found` after `view`: the first node may be writing the id.
pub fn check(config: &Config, view: &ClusterView, found: Option<&str>) -> Result<()> {
    identity::refuse_unfinished(found)?;
    let Some(id) = &view.storage else {
        // A new cluster, or one after a recovery. This machine may have served the storage before.
        return RememberedStorage::load(config)?.check(found);
    };
    if found == Some(id) {
        return Ok(());
    }

    let difference = identity::difference(found);
    bail!(
        "storage: {} is another storage than this cluster's: {difference}. Mount the shared storage, or correct the setting: \
         storage must be the same on all nodes. If you have restored or replaced the storage on purpose, stop all nodes, and \
         write {id} into its file roadstead/store",
        storage_location(&config.storage)
    )
}
