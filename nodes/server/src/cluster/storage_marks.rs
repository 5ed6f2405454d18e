//! Rewrites the marks of a storage directory that is emptied while a cluster serves it. Otherwise a node that starts
//! later would be refused for having another storage.

use std::sync::Arc;
use std::time::Duration;

use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{Driver, StoreError, StorePath};
use roadstead_util::{Worker, spawn_worker};

use crate::storage::identity::{self, MARK_BYTES};

const EVERY: Duration = Duration::from_secs(5);

/// Rewrites missing files until the process ends.
pub(super) fn keep(store: Arc<dyn Driver>, store_id: String, cluster_id: String) {
    let marks = [(own::STORE_ID, store_id), (own::CLUSTER_ID, cluster_id)];
    let worker = Worker::new("storage marks", "could not rewrite the id of the storage");

    spawn_worker("storage marks", async move {
        loop {
            tokio::time::sleep(EVERY).await;
            for (path, mark) in &marks {
                worker.retry(|| rewrite(&*store, path, mark)).await;
            }
        }
    });
}

/// All nodes with a lease have the same marks.
async fn rewrite(store: &dyn Driver, path: &StorePath, mark: &str) -> Result<(), StoreError> {
    let found = store.get_optional(path, MARK_BYTES).await?;
    if found.is_some_and(|found| identity::parse(&found) == mark) {
        return Ok(());
    }
    store.put_one(path, mark.to_owned().into()).await?;
    tracing::warn!(%path, "the storage was emptied while this cluster serves it: writing its id again");
    Ok(())
}
