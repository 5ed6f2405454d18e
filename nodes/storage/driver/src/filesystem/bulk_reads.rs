//! Bulk reads from a file system, a group of paths on each thread.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::FilesystemDriver;
use super::tree::scan;
use crate::driver::{BulkReads, DirectoryEntry, FileStore as _, ScanContent, ScannedEntry};
use crate::{Optional as _, StoreError, StorePath};

/// Directories checked by one thread at a time, and threads at a time.
const BATCH: usize = 128;
const THREADS: usize = 4;

#[async_trait]
impl BulkReads for FilesystemDriver {
    async fn get_each(
        &self,
        paths: &[StorePath],
        limit: usize,
    ) -> Result<Vec<Result<Bytes, StoreError>>, StoreError> {
        let paths = paths.to_vec();
        self.on_disk(move |tree| Ok(paths.iter().map(|path| tree.get(path, limit)).collect()))
            .await
    }

    async fn which_exist(&self, paths: &[StorePath]) -> Result<Vec<bool>, StoreError> {
        let batches = paths.chunks(BATCH).map(|some| {
            let some = some.to_vec();
            self.on_disk(move |tree| tree.which_exist(&some))
        });
        let batches: Vec<_> = batches.collect();
        stream::iter(batches).buffered(THREADS).try_concat().await
    }

    async fn list_holding(
        &self,
        directory: &StorePath,
        file: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<(String, bool)>, StoreError> {
        let listed = self.list(directory, after, limit).await.optional()?;
        let names: Vec<String> = listed.into_iter().flatten().map(|it| it.name).collect();
        let file: Arc<str> = file.into();
        let at = (directory.clone(), Arc::clone(&file));
        let (mut known, names) = self
            .on_disk(move |tree| Ok((tree.known_to_hold(&at.0, &at.1, &names), names)))
            .await?;
        let unknown: Vec<usize> = (0..names.len()).filter(|at| !known[*at]).collect();
        let batches = unknown.chunks(BATCH).map(|some| {
            let some: Vec<String> = some.iter().map(|at| names[*at].clone()).collect();
            let (directory, file) = (directory.clone(), Arc::clone(&file));
            self.on_disk(move |tree| tree.which_hold(&directory, &file, &some))
        });
        let batches: Vec<_> = batches.collect();
        let results: Vec<bool> = stream::iter(batches).buffered(THREADS).try_concat().await?;
        for (at, holds) in unknown.into_iter().zip(results) {
            known[at] = holds;
        }
        Ok(names.into_iter().zip(known).collect())
    }

    async fn are_still_there(&self, paths: &[StorePath]) -> Result<bool, StoreError> {
        if paths
            .iter()
            .all(|path| self.tree.stat_cached(path).is_some())
        {
            return Ok(true);
        }
        // A handle on the root outlives it.
        self.on_disk(|tree| tree.stat(&StorePath::root())).await?;
        let there = self.which_exist(paths).await?;
        Ok(there.into_iter().all(|there| there))
    }

    async fn list_each(
        &self,
        directories: &[StorePath],
        limit: usize,
    ) -> Result<Vec<Vec<DirectoryEntry>>, StoreError> {
        let directories = directories.to_vec();
        self.on_disk(move |tree| {
            let lists = directories
                .iter()
                .map(|directory| tree.list_if_there(directory, limit));
            lists.collect()
        })
        .await
    }

    async fn scan(
        &self,
        directory: &StorePath,
        file: &str,
        read: ScanContent,
    ) -> Result<Vec<ScannedEntry>, StoreError> {
        let (path, file): (_, Arc<str>) = (directory.clone(), file.into());
        let limit = read.limit();
        let Some((opened, names)) = self.on_disk(move |tree| tree.names(&path)).await? else {
            return Ok(Vec::new());
        };
        let opened = Arc::new(opened);
        let batches = names.chunks(BATCH).map(|some| {
            let (opened, some, file) = (Arc::clone(&opened), some.to_vec(), Arc::clone(&file));
            self.on_disk(move |_| scan::find_files(&opened, some, &file, limit))
        });
        let batches: Vec<_> = batches.collect();
        let results = stream::iter(batches).buffered(THREADS);
        results.try_concat().await
    }
}
