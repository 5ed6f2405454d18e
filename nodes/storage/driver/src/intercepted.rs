//! The one wrapper of drivers: it forwards every call, with an [`Interceptor`] before and after it.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use bytes::Bytes;
use roadstead_oci::Digest;
use tokio::time::Instant;

use crate::driver::{
    BulkReads, DirectoryEntry, Driver, Expected, FencedPut, FencedWrites, FencingToken, FileStore,
    FileVersion, IsHeld, OpenFile, PublishAttempt, PublishOutcome, Put, RemovalOutcome,
    ScanContent, ScannedEntry, StagedUpload, Stat, StillAllowed, TreePage, TreePosition,
    UploadStore, UploadWriter, UrlMethod,
};
use crate::interceptor::{CallStats, DriverCall, Interceptor, Operation, Operation as Op};
use crate::listed_tree::ListedDirectory;
use crate::{DiskSpace, StoreError, StoreHealth, StoreKind, StorePath};

/// A driver that passes each call through an interceptor.
#[derive(Debug)]
pub struct Intercepted<I, D = Arc<dyn Driver>> {
    driver: D,
    interceptor: I,
}

/// A driver that is shared, or borrowed for one task.
pub trait AsDriver: std::fmt::Debug + Send + Sync {
    fn as_driver(&self) -> &dyn Driver;
}

impl AsDriver for Arc<dyn Driver> {
    fn as_driver(&self) -> &dyn Driver {
        &**self
    }
}

impl AsDriver for &(dyn Driver + '_) {
    fn as_driver(&self) -> &dyn Driver {
        *self
    }
}

impl<I: Interceptor> Intercepted<I> {
    pub fn with(driver: Arc<dyn Driver>, interceptor: I) -> Self {
        Self::around(driver, interceptor)
    }
}

impl<I: Interceptor, D: AsDriver> Intercepted<I, D> {
    pub fn around(driver: D, interceptor: I) -> Self {
        Self {
            driver,
            interceptor,
        }
    }

    pub fn interceptor(&self) -> &I {
        &self.interceptor
    }

    fn driver(&self) -> &dyn Driver {
        self.driver.as_driver()
    }

    fn listed(&self, directory: &StorePath) -> Option<ListedDirectory<'_>> {
        self.interceptor.listed()?.directory(directory)
    }

    fn one<'a>(&self, operation: Operation, path: &'a StorePath) -> DriverCall<'a> {
        self.each(operation, std::slice::from_ref(path))
    }

    fn each<'a>(&self, operation: Operation, paths: &'a [StorePath]) -> DriverCall<'a> {
        DriverCall {
            paths,
            ..self.other(operation, paths.len())
        }
    }

    fn other(&self, operation: Operation, count: usize) -> DriverCall<'static> {
        DriverCall {
            driver: self.driver().name(),
            operation,
            paths: &[],
            count,
        }
    }

    async fn run<T>(
        &self,
        call: DriverCall<'_>,
        work: impl Future<Output = Result<T, StoreError>> + Send,
    ) -> Result<T, StoreError> {
        self.measure(call, work, |_| (0, 0)).await
    }

    /// `size` tells the names and the bytes of a result.
    async fn measure<T>(
        &self,
        call: DriverCall<'_>,
        work: impl Future<Output = Result<T, StoreError>> + Send,
        size: fn(&T) -> (usize, usize),
    ) -> Result<T, StoreError> {
        self.interceptor.before(&call).await?;
        let began = Instant::now();
        let result = work.await;
        let took = began.elapsed();
        self.interceptor.ended(&call, result.as_ref().map(drop));
        let (names, bytes) = result.as_ref().map_or((0, 0), size);
        let stats = CallStats { took, names, bytes };
        self.interceptor.after(&call, &stats).await;
        self.interceptor.confirm(&call).and(result)
    }

    /// The paths of a call in as many parts as the interceptor wants; one part if there are none.
    fn parts<'a>(
        &self,
        operation: Operation,
        paths: &'a [StorePath],
    ) -> impl Iterator<Item = &'a [StorePath]> + use<'a, I, D> {
        let none = paths.is_empty().then_some(paths);
        let most = self.interceptor.most_paths(operation);
        paths.chunks(most).chain(none)
    }
}

#[deny(clippy::missing_trait_methods)]
#[async_trait]
impl<I: Interceptor, D: AsDriver> FileStore for Intercepted<I, D> {
    fn name(&self) -> &'static str {
        self.driver().name()
    }

    fn kind(&self) -> StoreKind {
        self.driver().kind()
    }

    fn health(&self) -> StoreHealth {
        self.driver().health()
    }

    async fn disk_space(&self) -> Option<DiskSpace> {
        self.driver().disk_space().await
    }

    async fn stat(&self, path: &StorePath) -> Result<Stat, StoreError> {
        if let Some(stat) = self.interceptor.listed().and_then(|tree| tree.stat(path)) {
            return Ok(stat);
        }
        self.run(self.one(Op::Stat, path), self.driver().stat(path))
            .await
    }

    async fn get(&self, path: &StorePath, limit: usize) -> Result<Bytes, StoreError> {
        let content = self.driver().get(path, limit);
        self.measure(self.one(Op::Get, path), content, |it| (0, it.len()))
            .await
    }

    fn link_at_hand(&self, link: &StorePath) -> Option<Digest> {
        self.interceptor.link_at_hand(self.driver(), link)
    }

    async fn open(&self, path: &StorePath) -> Result<OpenFile, StoreError> {
        self.run(self.one(Op::Open, path), self.driver().open(path))
            .await
    }

    async fn list(
        &self,
        directory: &StorePath,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<DirectoryEntry>, StoreError> {
        if let Some(listed) = self.listed(directory) {
            return listed
                .entries(after, limit)
                .ok_or_else(|| StoreError::NotFound(directory.clone()));
        }
        let listed = self.driver().list(directory, after, limit);
        self.measure(self.one(Op::List, directory), listed, |it| (it.len(), 0))
            .await
    }

    async fn put(&self, writes: Vec<Put>) -> Result<(), StoreError> {
        let paths: Vec<_> = writes.iter().map(|it| it.path.clone()).collect();
        let call = self.each(Op::Put, &paths);
        self.run(call, self.driver().put(writes)).await
    }

    async fn settle(&self, paths: &[StorePath]) -> Result<Vec<u64>, StoreError> {
        let call = self.each(Op::Settle, paths);
        self.run(call, self.driver().settle(paths)).await
    }

    async fn remove(&self, path: &StorePath) -> Result<(), StoreError> {
        self.run(self.one(Op::Remove, path), self.driver().remove(path))
            .await
    }

    async fn remove_files(&self, files: &[StorePath]) -> Result<(), StoreError> {
        // An interceptor would count or refuse it as a write.
        if files.is_empty() {
            return Ok(());
        }
        self.run(
            self.each(Op::Remove, files),
            self.driver().remove_files(files),
        )
        .await
    }

    async fn prune(&self, directory: &StorePath) -> Result<(), StoreError> {
        let pruned = self.driver().prune(directory);
        self.run(self.one(Op::Prune, directory), pruned).await
    }

    async fn get_settled(&self, path: &StorePath, limit: usize) -> Result<Bytes, StoreError> {
        let content = self.driver().get_settled(path, limit);
        self.measure(self.one(Op::GetSettled, path), content, |it| (0, it.len()))
            .await
    }

    async fn ensure(&self, writes: Vec<Put>) -> Result<(), StoreError> {
        let paths: Vec<_> = writes.iter().map(|it| it.path.clone()).collect();
        let call = self.each(Op::Ensure, &paths);
        self.run(call, self.driver().ensure(writes)).await
    }

    fn has_urls(&self) -> bool {
        self.driver().has_urls()
    }

    async fn redirect(
        &self,
        path: &StorePath,
        fetch: UrlMethod,
        valid: Duration,
    ) -> Result<Option<String>, StoreError> {
        let url = self.driver().redirect(path, fetch, valid);
        self.run(self.one(Op::Redirect, path), url).await
    }
}

#[deny(clippy::missing_trait_methods)]
#[async_trait]
impl<I: Interceptor, D: AsDriver> FencedWrites for Intercepted<I, D> {
    async fn put_new(&self, write: Put) -> Result<bool, StoreError> {
        let path = write.path.clone();
        let call = self.one(Op::PutNew, &path);
        self.run(call, self.driver().put_new(write)).await
    }

    async fn remove_if(
        &self,
        path: &StorePath,
        expected: Expected<'_>,
    ) -> Result<bool, StoreError> {
        self.remove_if_held(path, expected, &|| true).await
    }

    async fn remove_if_held(
        &self,
        path: &StorePath,
        expected: Expected<'_>,
        is_held: IsHeld<'_>,
    ) -> Result<bool, StoreError> {
        let removed = self.driver().remove_if_held(path, expected, is_held);
        self.run(self.one(Op::RemoveIf, path), removed).await
    }

    async fn remove_each_if(
        &self,
        directories: &[StorePath],
        file: &str,
        content: &[u8],
        beside: &str,
        is_held: IsHeld<'_>,
        removed: &mut [bool],
    ) -> Result<(), StoreError> {
        let call = self.each(Op::RemoveEachIf, directories);
        let removal =
            self.driver()
                .remove_each_if(directories, file, content, beside, is_held, removed);
        self.run(call, removal).await
    }

    async fn versions(&self, paths: &[StorePath]) -> Result<Vec<FileVersion>, StoreError> {
        let call = self.each(Op::Versions, paths);
        self.run(call, self.driver().versions(paths)).await
    }

    async fn begin_epoch(&self, epoch: u64) -> Result<(), StoreError> {
        let call = self.other(Op::BeginEpoch, 1);
        self.run(call, self.driver().begin_epoch(epoch)).await
    }

    async fn epochs(&self) -> Result<Vec<u64>, StoreError> {
        let call = self.other(Op::Epochs, 1);
        self.run(call, self.driver().epochs()).await
    }

    async fn end_epochs(&self, epochs: &[u64]) -> Result<Duration, StoreError> {
        let call = self.other(Op::EndEpochs, epochs.len());
        self.run(call, self.driver().end_epochs(epochs)).await
    }

    async fn put_fenced(
        &self,
        token: FencingToken<'_>,
        writes: Vec<FencedPut>,
    ) -> Result<(), StoreError> {
        let paths: Vec<_> = writes.iter().map(|it| it.put.path.clone()).collect();
        let call = self.each(Op::PutFenced, &paths);
        self.run(call, self.driver().put_fenced(token, writes))
            .await
    }

    async fn remove_fenced(
        &self,
        directories: &[StorePath],
        still: StillAllowed<'_>,
    ) -> Result<Vec<RemovalOutcome>, StoreError> {
        let mut gone = Vec::with_capacity(directories.len());
        for part in self.parts(Op::RemoveFenced, directories) {
            let call = self.each(Op::RemoveFenced, part);
            let both = || self.interceptor.fence(still());
            let removed = self.driver().remove_fenced(part, &both);
            gone.extend(self.run(call, removed).await?);
        }
        Ok(gone)
    }

    async fn creates_once(&self) -> Result<bool, StoreError> {
        let call = self.other(Op::CreatesOnce, 1);
        self.run(call, self.driver().creates_once()).await
    }

    async fn prove_fences(&self) -> Result<(), StoreError> {
        let call = self.other(Op::ProveFences, 1);
        self.run(call, self.driver().prove_fences()).await
    }
}

#[deny(clippy::missing_trait_methods)]
#[async_trait]
impl<I: Interceptor, D: AsDriver> UploadStore for Intercepted<I, D> {
    fn largest_segment(&self) -> u64 {
        self.driver().largest_segment()
    }

    async fn stage(&self, hint: &str) -> Result<Box<dyn UploadWriter>, StoreError> {
        let call = self.other(Op::Stage, 1);
        self.run(call, self.driver().stage(hint)).await
    }

    async fn stage_whole(
        &self,
        hint: &str,
        pieces: Vec<Bytes>,
    ) -> Result<StagedUpload, StoreError> {
        let call = self.other(Op::StageWhole, 1);
        self.run(call, self.driver().stage_whole(hint, pieces))
            .await
    }

    async fn open_staged(&self, staging_key: &str) -> Result<OpenFile, StoreError> {
        let call = self.other(Op::OpenStaged, 1);
        self.run(call, self.driver().open_staged(staging_key)).await
    }

    async fn publish(
        &self,
        segments: &[StagedUpload],
        target: &StorePath,
        attempt: PublishAttempt,
    ) -> Result<PublishOutcome, StoreError> {
        let published = self.driver().publish(segments, target, attempt);
        self.run(self.one(Op::Publish, target), published).await
    }

    async fn discard(&self, staging_keys: &[String]) -> Result<(), StoreError> {
        let call = self.other(Op::Discard, staging_keys.len());
        self.run(call, self.driver().discard(staging_keys)).await
    }

    async fn staged(
        &self,
        before: SystemTime,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<String>, StoreError> {
        let call = self.other(Op::Staged, 1);
        self.run(call, self.driver().staged(before, after, limit))
            .await
    }

    async fn staged_bytes(&self) -> Result<u64, StoreError> {
        let call = self.other(Op::Staged, 1);
        self.run(call, self.driver().staged_bytes()).await
    }

    async fn abort_reference_uploads(&self, before: SystemTime) -> Result<(), StoreError> {
        let aborted = self.driver().abort_reference_uploads(before);
        self.run(self.other(Op::Sweep, 1), aborted).await
    }

    async fn sweep(&self, before: SystemTime) -> Result<usize, StoreError> {
        let call = self.other(Op::Sweep, 1);
        self.run(call, self.driver().sweep(before)).await
    }
}

#[deny(clippy::missing_trait_methods)]
#[async_trait]
impl<I: Interceptor, D: AsDriver> BulkReads for Intercepted<I, D> {
    async fn get_each(
        &self,
        paths: &[StorePath],
        limit: usize,
    ) -> Result<Vec<Result<Bytes, StoreError>>, StoreError> {
        let mut all = Vec::with_capacity(paths.len());
        for part in self.parts(Op::GetEach, paths) {
            let call = self.each(Op::GetEach, part);
            let got = self.driver().get_each(part, limit);
            let size = |got: &Vec<Result<Bytes, StoreError>>| {
                let read = got.iter().flatten().map(Bytes::len);
                (0, read.sum())
            };
            all.extend(self.measure(call, got, size).await?);
        }
        Ok(all)
    }

    async fn which_exist(&self, paths: &[StorePath]) -> Result<Vec<bool>, StoreError> {
        let call = self.each(Op::WhichExist, paths);
        self.run(call, self.driver().which_exist(paths)).await
    }

    async fn list_holding(
        &self,
        directory: &StorePath,
        file: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<(String, bool)>, StoreError> {
        let listed = self.driver().list_holding(directory, file, after, limit);
        self.measure(self.one(Op::List, directory), listed, |it| (it.len(), 0))
            .await
    }

    async fn are_still_there(&self, paths: &[StorePath]) -> Result<bool, StoreError> {
        let call = self.each(Op::AreStillThere, paths);
        self.run(call, self.driver().are_still_there(paths)).await
    }

    async fn list_each(
        &self,
        directories: &[StorePath],
        limit: usize,
    ) -> Result<Vec<Vec<DirectoryEntry>>, StoreError> {
        let listed = directories.iter().map(|directory| {
            Some(
                self.listed(directory)?
                    .entries(None, limit)
                    .unwrap_or_default(),
            )
        });
        if let Some(all) = listed.collect() {
            return Ok(all);
        }
        let call = self.each(Op::ListEach, directories);
        self.run(call, self.driver().list_each(directories, limit))
            .await
    }

    async fn list_tree_page(
        &self,
        directory: &StorePath,
        from: TreePosition<'_>,
    ) -> Result<Option<TreePage>, StoreError> {
        let page = self.driver().list_tree_page(directory, from);
        self.run(self.one(Op::Scan, directory), page).await
    }

    async fn list_tree(&self, directory: &StorePath) -> Result<Option<Vec<String>>, StoreError> {
        let files = self.driver().list_tree(directory);
        self.run(self.one(Op::Scan, directory), files).await
    }

    async fn scan(
        &self,
        directory: &StorePath,
        file: &str,
        read: ScanContent,
    ) -> Result<Vec<ScannedEntry>, StoreError> {
        if let Some(leaves) = self
            .listed(directory)
            .and_then(|listed| listed.scan(file, read))
        {
            return Ok(leaves);
        }
        let leaves = self.driver().scan(directory, file, read);
        let size = |leaves: &Vec<ScannedEntry>| {
            let files = leaves.iter().filter_map(|leaf| leaf.file.as_ref());
            let read = files.filter_map(|file| file.content.as_ref().map(Bytes::len));
            (leaves.len(), read.sum())
        };
        self.measure(self.one(Op::Scan, directory), leaves, size)
            .await
    }
}
