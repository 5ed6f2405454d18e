//! Rewrites the marks of a storage directory that is emptied while a cluster serves it. Otherwise a node that starts
//! later would write new marks, and be refused for having another storage.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use roadstead_storage_driver::{Driver, Put, StoreError, StorePath};

use super::MARK_BYTES;

const EVERY: Duration = Duration::from_secs(5);

/// Rewrites missing files until the process ends.
pub(super) fn keep(store: Arc<dyn Driver>, marks: [(&'static str, String); 2]) {
    drop(tokio::spawn(async move {
        loop {
            tokio::time::sleep(EVERY).await;
            for (path, mark) in &marks {
                if let Err(error) = rewrite(&*store, path, mark).await {
                    tracing::debug!(%error, path, "could not rewrite the id of the storage");
                }
            }
        }
    }));
}

/// All nodes with a lease have the same marks.
async fn rewrite(store: &dyn Driver, path: &str, mark: &str) -> Result<(), StoreError> {
    let path: StorePath = path.parse().map_err(|_malformed| StoreError::Damaged)?;
    match store.get(&path, MARK_BYTES).await {
        Ok(found) if found == mark => return Ok(()),
        Ok(_) | Err(StoreError::NotFound(_)) => {}
        Err(error) => return Err(error),
    }
    tracing::warn!(%path, "the storage was emptied while this cluster serves it: writing its id again");
    let content = Bytes::from(mark.to_owned());
    store.put(vec![Put { path, content }]).await
}
