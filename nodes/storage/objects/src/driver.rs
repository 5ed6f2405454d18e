//! The driver: each method, and the module that has its work.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use bytes::Bytes;
use futures::TryFutureExt as _;
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{
    BulkReads, DirectoryEntry, Expected, FencedPut, FencedWrites, FencingToken, FileStore,
    FileVersion, IsHeld, OpenFile, Optional as _, PublishAttempt, PublishOutcome, Put,
    RemovalOutcome, ScanContent, ScannedEntry, StagedUpload, Stat, StillAllowed, StoreError,
    StoreHealth, StoreKind, StorePath, TreePage, TreePosition, UploadStore, UploadWriter,
    UrlMethod, budget,
};
use roadstead_util::spawn_worker;

use crate::failure::optional;
use crate::probe::{probe, watch_writes};
use crate::retries::guarded;
use crate::stage::ObjectStage;
use crate::{
    Failure, FailureCause, ObjectInfo, ObjectKeys, ObjectService, PutCondition, all_ordered,
    all_unordered, fence, list, publish, read, remove, replace, scan, signing,
};

/// A bucket or container of an object store.
#[derive(Clone, Debug)]
pub struct ObjectDriver {
    service: Arc<dyn ObjectService>,
}

impl ObjectDriver {
    pub fn new(service: Arc<dyn ObjectService>) -> Self {
        Self { service }
    }

    pub fn service(&self) -> &dyn ObjectService {
        &*self.service
    }

    /// The same for the requests that outlive their caller.
    pub fn shared_service(&self) -> Arc<dyn ObjectService> {
        Arc::clone(&self.service)
    }

    /// The number of requests so far, retries included.
    pub fn requests(&self) -> u64 {
        self.service.connection().requests()
    }

    /// Arms the circuit breaker, until the runtime ends. For servers: a command rather waits for its store.
    pub fn watch_health(&self) {
        let service = Arc::clone(&self.service);
        spawn_worker("circuit breaker", async move {
            let breaker = &service.connection().breaker;
            tokio::join!(
                breaker.watch(|| probe(&*service)),
                Box::pin(watch_writes(&*service))
            );
        });
    }

    /// See [`StoreHealth::postpone_start`]. The outage lasts until the store has returned an object.
    pub fn postpone_start(&self, cause: &str) {
        self.service.connection().breaker.open(cause);
        self.health().postpone_start(cause);
    }

    /// Runs a read, unless the store is failing.
    async fn read<T>(
        &self,
        read: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        let read = guarded(self.service(), read).await;
        read.map_err(Failure::into_error)?
    }

    /// A store that has lost its objects may call them missing, and still list them. That is an outage, and no free claim.
    async fn confirm_missing_claim(&self, limit: usize) -> Result<Bytes, StoreError> {
        let key = self.keys().file(&own::SERVER);
        let listed = list::first_key(self.service(), &key).map_err(Failure::into_error);
        if self.read(listed).await?.as_ref() != Some(&key) {
            return Err(StoreError::NotFound(own::SERVER));
        }
        // Another process may just have written it.
        if let Some(claim) = read::whole(self.service(), &own::SERVER, limit)
            .await
            .optional()?
        {
            return Ok(claim);
        }
        let what = self.service.describe("get", &key);
        let why = "the store lists it, but answers 404; if the other objects are sound and no other server uses the bucket, remove it";
        let error = Failure::invalid(&what, why).into_error();
        self.service.connection().breaker.open(&error.to_string());
        Err(error)
    }

    fn keys(&self) -> &ObjectKeys {
        &self.service.bucket().keys
    }

    async fn head(&self, path: &StorePath) -> Result<ObjectInfo, StoreError> {
        let key = self.keys().file(path);
        let object = self.service.head(&key);
        self.read(object.map_err(|failure| failure.reading(path)))
            .await
    }

    async fn file_or_directory(&self, path: &StorePath) -> Result<Stat, StoreError> {
        if *path != StorePath::root() {
            let object = optional(self.service.head(&self.keys().file(path)).await);
            if let Some(object) = object.map_err(Failure::into_error)? {
                return Ok(Stat {
                    size: object.size,
                    is_directory: false,
                    modified: object.modified,
                });
            }
        }
        let is_directory = list::is_directory(self.service(), self.keys().directory(path)).await;
        if !is_directory.map_err(|failure| failure.reading(path))? {
            return Err(StoreError::NotFound(path.clone()));
        }
        Ok(Stat {
            size: 0,
            is_directory: true,
            modified: None,
        })
    }
}

#[async_trait]
impl FileStore for ObjectDriver {
    fn name(&self) -> &'static str {
        self.service.bucket().profile.name
    }

    fn kind(&self) -> StoreKind {
        StoreKind::Bucket
    }

    fn health(&self) -> StoreHealth {
        self.service.connection().breaker.health.clone()
    }

    async fn stat(&self, path: &StorePath) -> Result<Stat, StoreError> {
        self.read(self.file_or_directory(path)).await
    }

    async fn get(&self, path: &StorePath, limit: usize) -> Result<Bytes, StoreError> {
        let read = self.read(read::whole(self.service(), path, limit)).await;
        if matches!(read, Err(StoreError::NotFound(_))) && *path == own::SERVER {
            return Box::pin(self.confirm_missing_claim(limit)).await;
        }
        read
    }

    async fn open(&self, path: &StorePath) -> Result<OpenFile, StoreError> {
        Ok(read::open(&self.service, self.head(path).await?))
    }

    async fn list(
        &self,
        directory: &StorePath,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<DirectoryEntry>, StoreError> {
        self.read(list::list(self.service(), directory, after, limit))
            .await
    }

    async fn put(&self, writes: Vec<Put>) -> Result<(), StoreError> {
        budget::begin_write()?;
        let writes = writes.into_iter().map(|Put { path, content }| async move {
            let key = self.keys().file(&path);
            self.service.put(&key, content, &PutCondition::None).await
        });
        let written = all_unordered(writes.collect()).await;
        written.map(drop).map_err(Failure::writing)
    }

    /// The store confirms only durable objects: so it is enough that they exist.
    async fn settle(&self, paths: &[StorePath]) -> Result<Vec<u64>, StoreError> {
        let objects = all_ordered(paths.iter().map(|path| self.head(path)).collect()).await?;
        Ok(objects.iter().map(|object| object.size).collect())
    }

    async fn remove(&self, path: &StorePath) -> Result<(), StoreError> {
        budget::begin_write()?;
        remove::remove(self.service(), path).await
    }

    async fn remove_files(&self, files: &[StorePath]) -> Result<(), StoreError> {
        budget::begin_write()?;
        let keys: Vec<String> = files.iter().map(|file| self.keys().file(file)).collect();
        self.service()
            .delete_all(&keys)
            .await
            .map_err(Failure::writing)
    }

    /// The store returns only durable content.
    async fn get_settled(&self, path: &StorePath, limit: usize) -> Result<Bytes, StoreError> {
        self.get(path, limit).await
    }

    /// Writing costs one request, and so would a check.
    async fn ensure(&self, writes: Vec<Put>) -> Result<(), StoreError> {
        self.put(writes).await
    }

    fn has_urls(&self) -> bool {
        true
    }

    async fn redirect(
        &self,
        path: &StorePath,
        method: UrlMethod,
        lifetime: Duration,
    ) -> Result<Option<String>, StoreError> {
        let key = self.keys().file(path);
        // A client that is sent to a failing store would not come back.
        let signing = signing::redirect(self.service(), &key, method, lifetime);
        let signed = guarded(self.service(), Box::pin(signing)).await;
        match signed.and_then(|signed| signed) {
            Ok(url) => Ok(Some(url)),
            Err(failure) if failure.cause == FailureCause::Unsigned => Ok(None),
            Err(failure) => Err(failure.into_error()),
        }
    }
}

#[async_trait]
impl FencedWrites for ObjectDriver {
    async fn put_new(&self, Put { path, content }: Put) -> Result<bool, StoreError> {
        budget::begin_write()?;
        let created = replace::put_new(self.service(), &self.keys().file(&path), content).await;
        created.map_err(Failure::writing)
    }

    async fn remove_if_held(
        &self,
        path: &StorePath,
        expected: Expected<'_>,
        is_held: IsHeld<'_>,
    ) -> Result<bool, StoreError> {
        budget::begin_write()?;
        let key = self.keys().file(path);
        let removed = match expected {
            Expected::Content(content) => {
                remove::if_content(self.service(), &key, content, is_held).await
            }
            Expected::Version(seen) => {
                remove::if_version(self.service(), &key, seen, is_held).await
            }
        };
        removed.map_err(Failure::writing)
    }

    async fn creates_once(&self) -> Result<bool, StoreError> {
        replace::creates_once(self.service()).await
    }

    async fn versions(&self, paths: &[StorePath]) -> Result<Vec<FileVersion>, StoreError> {
        let lookups = paths.iter().map(|path| {
            let key = self.keys().file(path);
            async move { replace::version(self.service(), &key).await }
        });
        let versions = all_ordered(lookups.collect());
        self.read(versions.map_err(Failure::into_error)).await
    }

    /// Requests are fenced by their expiry: the store keeps no epochs.
    async fn begin_epoch(&self, _epoch: u64) -> Result<(), StoreError> {
        Ok(())
    }

    async fn epochs(&self) -> Result<Vec<u64>, StoreError> {
        Ok(Vec::new())
    }

    /// A request that was signed before the end may arrive until it expires.
    async fn end_epochs(&self, _epochs: &[u64]) -> Result<Duration, StoreError> {
        Ok(roadstead_util::scaled(fence::EXPIRY))
    }

    async fn remove_fenced(
        &self,
        directories: &[StorePath],
        still: StillAllowed<'_>,
    ) -> Result<Vec<RemovalOutcome>, StoreError> {
        budget::begin_write()?;
        self.service.remove_fenced(directories, still).await
    }

    async fn prove_fences(&self) -> Result<(), StoreError> {
        self.service
            .prove_fences(&self.keys().probe(&own::FENCE_PROBES))
            .await
    }

    async fn put_fenced(
        &self,
        token: FencingToken<'_>,
        writes: Vec<FencedPut>,
    ) -> Result<(), StoreError> {
        budget::begin_write()?;
        replace::put_fenced(self.service(), token, writes).await
    }
}

#[async_trait]
impl UploadStore for ObjectDriver {
    fn largest_segment(&self) -> u64 {
        let profile = &self.service.bucket().profile;
        (profile.part_size as u64).saturating_mul(profile.most_parts.into())
    }

    async fn stage(&self, hint: &str) -> Result<Box<dyn UploadWriter>, StoreError> {
        // Bytes that have arrived are kept for the client's next request.
        budget::commit();
        Ok(Box::new(ObjectStage::new(&self.service, hint)?))
    }

    async fn open_staged(&self, staging_key: &str) -> Result<OpenFile, StoreError> {
        budget::commit();
        let key = self.keys().staged(staging_key).ok_or(StoreError::Damaged)?;
        let object = self.service.head_staged(&key).await;
        let object = object.map_err(Failure::publishing)?;
        Ok(read::open(&self.service, object))
    }

    async fn publish(
        &self,
        segments: &[StagedUpload],
        target: &StorePath,
        attempt: PublishAttempt,
    ) -> Result<PublishOutcome, StoreError> {
        let (service, key) = (Arc::clone(&self.service), self.keys().file(target));
        // A separate task: the client may disconnect before the store has copied a large blob, and its retry waits for it.
        budget::commit();
        let publishing = publish::publish(service, segments.to_vec(), key, attempt);
        let published = tokio::spawn(budget::inherit(publishing));
        published.await.map_err(|lost| StoreError::Io {
            what: "publishing a blob".to_owned(),
            source: std::io::Error::other(lost),
        })?
    }

    async fn discard(&self, staging_keys: &[String]) -> Result<(), StoreError> {
        let keys = staging_keys.iter().filter_map(|it| self.keys().staged(it));
        let keys: Vec<String> = keys.collect();
        self.service.bucket().forget(&keys);
        let discarded = Arc::clone(&self.service).discard(&keys).await;
        discarded.map_err(Failure::writing)
    }

    async fn staged(
        &self,
        before: SystemTime,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<String>, StoreError> {
        let staged = list::staged(self.service(), before, after, limit).await;
        staged.map_err(Failure::into_error)
    }

    async fn staged_bytes(&self) -> Result<u64, StoreError> {
        let bytes = list::staged_bytes(self.service()).await;
        bytes.map_err(Failure::into_error)
    }

    async fn abort_reference_uploads(&self, before: SystemTime) -> Result<(), StoreError> {
        let aborted = self.service.abort_reference_uploads(before).await;
        aborted.map_err(Failure::writing)
    }

    async fn sweep(&self, before: SystemTime) -> Result<usize, StoreError> {
        self.service.sweep(before).await.map_err(Failure::writing)
    }
}

#[async_trait]
impl BulkReads for ObjectDriver {
    async fn list_holding(
        &self,
        directory: &StorePath,
        file: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<(String, bool)>, StoreError> {
        let prefix = self.keys().directory(directory);
        let listed = list::holding(self.service(), &prefix, file, after, limit);
        self.read(listed.map_err(Failure::into_error)).await
    }

    async fn list_tree_page(
        &self,
        directory: &StorePath,
        from: TreePosition<'_>,
    ) -> Result<Option<TreePage>, StoreError> {
        let page = scan::tree_page(self.service(), directory, from);
        self.read(page.map_err(Failure::into_error)).await.map(Some)
    }

    async fn list_tree(&self, directory: &StorePath) -> Result<Option<Vec<String>>, StoreError> {
        let listed = list::tree(self.service(), self.keys().directory(directory));
        self.read(listed.map_err(Failure::into_error))
            .await
            .map(Some)
    }

    async fn scan(
        &self,
        directory: &StorePath,
        file: &str,
        read: ScanContent,
    ) -> Result<Vec<ScannedEntry>, StoreError> {
        self.read(scan::scan(self.service(), directory, file, read))
            .await
    }
}
