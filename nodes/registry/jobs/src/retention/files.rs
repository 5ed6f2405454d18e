//! Small files below `/roadstead/retention`, which another node may remove at any time.

use bytes::Bytes;
use roadstead_storage_driver::{Driver, Put, StoreError, StorePath};
use serde::Serialize;

pub(super) fn parsed(path: &str) -> Result<StorePath, StoreError> {
    path.parse().map_err(|_invalid| StoreError::Damaged)
}

pub(super) async fn list(
    store: &dyn Driver,
    directory: &StorePath,
) -> Result<Vec<StorePath>, StoreError> {
    let entries = match store.list(directory, None, usize::MAX).await {
        Err(StoreError::NotFound(_)) => return Ok(Vec::new()),
        entries => entries?,
    };
    let paths = entries.iter().map(|entry| directory.join(&entry.name));
    Ok(paths.filter_map(Result::ok).collect())
}

pub(super) async fn read(
    store: &dyn Driver,
    path: &StorePath,
    limit: usize,
) -> Result<Option<Bytes>, StoreError> {
    match store.get(path, limit).await {
        Err(StoreError::NotFound(_)) => Ok(None),
        content => content.map(Some),
    }
}

pub(super) async fn write_json(
    store: &dyn Driver,
    path: StorePath,
    value: &(impl Serialize + Sync),
) -> Result<(), StoreError> {
    let content = serde_json::to_vec(value).map_err(|_impossible| StoreError::Damaged)?;
    let content = content.into();
    store.put(vec![Put { path, content }]).await
}

pub(super) async fn remove(store: &dyn Driver, path: &StorePath) -> Result<(), StoreError> {
    match store.remove(path).await {
        Err(StoreError::NotFound(_)) => Ok(()),
        removed => removed,
    }
}
