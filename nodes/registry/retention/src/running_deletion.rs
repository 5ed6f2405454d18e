//! A deletion in the web UI may outlast its request, and Undo may arrive at any node. Two flags in the storage order them.
//!
//! ```text
//! /roadstead/deletions/<digest of the repository>-<id>        the deletion runs
//!                      <digest of the repository>-<id>.stop   a restoration waits for its end
//! ```
//! A restoration that has waited in vain removes the first flag, and then reads the history. The deletion looks for that
//! flag after its last removal, and restores everything itself if it is gone. So one of the two sees each removal, however
//! long the deletion was paused.

use std::time::Duration;

use roadstead_admin::RestoreSelection;
use roadstead_content::{RegistryError, exists};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Algorithm, Digest, Name};
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{Optional as _, Put, StoreError, StorePath};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use crate::Retention;

const STOP: &str = ".stop";

/// The pause between two looks at a flag. Most deletions end before the first.
const PAUSE: Duration = Duration::from_millis(500);

/// Time that a restoration waits for a deletion. A crashed node leaves its flag behind.
const STOPS_WITHIN: Duration = Duration::from_secs(20);

/// The flags of one deletion.
#[derive(Debug)]
pub struct RunningDeletion {
    retention: Retention,
    running: StorePath,
    stop: StorePath,
}

impl Retention {
    /// Announces a deletion, before it removes anything.
    pub async fn begin_deletion(&self, name: &Name) -> Result<RunningDeletion, RegistryError> {
        let file = format!("{}{}", file_prefix(name), Uuid::new_v4().simple());
        let deletion = RunningDeletion::new(self, &file)?;

        let flag = Put::flag(deletion.running.clone());
        self.store().put(vec![flag]).await?;
        Ok(deletion)
    }

    /// The announced deletions in a repository, at all nodes.
    pub async fn running_deletions(
        &self,
        name: &Name,
    ) -> Result<Vec<RunningDeletion>, RegistryError> {
        let prefix = file_prefix(name);
        let mut running = Vec::new();
        for entry in self.store().list_or_empty(&own::DELETIONS).await? {
            if entry.name.starts_with(&prefix) && !entry.name.ends_with(STOP) {
                running.push(RunningDeletion::new(self, &entry.name)?);
            }
        }
        Ok(running)
    }

    /// Ends the running deletions in a repository, if the selection reaches to the present and so includes their removals.
    pub(crate) async fn stop_deletions(
        &self,
        name: &Name,
        selection: &RestoreSelection,
    ) -> Result<(), RegistryError> {
        let reaches_present = match selection {
            RestoreSelection::Since(_) | RestoreSelection::SinceTime(_) => true,
            RestoreSelection::Deletions(times) | RestoreSelection::Deletion(times, _) => {
                *times.end() == RunningDeletion::NO_END
            }
            RestoreSelection::Tag(..) | RestoreSelection::Digest(_) => false,
        };

        if reaches_present {
            for deletion in self.running_deletions(name).await? {
                deletion.stop().await?;
            }
        }
        Ok(())
    }
}

impl RunningDeletion {
    /// The end of a deletion that is still running, in a selection of times.
    pub const NO_END: Timestamp = Timestamp(u64::MAX);

    fn new(retention: &Retention, file: &str) -> Result<Self, StoreError> {
        Ok(Self {
            retention: retention.clone(),
            running: own::DELETIONS.join(file)?,
            stop: own::DELETIONS.join(&format!("{file}{STOP}"))?,
        })
    }

    /// Returns when a restoration has asked the deletion to stop.
    pub async fn stop_requested(&self) {
        let flags = [self.running.clone(), self.stop.clone()];
        loop {
            sleep(PAUSE).await;
            let exist = self.retention.store().which_exist(&flags).await;
            if exist.is_ok_and(|exist| exist != [true, false]) {
                return;
            }
        }
    }

    /// Call it after the last removal. Returns whether a restoration has begun too early to see all removals.
    pub async fn end(self) -> Result<bool, RegistryError> {
        let is_overtaken = !exists(self.retention.store(), &self.running).await?;
        if let Err(error) = self.remove(&self.running).await {
            tracing::debug!(%error, "could not remove the flag of a deletion; the next restoration does");
        }
        Ok(is_overtaken)
    }

    async fn stop(&self) -> Result<(), RegistryError> {
        let store = self.retention.store();
        let ending = async {
            store.put(vec![Put::flag(self.stop.clone())]).await?;
            while exists(store, &self.running).await? {
                sleep(PAUSE).await;
            }
            Ok::<_, RegistryError>(())
        };
        let _or_overtaken = timeout(STOPS_WITHIN, ending).await;

        self.remove(&self.running).await?;
        Ok(self.remove(&self.stop).await?)
    }

    async fn remove(&self, flag: &StorePath) -> Result<(), StoreError> {
        let removed = self.retention.store().remove(flag).await;
        removed.optional().map(drop)
    }
}

/// A name may have slashes, and be longer than that of a file.
fn file_prefix(name: &Name) -> String {
    let digest = Digest::of(Algorithm::Sha256, name.as_str().as_bytes());
    format!("{}-", digest.hex())
}
