//! Writing an upload's bytes to a file.

use std::fs::File;
use std::io::{IoSlice, Write as _};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;

use super::tree::{Tree, write_error};
use super::waiting;
use super::write_threads::WriteSize;
use super::writeback::{self, Writeback};
use crate::driver::{StagedUpload, UploadWriter};
use crate::error::StoreError;

/// Slices given to one `writev`.
const SLICES: usize = 64;

/// A file under `/roadstead/uploads` that is being written.
#[derive(Debug)]
pub(super) struct FileStage {
    tree: Arc<Tree>,
    staging_key: String,
    /// The directory of the file.
    directory: String,
    /// `None` when finished.
    file: Option<Arc<File>>,
    length: u64,
    writeback: Writeback,
}

impl FileStage {
    pub(super) fn create(tree: Arc<Tree>, staging_key: String) -> Result<Self, StoreError> {
        let (file, directory) = tree.create_staged(&staging_key)?;
        Ok(Self {
            tree,
            staging_key,
            directory,
            file: Some(Arc::new(file)),
            length: 0,
            writeback: Writeback::default(),
        })
    }

    /// Writes and syncs a whole upload. Blocks.
    pub(super) fn whole(
        tree: Arc<Tree>,
        staging_key: String,
        pieces: &[Bytes],
    ) -> Result<StagedUpload, StoreError> {
        let mut stage = Self::create(tree, staging_key)?;
        if let Some(file) = &stage.file {
            write_all(file, pieces)?;
            settle(&stage.tree, &stage.directory, file)?;
        }
        stage.length = length_of(pieces);
        Ok(stage.finished())
    }

    /// Keeps the file when the stage is dropped.
    fn finished(&mut self) -> StagedUpload {
        self.file = None;
        StagedUpload {
            staging_key: std::mem::take(&mut self.staging_key),
            length: self.length,
        }
    }
}

#[async_trait]
impl UploadWriter for FileStage {
    async fn write(&mut self, pieces: Vec<Bytes>) -> Result<(), StoreError> {
        let Some(file) = &self.file else {
            return Err(StoreError::Damaged);
        };
        let (writing, bytes) = (Arc::clone(file), length_of(&pieces));
        self.length += bytes;
        let threads = &self.tree.writes;
        let written = threads.start(WriteSize::Bytes(bytes), move || {
            write_all(&writing, &pieces)
        });
        super::joined(waiting::long(&self.tree, written).await)?;
        waiting::long(&self.tree, self.writeback.written(threads, file, bytes)).await
    }

    fn defer_syncs(&mut self) {
        self.writeback.is_deferred = true;
    }

    fn file(&self) -> Option<Arc<File>> {
        self.file.clone()
    }

    async fn finish(mut self: Box<Self>) -> Result<StagedUpload, StoreError> {
        let Some(file) = self.file.clone() else {
            return Err(StoreError::Damaged);
        };
        waiting::long(&self.tree, self.writeback.wait()).await?;
        let tree = Arc::clone(&self.tree);
        let directory = std::mem::take(&mut self.directory);
        let size = WriteSize::Bytes(self.length);
        let settled = self
            .tree
            .writes
            .start(size, move || settle(&tree, &directory, &file));
        super::joined(waiting::long(&self.tree, settled).await)?;
        Ok(self.finished())
    }
}

pub(super) fn length_of(pieces: &[Bytes]) -> u64 {
    pieces.iter().map(|piece| piece.len() as u64).sum()
}

/// Syncs the content and the name.
fn settle(tree: &Tree, directory: &str, file: &File) -> Result<(), StoreError> {
    tree.stamp(file)
        .map_err(|error| write_error("writing an upload", error))?;
    writeback::sync(file)?;
    // While its client was very slow, the sweep may have removed the file as a leftover.
    let is_named = rustix::fs::fstat(file).is_ok_and(|stat| stat.st_nlink > 0);
    if !is_named {
        return Err(StoreError::Damaged);
    }
    tree.sync_uploads(directory)
}

fn write_all(mut file: &File, pieces: &[Bytes]) -> Result<(), StoreError> {
    for group in pieces.chunks(SLICES) {
        let mut slices: Vec<IoSlice<'_>> = group.iter().map(|piece| IoSlice::new(piece)).collect();
        let mut rest = slices.as_mut_slice();
        IoSlice::advance_slices(&mut rest, 0);
        while !rest.is_empty() {
            match file.write_vectored(rest) {
                Ok(0) => {
                    return Err(write_error(
                        "writing an upload",
                        std::io::ErrorKind::WriteZero.into(),
                    ));
                }
                Ok(written) => IoSlice::advance_slices(&mut rest, written),
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                Err(error) => return Err(write_error("writing an upload", error)),
            }
        }
    }
    Ok(())
}

impl Drop for FileStage {
    fn drop(&mut self) {
        if self.file.take().is_none() {
            return;
        }
        let (tree, staging_key) = (
            Arc::clone(&self.tree),
            std::mem::take(&mut self.staging_key),
        );
        let discard = move || {
            if let Err(error) = tree.discard(&staging_key) {
                tracing::warn!(%error, staging_key, "could not remove an abandoned upload; the periodic sweep removes it");
            }
        };
        // Freeing a large file takes a while.
        match tokio::runtime::Handle::try_current() {
            Ok(_runtime) => drop(self.tree.writes.start(WriteSize::Unknown, move || {
                discard();
                Ok(())
            })),
            Err(_no_runtime) => discard(),
        }
    }
}
