//! The driver: each method, and the module that has its work.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_config::S3Settings;
use roadstead_storage_driver::{
    BulkReads, DirectoryEntry, Expected, FencedPut, FencedWrites, FencingToken, FileStore,
    FileVersion, OpenFile, PublishAttempt, PublishOutcome, Put, RemovalOutcome, ScanContent,
    ScannedEntry, StagedUpload, Stat, StillAllowed, StoreError, StorePath, UploadStore,
    UploadWriter, UrlMethod,
};

use crate::connect::{Clients, S3ConnectError};
use crate::failure::S3Failure;
use crate::probe::ProbeError;
use crate::read::{self, S3Object};
use crate::stage::S3Stage;
use crate::store::{AT_ONCE, Bucket, S3Head};
use crate::{completion, discards, fence, list, presign, probe, publish, remove, replace, scan};

/// A bucket of S3, or of a compatible store.
#[derive(Clone, Debug)]
pub struct S3Driver {
    store: Arc<Bucket>,
}

impl S3Driver {
    /// Sends no request to the bucket. Without configured keys, it looks for credentials. `ca_bundle` is a PEM file of the
    /// authorities that may have signed the store's certificate; by default, the machine's are trusted.
    pub async fn connect(
        settings: &S3Settings,
        ca_bundle: Option<&Path>,
    ) -> Result<Self, S3ConnectError> {
        let clients = Clients::new(settings, ca_bundle).await?;
        Ok(Self {
            store: Arc::new(Bucket::new(clients, settings)),
        })
    }

    /// Lists the bucket. An error names the setting that is most likely wrong.
    pub async fn probe(&self) -> Result<(), ProbeError> {
        probe::probe(&self.store).await
    }

    /// The number of requests so far, retries included.
    pub fn requests(&self) -> u64 {
        self.store.clients.http.requests()
    }

    async fn directory(&self, path: &StorePath) -> Result<Stat, StoreError> {
        let prefix = self.store.keys.directory(path);
        let is_directory = list::is_directory(&self.store, &prefix).await;
        if !is_directory.map_err(|failure| failure.reading(path))? {
            return Err(StoreError::NotFound(path.clone()));
        }
        Ok(Stat {
            size: 0,
            is_directory: true,
            modified: None,
        })
    }

    fn opened(&self, key: String, head: S3Head) -> OpenFile {
        OpenFile {
            size: head.size,
            modified: head.modified,
            object: Box::new(S3Object {
                store: Arc::clone(&self.store),
                key,
                head,
            }),
        }
    }
}

#[async_trait]
impl FileStore for S3Driver {
    fn name(&self) -> &'static str {
        "s3aws"
    }

    async fn stat(&self, path: &StorePath) -> Result<Stat, StoreError> {
        let reading = |failure: S3Failure| failure.reading(path);
        if *path == StorePath::root() {
            return self.directory(path).await;
        }
        match self.store.head(&self.store.keys.file(path)).await {
            Ok(head) => {
                return Ok(Stat {
                    size: head.size,
                    is_directory: false,
                    modified: head.modified,
                });
            }
            Err(failure) if failure.is_absent() => {}
            Err(failure) => return Err(reading(failure)),
        }
        self.directory(path).await
    }

    async fn get(&self, path: &StorePath, limit: usize) -> Result<Bytes, StoreError> {
        read::whole(&self.store, path, limit).await
    }

    async fn open(&self, path: &StorePath) -> Result<OpenFile, StoreError> {
        let key = self.store.keys.file(path);
        let head = self.store.head(&key).await;
        let head = head.map_err(|failure| failure.reading(path))?;
        Ok(self.opened(key, head))
    }

    async fn list(
        &self,
        directory: &StorePath,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<DirectoryEntry>, StoreError> {
        list::list(&self.store, directory, after, limit).await
    }

    async fn put(&self, writes: Vec<Put>) -> Result<(), StoreError> {
        let client = &self.store.clients.quick;
        let write = |Put { path, content }| async move {
            let key = self.store.keys.file(&path);
            self.store.put(client, &key, content).await
        };
        let written = stream::iter(writes).map(write).buffer_unordered(AT_ONCE);
        let written = written.try_for_each(|_etag| std::future::ready(Ok(())));
        written.await.map_err(S3Failure::writing)
    }

    /// S3 confirms only durable objects: so it is enough that they exist.
    async fn settle(&self, paths: &[StorePath]) -> Result<Vec<u64>, StoreError> {
        let look = |path: &StorePath| {
            let (path, key) = (path.clone(), self.store.keys.file(path));
            async move {
                let head = self.store.head(&key).await;
                Ok::<_, StoreError>(head.map_err(|failure| failure.reading(&path))?.size)
            }
        };
        let looks: Vec<_> = paths.iter().map(look).collect();
        let looked = stream::iter(looks).buffered(AT_ONCE);
        looked.try_collect().await
    }

    async fn remove(&self, path: &StorePath) -> Result<(), StoreError> {
        remove::remove(&self.store, path).await
    }

    /// S3 returns only durable content.
    async fn get_settled(&self, path: &StorePath, limit: usize) -> Result<Bytes, StoreError> {
        self.get(path, limit).await
    }

    /// Writing costs one request, and so would looking.
    async fn ensure(&self, writes: Vec<Put>) -> Result<(), StoreError> {
        self.put(writes).await
    }

    async fn redirect(
        &self,
        path: &StorePath,
        fetch: UrlMethod,
        valid: Duration,
    ) -> Result<Option<String>, StoreError> {
        let url = presign::presign(&self.store, path, fetch, valid);
        url.await.map(Some)
    }
}

#[async_trait]
impl FencedWrites for S3Driver {
    async fn put_new(&self, Put { path, content }: Put) -> Result<bool, StoreError> {
        let key = self.store.keys.file(&path);
        let made = self.store.put_new(&key, content).await;
        made.map_err(S3Failure::writing)
    }

    async fn remove_if(
        &self,
        path: &StorePath,
        expected: Expected<'_>,
    ) -> Result<bool, StoreError> {
        let key = self.store.keys.file(path);
        let removed = match expected {
            Expected::Content(content) => remove::object_if(&self.store, &key, content).await,
            Expected::Version(seen) => replace::remove_seen(&self.store, &key, seen).await,
        };
        removed.map_err(S3Failure::writing)
    }

    async fn versions(&self, paths: &[StorePath]) -> Result<Vec<FileVersion>, StoreError> {
        replace::versions(&self.store, paths).await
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
        Ok(fence::EXPIRY)
    }

    async fn remove_fenced(
        &self,
        directories: &[StorePath],
        still: StillAllowed<'_>,
    ) -> Result<Vec<RemovalOutcome>, StoreError> {
        fence::remove(&self.store, directories, still).await
    }

    async fn creates_once(&self) -> Result<bool, StoreError> {
        replace::creates_once(&self.store).await
    }

    async fn prove_fences(&self) -> Result<(), StoreError> {
        fence::prove(&self.store).await
    }

    async fn put_fenced(
        &self,
        token: FencingToken<'_>,
        writes: Vec<FencedPut>,
    ) -> Result<(), StoreError> {
        replace::put_fenced(&self.store, token, writes).await
    }
}

#[async_trait]
impl UploadStore for S3Driver {
    async fn stage(&self, hint: &str) -> Result<Box<dyn UploadWriter>, StoreError> {
        Ok(Box::new(S3Stage::new(&self.store, hint)?))
    }

    async fn open_staged(&self, place: &str) -> Result<OpenFile, StoreError> {
        let key = self.store.keys.place(place).ok_or(StoreError::Damaged)?;
        match completion::head(&self.store, &key).await {
            Ok(head) => Ok(self.opened(key, head)),
            Err(failure) if failure.is_absent() => Err(StoreError::Damaged),
            Err(failure) => Err(failure.other()),
        }
    }

    async fn publish(
        &self,
        places: &[StagedUpload],
        target: &StorePath,
        attempt: PublishAttempt,
    ) -> Result<PublishOutcome, StoreError> {
        let (store, places, target) = (Arc::clone(&self.store), places.to_vec(), target.clone());
        // A separate task: the client may disconnect before the store has assembled a large blob, and retry.
        let published = tokio::spawn(async move {
            let (_turn, has_waited) = store.object_locks.lock(&store.keys.file(&target)).await;
            let attempt = if has_waited && attempt == PublishAttempt::First {
                PublishAttempt::Again
            } else {
                attempt
            };
            publish::publish(&store, &places, &target, attempt).await
        });
        published.await.map_err(|lost| StoreError::Io {
            what: "publishing a blob".to_owned(),
            source: std::io::Error::other(lost),
        })?
    }

    async fn discard(&self, places: &[String]) -> Result<(), StoreError> {
        discards::discard(&self.store, places).await
    }

    async fn staged(
        &self,
        before: SystemTime,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<String>, StoreError> {
        let staged = list::staged(&self.store, before, after, limit).await;
        staged.map_err(S3Failure::other)
    }

    async fn sweep(&self, before: SystemTime) -> Result<usize, StoreError> {
        let swept = remove::sweep(&self.store, before).await;
        swept.map_err(S3Failure::writing)
    }
}

#[async_trait]
impl BulkReads for S3Driver {
    async fn get_each(
        &self,
        paths: &[StorePath],
        limit: usize,
    ) -> Result<Vec<Result<Bytes, StoreError>>, StoreError> {
        Ok(scan::get_each(&self.store, paths, limit).await)
    }

    async fn scan(
        &self,
        directory: &StorePath,
        file: &str,
        read: ScanContent<'_>,
    ) -> Result<Vec<ScannedEntry>, StoreError> {
        scan::scan(&self.store, directory, file, read).await
    }
}
