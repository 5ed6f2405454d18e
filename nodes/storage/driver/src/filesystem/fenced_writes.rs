//! Conditional and fenced writes to a file system.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

use super::FilesystemDriver;
use super::tree::{Trash, Tree};
use super::write_threads::WriteSize;
use crate::driver::{
    Expected, FencedPut, FencedWrites, FencingToken, FileVersion, IsHeld, Put, RemovalOutcome,
    StillAllowed,
};
use crate::{StoreError, StorePath};

/// Directories held open at a time while they are removed.
const OPEN_AT_ONCE: usize = 256;

/// Up to so many removed directories are emptied at once. A larger group is emptied later, one group after the other:
/// removing further directories needs the same locks of the file system.
const EMPTIED_AT_ONCE: usize = 100;
const EMPTIED_AFTER: Duration = Duration::from_secs(10);

impl FilesystemDriver {
    fn empty_later(&self, trash: Vec<Trash>, is_large: bool) {
        let (tree, emptying) = (Arc::clone(&self.tree), Arc::clone(&self.emptying));
        let start_emptying = move || {
            let emptied = Arc::clone(&tree);
            tree.writes.start(WriteSize::Unknown, move || {
                for one in &trash {
                    emptied.empty(one);
                }
                Ok(())
            })
        };
        // The caller does not wait for it, and after a crash the sweep removes the rest.
        if is_large {
            drop(tokio::spawn(async move {
                tokio::time::sleep(EMPTIED_AFTER).await;
                let _alone = emptying.lock().await;
                let _cut_off = start_emptying().await;
            }));
        } else {
            drop(start_emptying());
        }
    }
}

#[async_trait]
impl FencedWrites for FilesystemDriver {
    async fn put_new(&self, write: Put) -> Result<bool, StoreError> {
        self.write(WriteSize::Files(1), move |tree| tree.put_new(&write))
            .await
    }

    /// The caller has opened an expected version before its lease is checked, so a later file is another one.
    async fn remove_if_held(
        &self,
        path: &StorePath,
        expected: Expected<'_>,
        is_held: IsHeld<'_>,
    ) -> Result<bool, StoreError> {
        if !is_held() {
            return Err(StoreError::Fenced);
        }

        let path = path.clone();
        match expected {
            Expected::Content(content) => {
                let content = content.to_vec();
                self.write(WriteSize::Files(1), move |tree| {
                    tree.remove_if(&path, &content)
                })
                .await
            }
            Expected::Version(seen) => {
                let seen = seen.clone();
                self.write(WriteSize::Files(1), move |tree| {
                    tree.remove_seen(&path, &seen)
                })
                .await
            }
        }
    }

    async fn remove_each_if(
        &self,
        directories: &[StorePath],
        file: &str,
        content: &[u8],
        _beside: &str,
        is_held: IsHeld<'_>,
        removed: &mut [bool],
    ) -> Result<(), StoreError> {
        let is_large = directories.len() > EMPTIED_AT_ONCE;
        for (some, removed) in directories
            .chunks(OPEN_AT_ONCE)
            .zip(removed.chunks_mut(OPEN_AT_ONCE))
        {
            let (some, file, content) = (some.to_vec(), file.to_owned(), content.to_vec());
            let holders = self
                .on_disk(move |tree| tree.open_holders(some, &file, &content))
                .await?;
            if !is_held() {
                return Err(StoreError::Fenced);
            }

            let mut flags = removed.to_vec();
            let removing = self.write(WriteSize::Unknown, move |tree| {
                let trash = tree.remove_holders(&holders, &mut flags);
                Ok((flags, trash))
            });
            let (flags, trash) = removing.await?;
            removed.copy_from_slice(&flags);
            self.empty_later(trash?, is_large);
        }
        Ok(())
    }

    async fn versions(&self, paths: &[StorePath]) -> Result<Vec<FileVersion>, StoreError> {
        let paths = paths.to_vec();
        self.on_disk(move |tree| paths.iter().map(|path| tree.seen(path)).collect())
            .await
    }

    async fn begin_epoch(&self, epoch: u64) -> Result<(), StoreError> {
        self.write(WriteSize::Files(1), move |tree| tree.begin_epoch(epoch))
            .await
    }

    async fn epochs(&self) -> Result<Vec<u64>, StoreError> {
        self.on_disk(Tree::epochs).await
    }

    async fn end_epochs(&self, epochs: &[u64]) -> Result<Duration, StoreError> {
        let epochs = epochs.to_vec();
        let ended = self
            .write(WriteSize::Unknown, move |tree| tree.end_epochs(&epochs))
            .await;
        ended.map(|()| Duration::ZERO)
    }

    async fn remove_fenced(
        &self,
        directories: &[StorePath],
        still: StillAllowed<'_>,
    ) -> Result<Vec<RemovalOutcome>, StoreError> {
        let mut gone = Vec::with_capacity(directories.len());
        for some in directories.chunks(OPEN_AT_ONCE) {
            let some = some.to_vec();
            let to_remove = self
                .on_disk(move |tree| tree.open_for_removal(&some))
                .await?;
            if !still().await {
                return Err(StoreError::Fenced);
            }
            gone.extend(
                self.write(WriteSize::Unknown, move |tree| {
                    tree.remove_opened(&to_remove)
                })
                .await?,
            );
        }
        Ok(gone)
    }

    /// Fences hold on every file system: see DESIGN.md.
    async fn prove_fences(&self) -> Result<(), StoreError> {
        Ok(())
    }

    async fn put_fenced(
        &self,
        token: FencingToken<'_>,
        writes: Vec<FencedPut>,
    ) -> Result<(), StoreError> {
        let epoch = token.epoch;
        let size = WriteSize::Files(writes.len());
        self.write(size, move |tree| tree.put_fenced(epoch, writes))
            .await
    }
}
