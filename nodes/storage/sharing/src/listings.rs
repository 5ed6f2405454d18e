//! The store for one walk through directories, such as that of the catalog.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use roadstead_storage_driver::{
    BulkReads, DirectoryEntry, Driver, FileStore, OpenFile, Put, Stat, StoreError, StoreHealth,
    StorePath,
};

use crate::calls::{Freshness, SharedCalls};
use crate::observer::Observer;

/// A directory, the name after which to list, and the limit.
type ListKey = (StorePath, Option<String>, usize);

#[derive(Debug, Clone)]
pub(crate) struct ListingCalls {
    lists: SharedCalls<ListKey, Vec<DirectoryEntry>>,
    stats: SharedCalls<StorePath, Stat>,
}

impl ListingCalls {
    pub(crate) fn new(observer: &Observer) -> Self {
        Self {
            lists: SharedCalls::new(observer),
            stats: SharedCalls::new(observer),
        }
    }
}

/// Shares `list` and `stat`, and passes all else on.
#[derive(Debug)]
pub(crate) struct SharedListings {
    pub(crate) store: Arc<dyn Driver>,
    pub(crate) calls: ListingCalls,
    /// The start of the walk. If each step needed a call from after that step, the first client would get ahead of the
    /// others at each.
    pub(crate) freshness: Freshness,
}

#[async_trait]
impl FileStore for SharedListings {
    fn name(&self) -> &'static str {
        self.store.name()
    }

    fn health(&self) -> StoreHealth {
        self.store.health()
    }

    async fn stat(&self, path: &StorePath) -> Result<Stat, StoreError> {
        let (store, key, path) = (Arc::clone(&self.store), path.clone(), path.clone());
        let stat = async move { store.stat(&path).await };
        self.calls.stats.read(key, self.freshness, stat).await
    }

    async fn list(
        &self,
        directory: &StorePath,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<DirectoryEntry>, StoreError> {
        let key = (directory.clone(), after.map(str::to_owned), limit);
        let (store, (directory, after, _)) = (Arc::clone(&self.store), key.clone());
        let list = async move { store.list(&directory, after.as_deref(), limit).await };
        self.calls.lists.read(key, self.freshness, list).await
    }

    async fn get(&self, path: &StorePath, limit: usize) -> Result<Bytes, StoreError> {
        self.store.get(path, limit).await
    }

    async fn open(&self, path: &StorePath) -> Result<OpenFile, StoreError> {
        self.store.open(path).await
    }

    async fn put(&self, writes: Vec<Put>) -> Result<(), StoreError> {
        self.store.put(writes).await
    }

    async fn settle(&self, paths: &[StorePath]) -> Result<Vec<u64>, StoreError> {
        self.store.settle(paths).await
    }

    async fn remove(&self, path: &StorePath) -> Result<(), StoreError> {
        self.store.remove(path).await
    }
}

impl BulkReads for SharedListings {}
