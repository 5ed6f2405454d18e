//! The `filesystem` driver: the layout as directories and files under one root.
//!
//! New files are written under `/roadstead/tmp`, `/roadstead/uploads` or `/roadstead/epochs/<epoch>`, synced, and renamed to
//! their path, so that the layout never holds half-written files. Disks that are mounted below the root: see
//! `tree/volumes.rs`.

mod bulk_reads;
mod cached;
mod directory;
mod durable;
mod fenced_writes;
mod file;
mod home;
mod listings;
mod stage;
mod times;
mod tree;
mod upload_store;
mod waiting;
mod write_threads;
mod writeback;

use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use roadstead_oci::Digest;
use roadstead_util::Clock;

use crate::driver::{DirectoryEntry, FileStore, OpenFile, Put, Stat};
use crate::{DiskSpace, StoreError, StoreKind, StorePath};
pub use cached::read as read_cached;
use file::FileObject;
pub use file::{drop_cached_pages, local_content};
pub use home::{home, possible_homes};
pub use times::set_times;
use tree::Tree;
pub use tree::{OpenRootError, unwritable_directories};
use write_threads::WriteSize;

/// A store under a directory of this machine, or of a network file system.
#[derive(Debug, Clone)]
pub struct FilesystemDriver {
    tree: Arc<Tree>,
    /// Held while a large group of removed directories is emptied.
    emptying: Arc<tokio::sync::Mutex<()>>,
}

impl FilesystemDriver {
    /// Opens the root, and creates it if it does not exist. Blocks.
    pub fn open(root: &Path) -> Result<Self, OpenRootError> {
        Ok(Self {
            tree: Arc::new(Tree::open(root, true)?),
            emptying: Arc::default(),
        })
    }

    /// Opens a root for reading only.
    pub fn open_read_only(root: &Path) -> Result<Self, OpenRootError> {
        Ok(Self {
            tree: Arc::new(Tree::open(root, false)?),
            emptying: Arc::default(),
        })
    }

    /// Fails if the file system is unfit for a cluster, whose nodes replace files that they have open. Blocks.
    pub fn check_atomic_renames(&self) -> Result<(), OpenRootError> {
        self.tree.check_atomic_renames()
    }

    /// Leaves a part of the runtime's blocking threads to reads. Call it before the first write.
    pub fn fit_into_threads(&self, blocking_threads: usize) {
        self.tree.writes.fit_into(blocking_threads);
    }

    /// For a simulation: dates files by this clock in place of the file system's, and lets no read depend on the kernel's caches.
    /// Call it before the first request.
    pub fn simulate_time(&self, clock: Clock) {
        self.tree.simulate_time(clock);
    }

    /// Runs work that changes or syncs the disk on one of the threads for writes.
    async fn write<T, F>(&self, size: WriteSize, work: F) -> Result<T, StoreError>
    where
        T: Send + 'static,
        F: FnOnce(&Tree) -> Result<T, StoreError> + Send + 'static,
    {
        let tree = Arc::clone(&self.tree);
        let working = self.tree.writes.start(size, move || work(&tree));
        joined(waiting::long(&self.tree, working).await)
    }

    /// Runs a read that may wait for the disk on a blocking thread.
    async fn on_disk<T, F>(&self, work: F) -> Result<T, StoreError>
    where
        T: Send + 'static,
        F: FnOnce(&Tree) -> Result<T, StoreError> + Send + 'static,
    {
        let tree = Arc::clone(&self.tree);
        let working = tokio::task::spawn_blocking(move || work(&tree));
        joined(waiting::long(&self.tree, working).await)
    }

    /// The same for the lookup of one file, which a working disk answers soon.
    async fn look_up<T, F>(&self, work: F) -> Result<T, StoreError>
    where
        T: Send + 'static,
        F: FnOnce(&Tree) -> Result<T, StoreError> + Send + 'static,
    {
        let tree = Arc::clone(&self.tree);
        joined(waiting::lookup(tokio::task::spawn_blocking(move || work(&tree))).await)
    }
}

/// The outcome of blocking work; a runtime that is shutting down is an error, not a panic.
fn joined<T>(
    outcome: Result<Result<T, StoreError>, tokio::task::JoinError>,
) -> Result<T, StoreError> {
    outcome.unwrap_or_else(|error| Err(cut_off(error)))
}

fn cut_off(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> StoreError {
    StoreError::other("disk work was cut off".to_owned(), error)
}

#[async_trait]
impl FileStore for FilesystemDriver {
    fn name(&self) -> &'static str {
        "filesystem"
    }

    fn kind(&self) -> StoreKind {
        StoreKind::Directory
    }

    async fn disk_space(&self) -> Option<DiskSpace> {
        self.look_up(|tree| Ok(tree.disk_space())).await.ok()?
    }

    async fn stat(&self, path: &StorePath) -> Result<Stat, StoreError> {
        if let Some(stat) = self.tree.stat_cached(path) {
            return Ok(stat);
        }
        let path = path.clone();
        self.look_up(move |tree| tree.stat(&path)).await
    }

    async fn get(&self, path: &StorePath, limit: usize) -> Result<Bytes, StoreError> {
        if let Some(content) = self.tree.get_cached(path, limit) {
            return Ok(content);
        }
        let path = path.clone();
        self.look_up(move |tree| tree.get(&path, limit)).await
    }

    fn link_at_hand(&self, link: &StorePath) -> Option<Digest> {
        self.tree.link_cached(link)
    }

    async fn open(&self, path: &StorePath) -> Result<OpenFile, StoreError> {
        if let Some((file, metadata)) = self.tree.open_cached(path) {
            return Ok(FileObject::described(file, &metadata));
        }
        let path = path.clone();
        self.look_up(move |tree| FileObject::opened(tree.open_file(&path)?))
            .await
    }

    async fn list(
        &self,
        directory: &StorePath,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<DirectoryEntry>, StoreError> {
        let (directory, after) = (directory.clone(), after.map(str::to_owned));
        self.on_disk(move |tree| tree.list(&directory, after.as_deref(), limit))
            .await
    }

    async fn put(&self, writes: Vec<Put>) -> Result<(), StoreError> {
        let size = WriteSize::Files(writes.len());
        self.write(size, move |tree| tree.put(&writes)).await
    }

    async fn settle(&self, paths: &[StorePath]) -> Result<Vec<u64>, StoreError> {
        let known = paths.iter().map(|path| self.tree.size_if_durable(path));
        if let Some(sizes) = known.collect() {
            return Ok(sizes);
        }
        let paths = paths.to_vec();
        self.write(WriteSize::Unknown, move |tree| {
            paths.iter().map(|path| tree.settle(path)).collect()
        })
        .await
    }

    async fn remove(&self, path: &StorePath) -> Result<(), StoreError> {
        let path = path.clone();
        let removing = self.write(WriteSize::Files(1), move |tree| tree.remove(&path));
        if let Some(trash) = removing.await? {
            let tree = Arc::clone(&self.tree);
            let empty = move || {
                tree.empty(&trash);
                Ok(())
            };
            // No request waits for it.
            drop(self.tree.writes.start(WriteSize::Unknown, empty));
        }
        Ok(())
    }

    async fn prune(&self, directory: &StorePath) -> Result<(), StoreError> {
        let directory = directory.clone();
        self.write(WriteSize::Unknown, move |tree| tree.prune(&directory))
            .await
    }

    async fn ensure(&self, writes: Vec<Put>) -> Result<(), StoreError> {
        let size = WriteSize::Files(writes.len());
        self.write(size, move |tree| tree.put(&tree.absent(writes)?))
            .await
    }
}

#[cfg(test)]
mod tests;
