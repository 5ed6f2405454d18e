//! Syncs a large upload while it arrives, so that the disk works beside the network and the last sync is short.

use std::fs::File;
use std::sync::Arc;

use tokio::task::JoinHandle;

use super::tree::write_error;
use super::write_threads::{WriteSize, WriteThreads};
use crate::error::StoreError;

/// Bytes after which a sync begins, unless one is under way. Most layers are smaller, and need only their last sync.
const SYNC_AFTER: u64 = 16 << 20;

/// Bytes after which an upload waits for a slow disk: its client waits for the last sync without any sign of progress.
const WAIT_AFTER: u64 = 128 << 20;

/// The factor of both limits if no client waits for the last sync: a layer of a gigabyte then arrives faster than the disk writes.
const DEFERRED: u64 = 8;

#[derive(Debug, Default)]
pub(super) struct Writeback {
    pub(super) is_deferred: bool,
    /// Bytes since the beginning of the latest sync.
    unsynced: u64,
    sync: Option<JoinHandle<Result<(), StoreError>>>,
}

impl Writeback {
    pub(super) async fn written(
        &mut self,
        threads: &WriteThreads,
        file: &Arc<File>,
        bytes: u64,
    ) -> Result<(), StoreError> {
        self.unsynced += bytes;
        let is_idle = self.sync.as_ref().is_none_or(JoinHandle::is_finished);
        let limit = if is_idle { SYNC_AFTER } else { WAIT_AFTER };
        if self.unsynced >= limit * if self.is_deferred { DEFERRED } else { 1 } {
            self.wait().await?;
            let file = Arc::clone(file);
            let size = WriteSize::Bytes(self.unsynced);
            self.sync = Some(threads.start(size, move || sync(&file)));
            self.unsynced = 0;
        }
        Ok(())
    }

    /// Waits for the running sync. Its error must be returned: the kernel reports a failed write to one sync only.
    pub(super) async fn wait(&mut self) -> Result<(), StoreError> {
        let Some(sync) = &mut self.sync else {
            return Ok(());
        };
        let synced = sync.await;
        self.sync = None;
        super::joined(synced)
    }
}

pub(super) fn sync(file: &File) -> Result<(), StoreError> {
    file.sync_data()
        .map_err(|error| write_error("syncing an upload", error))
}

#[cfg(test)]
mod tests {
    use std::os::fd::OwnedFd;

    use super::*;

    #[tokio::test]
    async fn deferred_syncs_do_not_wait_for_a_slow_disk() {
        let mut writeback = Writeback {
            is_deferred: true,
            unsynced: 0,
            sync: Some(tokio::spawn(std::future::pending())),
        };
        let file = Arc::new(tempfile::tempfile().unwrap());
        let threads = WriteThreads::default();
        let mut waits = |bytes| {
            futures::FutureExt::now_or_never(writeback.written(&threads, &file, bytes)).is_none()
        };
        assert!(!waits(WAIT_AFTER) && waits(DEFERRED * WAIT_AFTER));
    }

    #[tokio::test]
    async fn the_error_of_a_sync_in_the_background_ends_the_upload() {
        let threads = WriteThreads::default();
        // A pipe cannot be synced.
        let (_reader, pipe) = std::io::pipe().unwrap();
        let (file, mut writeback) = (
            Arc::new(File::from(OwnedFd::from(pipe))),
            Writeback::default(),
        );
        writeback
            .written(&threads, &file, SYNC_AFTER - 1)
            .await
            .unwrap();
        writeback.wait().await.unwrap();
        writeback.written(&threads, &file, 1).await.unwrap();
        writeback.wait().await.unwrap_err();
        writeback
            .written(&threads, &file, SYNC_AFTER)
            .await
            .unwrap();
        writeback
            .written(&threads, &file, WAIT_AFTER)
            .await
            .unwrap_err();
    }
}
