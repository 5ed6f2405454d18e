//! A lock between nodes for the creation of tags, in a bucket without conditional writes.
//!
//! ```text
//! /roadstead/immutable/<hash of the repository>/<epoch>-<id>
//! ```
//! A node writes its file and then lists the directory. It has the lock if no other file is there; of two nodes, at
//! least the later one sees the other. The tag is written under the epoch in the file's name. The file of a dead or paused
//! node is removed only after the metadata service has ended that lease, and the requests that it signed have expired.

use std::time::Duration;

use roadstead_images::RegistryError;
use roadstead_oci::{Algorithm, Digest, Name};
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{StoreError, StorePath};
use roadstead_util::{Backoff, jitter};
use tokio::time::{Instant, sleep};

use crate::backend::Backend;

/// The longest wait for the lock. After it, the client has to try again.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The pause between two attempts at most. It is random, so that one node comes first.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));

/// The pause after a failure to remove a file.
const RETRY_AFTER: Duration = Duration::from_secs(5);

pub(super) struct CreationLock {
    backend: Backend,
    /// `None` after its removal.
    file: Option<StorePath>,
}

impl CreationLock {
    pub(super) async fn acquire(
        backend: &Backend,
        name: &Name,
        epoch: u64,
    ) -> Result<Self, RegistryError> {
        let hash = Digest::of(Algorithm::Sha256, name.as_str().as_bytes());
        let directory = own::TAG_LOCKS.join(hash.hex()).map_err(StoreError::from)?;
        let epoch = backend.collection.store_epoch(epoch);
        let (deadline, mut backoff) = (Instant::now() + TIMEOUT, BACKOFF);
        while Instant::now() < deadline {
            let own = format!("{epoch}-{}", uuid::Uuid::new_v4().simple());
            let path = directory.join(&own).map_err(StoreError::from)?;
            let lock = Self {
                backend: backend.clone(),
                file: Some(path.clone()),
            };
            let content = name.to_string().into();
            backend.store.put_one(&path, content).await?;
            let listed = backend.store.list(&directory, None, usize::MAX).await?;
            let files: Vec<String> = listed.into_iter().map(|entry| entry.name).collect();
            if files == [own] {
                return Ok(lock);
            }
            lock.release().await;
            remove_abandoned(backend, &directory, files).await?;
            sleep(jitter(backoff.next_delay(), 0.0..1.0)).await;
        }
        Err(RegistryError::Busy(
            "another node is creating a tag in this repository",
        ))
    }

    /// Releases the lock, once no write is under way. After a failed write, which may still happen, drop the lock instead.
    pub(super) async fn release(mut self) {
        if let Some(file) = &self.file
            && self.backend.store.remove_if_exists(file).await.is_ok()
        {
            self.file = None;
        }
    }
}

impl Drop for CreationLock {
    /// The bucket may still carry out a write that failed: the lock stays until that request has expired.
    fn drop(&mut self) {
        let Some(file) = self.file.take() else {
            return;
        };
        let backend = self.backend.clone();
        tokio::spawn(async move {
            while backend.collection.end_epochs().await.is_err()
                || backend.store.remove_if_exists(&file).await.is_err()
            {
                sleep(RETRY_AFTER).await;
            }
        });
    }
}

/// Removes the files of ended leases.
async fn remove_abandoned(
    backend: &Backend,
    directory: &StorePath,
    mut files: Vec<String>,
) -> Result<(), RegistryError> {
    for node in backend.metadata.cluster_view().await?.nodes.values() {
        let live = format!("{}-", backend.collection.store_epoch(node.epoch));
        files.retain(|file| !file.starts_with(&live));
    }
    if !files.is_empty() {
        backend.collection.end_epochs().await?;
    }
    for file in files {
        let path = directory.join(&file).map_err(StoreError::from)?;
        backend.store.remove_if_exists(&path).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;
    use crate::cache_invalidation::tests::test_cluster::{TestCluster, name};

    #[tokio::test]
    async fn a_paused_node_keeps_the_lock_until_its_lease_ends() {
        let (cluster, name) = (TestCluster::new(), name());
        let nodes = [cluster.start(1).await, cluster.start(2).await];
        let acquire = |n: usize| {
            let backend = &nodes[n].registry.backend;
            CreationLock::acquire(backend, &name, backend.lease.epoch().unwrap())
        };
        acquire(1).await.unwrap().release().await;
        let _paused = acquire(0).await.unwrap();
        let mut waiting = acquire(1).boxed();
        let early = tokio::time::timeout(Duration::from_millis(300), &mut waiting).await;
        assert!(early.is_err(), "two nodes have the lock");
        cluster.expire(&nodes[0]).await;
        waiting.await.unwrap().release().await;
    }
}
