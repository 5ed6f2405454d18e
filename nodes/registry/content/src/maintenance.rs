//! Background work of a registry: purging abandoned uploads, and cleaning up after a crash.

mod log_time;

use std::time::{Duration, SystemTime};

use roadstead_config::UploadPurging;
use roadstead_images::RegistryError;
use roadstead_metadata_client::{Command, Outcome, SessionId, SessionStatus, Timestamp};
use roadstead_oci::Name;
use roadstead_quotas::{self, reference_uploads, unfinished_bytes};
use roadstead_storage_driver::layout;
use roadstead_telemetry::metrics::Metrics;

use crate::backend::Backend;
use crate::referrers::records;
use crate::uploads::unresolved::renounce;

/// Staging keys that are checked in one step.
const PAGE: usize = 10_000;

/// Directories that are searched for names that this registry does not serve.
const SEARCHED: usize = 1000;

/// Age at which staged bytes without a record are removed: their writer may return before.
const ORPHANED_AFTER: Duration = Duration::from_hours(24);

/// The interval at which free space and open uploads are measured. Metrics are scraped less often.
const COUNT_EVERY: Duration = Duration::from_secs(5);

/// While the storage refuses writes, each node tests it once in this time.
const TEST_WRITES_EVERY: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reclaimed {
    pub temporary_files: usize,
    pub staged_segments: usize,
}

/// Background work of a registry, and the clean-up at its start.
#[derive(Debug, Clone)]
pub struct Maintenance {
    backend: Backend,
}

impl Maintenance {
    pub fn new(backend: Backend) -> Self {
        Self { backend }
    }

    /// Removes everything that no process can still be writing. For the start of a process that is alone on its store.
    pub async fn reclaim_all(&self) -> Result<Reclaimed, RegistryError> {
        self.reclaim(self.backend.metadata.now().await?).await
    }

    async fn reclaim(&self, before: Timestamp) -> Result<Reclaimed, RegistryError> {
        let before = SystemTime::from(before);
        let temporary_files = self.backend.store.sweep(before).await?;
        let mut staged_segments = 0;
        let mut after: Option<String> = None;
        loop {
            let staging_keys = self
                .backend
                .store
                .staged(before, after.as_deref(), PAGE)
                .await?;
            let Some(last) = staging_keys.last() else {
                break;
            };
            after = Some(last.clone());
            // Finds the orphans by a read first: a command with all staging keys would be a large entry in the log.
            let orphans = self.backend.metadata.unheld(staging_keys).await?;
            if orphans.is_empty() {
                continue;
            }
            let orphans = renounce(&*self.backend.metadata, orphans).await?;
            staged_segments += orphans.len();
            self.backend.store.discard(&orphans).await?;
        }
        Ok(Reclaimed {
            temporary_files,
            staged_segments,
        })
    }

    /// Ends uploads without progress for `idle_for`, and removes their bytes. Returns their number.
    pub async fn purge_uploads(&self, idle_for: Duration) -> Result<usize, RegistryError> {
        let idle_since = self.backend.metadata.now_for_ages().await?.minus(idle_for);
        // The CNCF registry's uploads go first, since that needs no free space. A failure does not stop the other purges.
        let of_reference = Box::pin(self.purge_reference_uploads(idle_since.into())).await;

        // The log learns of a chunk only at its end, so the session of a long one looks idle.
        let idle_since = Box::pin(self.before_receiving_uploads(idle_since)).await?;

        let ended = match self
            .backend
            .metadata
            .propose(Command::Purge { idle_since })
            .await?
        {
            Outcome::Discarded { sessions, segments } => {
                let staging_keys: Vec<String> = segments
                    .into_iter()
                    .map(|segment| segment.staging_key)
                    .collect();
                self.backend.store.discard(&staging_keys).await?;
                sessions
            }
            _other => 0,
        };
        self.reclaim(
            self.backend
                .metadata
                .now_for_ages()
                .await?
                .minus(ORPHANED_AFTER),
        )
        .await?;
        Ok(ended + of_reference?)
    }

    /// Moves `idle_since` back to the opening of each upload whose bytes are arriving, at this node or at another one.
    async fn before_receiving_uploads(
        &self,
        idle_since: Timestamp,
    ) -> Result<Timestamp, RegistryError> {
        let Backend {
            store, metadata, ..
        } = &self.backend;
        let uploads = self.backend.collection.in_flight().uploads();
        let running = uploads.iter().filter(|upload| upload.ended.is_none());
        let mut oldest = running
            .map(|upload| upload.opened)
            .fold(idle_since, Timestamp::min);

        // Of a chunk at another node, the storage has bytes that no session holds yet.
        let until_now = metadata.now().await?.plus(ORPHANED_AFTER).into();
        let mut after: Option<String> = None;
        while !self.backend.lease.is_single_registry() {
            let staging_keys = store.staged(until_now, after.as_deref(), PAGE).await?;
            let Some(last) = staging_keys.last() else {
                break;
            };
            after = Some(last.clone());

            for staging_key in metadata.unheld(staging_keys).await? {
                if let Some(session) = session_of(&staging_key)
                    && session.opened() < oldest
                    && matches!(
                        metadata.session(session).await?,
                        Some(SessionStatus::Receiving { .. })
                    )
                {
                    oldest = session.opened();
                }
            }
        }
        Ok(oldest)
    }

    async fn purge_reference_uploads(&self, before: SystemTime) -> Result<usize, RegistryError> {
        let store = &*self.backend.store;
        let mut idle = reference_uploads(store).await?;
        idle.retain(|upload| upload.written.is_some_and(|it| it < before));
        let mut result = store.abort_reference_uploads(before).await;
        for upload in &idle {
            result = result.and(store.remove_if_exists(&upload.directory).await);
        }
        Ok(result.map(|()| idle.len())?)
    }

    /// A purge that an operator asks for. Returns the freed bytes.
    pub async fn end_idle_uploads(&self, idle_for: Duration) -> Result<u64, RegistryError> {
        let store = &*self.backend.store;
        let before = unfinished_bytes(store).await.unwrap_or_default();
        // Not in a bucket, which shows only when a transfer began, not whether it is still running.
        if !self.backend.store.kind().is_bucket() {
            let now = self.backend.metadata.now_for_ages().await?;
            self.reclaim(now.minus(idle_for)).await?;
        }
        self.purge_uploads(idle_for).await?;
        Ok(before.saturating_sub(unfinished_bytes(store).await?))
    }

    /// The first directory with a repository name that this registry does not serve: the CNCF registry allows more
    /// characters in the place of a host name (`Foo/bar`), and only there. Searches the first thousand directories.
    pub async fn unserved_directory(&self) -> Option<String> {
        let root = layout::repositories();
        // If the directory cannot be listed, the health check of the storage reports it.
        let listed = self.backend.store.list(&root, None, SEARCHED).await.ok()?;
        let directories = listed.into_iter().filter(|entry| entry.is_directory);
        let mut names = directories.map(|entry| entry.name);
        names.find(|name| {
            let is_the_references = root.join(name).is_ok() && !name.starts_with('_');
            is_the_references && name.parse::<Name>().is_err()
        })
    }

    /// Keeps the metrics of free space and open uploads current. Without an answer, a metric keeps its value.
    pub async fn keep_measuring(self, metrics: Metrics) {
        loop {
            if let Some(space) = self.backend.store.disk_space().await {
                metrics.set_disk_space(
                    (space.free_bytes, space.size_bytes),
                    (space.free_inodes, space.inodes),
                );
            }

            tokio::time::sleep(COUNT_EVERY).await;
            if let Ok(open) = self.backend.metadata.open_sessions().await {
                metrics.upload_sessions(open);
            }
        }
    }

    /// Notices the end of a refusal of writes, also while no client pushes.
    pub async fn keep_testing_writes(self) {
        loop {
            self.backend.storage.refusals.until_test_is_due().await;
            self.backend.test_writes().await;
            tokio::time::sleep(TEST_WRITES_EVERY).await;
        }
    }

    /// One scheduled purge.
    pub async fn purge(&self, purging: UploadPurging) -> Result<(), RegistryError> {
        // Nodes that run a garbage collection do this as well.
        if let Err(error) = self.backend.collection.end_epochs_without_waiting().await {
            tracing::debug!(%error, "expired leases could not be fenced in the storage");
        }

        if purging.dry_run {
            let open = self.backend.metadata.open_sessions().await?;
            tracing::info!(
                open,
                "uploadpurging.dryrun is true: abandoned uploads are not purged"
            );
            return Ok(());
        }
        let ended = self.purge_uploads(purging.age).await?;
        tracing::info!(ended, "purged abandoned uploads");
        if let Err(error) = records::remove_unused(&*self.backend.store).await {
            tracing::warn!(%error, "could not remove the records of deleted referrers");
        }
        Ok(())
    }
}

/// A staging key begins with the id of its session.
fn session_of(staging_key: &str) -> Option<SessionId> {
    let (session, _random) = staging_key.split_once('.')?;
    Some(SessionId(uuid::Uuid::try_parse(session).ok()?.into_bytes()))
}

#[cfg(test)]
mod tests;
