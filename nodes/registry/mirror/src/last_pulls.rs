//! When the content of mirrors was last used, by any node.
//!
//! A node counts pulls in memory and saves them now and then. The node that evicts merges the files of all nodes; the
//! latest use of each digest counts. So the files need no order and no lock, and a node that dies takes the uses of a few
//! minutes with it.

mod earlier_caches;
pub(crate) mod last_uses;
mod scheduler_state;

use std::collections::HashSet;
use std::fmt;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name};
use roadstead_storage_driver::{Driver, StoreError, StorePath};
use roadstead_util::Clock;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::node_files;
use crate::node_files::NodeFiles;
pub(crate) use earlier_caches::EarlierCaches;
pub(crate) use last_uses::{LastUses, UseKey, use_key};
use scheduler_state::read_scheduler_state;

const FILES: &str = "/roadstead/mirror/uses";

/// Interval between saves. Uses of the time since the last one are lost with the process, which matters little: content
/// is kept for days.
const SAVE_INTERVAL: Duration = Duration::from_mins(5);

/// The last uses that this process knows. Every node that serves a mirror has one.
pub struct MirrorUsage {
    clock: Clock,
    uses: Mutex<LastUses>,
    files: tokio::sync::Mutex<SavedUses>,
}

#[derive(Debug)]
struct SavedUses {
    files: NodeFiles,
    /// Files of other nodes that have been merged.
    merged: HashSet<StorePath>,
    /// The state of the CNCF registry has been read.
    has_scheduler_state: bool,
}

impl MirrorUsage {
    pub(crate) fn new(clock: Clock) -> Self {
        Self {
            clock,
            uses: Mutex::default(),
            files: tokio::sync::Mutex::new(SavedUses {
                files: NodeFiles::new(FILES),
                merged: HashSet::new(),
                has_scheduler_state: false,
            }),
        }
    }

    /// Counts a pull of a manifest or a layer.
    pub fn record(&self, repository: &Name, digest: &Digest) {
        let key = use_key(repository, digest);
        self.uses().record(key, self.now());
    }

    /// The last uses. Pulls wait while the guard exists.
    pub fn uses(&self) -> MutexGuard<'_, LastUses> {
        self.uses.lock()
    }

    pub fn now(&self) -> Timestamp {
        (self.clock)().into()
    }

    /// Saves the uses now and then, and once more when cancelled.
    pub async fn save_periodically(&self, store: &dyn Driver, cancelled: &CancellationToken) {
        let mut is_running = true;
        while is_running {
            let pause = cancelled.run_until_cancelled(sleep(SAVE_INTERVAL));
            is_running = pause.await.is_some();
            if let Err(error) = self.save(store).await {
                tracing::warn!(%error, "could not save when mirrored images were last used");
            }
        }
    }

    pub async fn save(&self, store: &dyn Driver) -> Result<(), StoreError> {
        let mut saved = self.files.lock().await;
        let Some(content) = self.uses().unsaved() else {
            return Ok(());
        };
        let written = saved.files.replace(store, self.now(), content.into());
        let written = written.await;
        if written.is_err() {
            self.uses().retry_save();
        }
        written
    }

    /// Merges the files of all nodes, and removes those that are not renewed. `ttl` is that of the CNCF registry's cache,
    /// if this registry may have taken one over.
    pub async fn merge(&self, store: &dyn Driver, ttl: Option<Duration>) -> Result<(), StoreError> {
        let mut saved = self.files.lock().await;
        if let (Some(ttl), false) = (ttl, saved.has_scheduler_state) {
            let state = read_scheduler_state(store, ttl).await?;
            self.uses().merge(state);
            saved.has_scheduler_state = true;
        }
        let mut others = saved.files.others(store).await?;
        for path in &others {
            if !saved.merged.contains(path)
                && let Some(uses) = read(store, path).await?
            {
                self.uses().merge(uses);
            }
        }
        saved.merged = others.iter().cloned().collect();
        drop(saved);
        // The file of this process then has all of them.
        self.save(store).await?;
        // They tell which content an earlier release has fetched.
        others.retain(|path| !node_files::is_of_earlier_release(path));
        let saved = self.files.lock().await;
        saved.files.remove_replaced(store, self.now(), others).await
    }
}

/// `None` for a file that its node has replaced meanwhile, or whose format is unknown.
async fn read(store: &dyn Driver, path: &StorePath) -> Result<Option<LastUses>, StoreError> {
    let Some(content) = node_files::read(store, path, LastUses::FILE_LIMIT).await? else {
        return Ok(None);
    };
    let uses = LastUses::parse(&content);
    if uses.is_none() {
        tracing::warn!(file = %path, "ignored a file with last uses of mirrored images: a newer release wrote it");
    }
    Ok(uses)
}

impl fmt::Debug for MirrorUsage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MirrorUsage").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
