//! The driver: each method, and the module that has its work.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_config::{AzureSettings, AzureVariables, GcsSettings, GoogleVariables};
use roadstead_objects::ObjectKeys;
use roadstead_storage_driver::{
    BulkReads, DirectoryEntry, Expected, FencedPut, FencedWrites, FencingToken, FileStore,
    FileVersion, OpenFile, PublishAttempt, PublishOutcome, Put, RemovalOutcome, ScanContent,
    ScannedEntry, StagedUpload, Stat, StillAllowed, StoreError, StorePath, UploadStore,
    UploadWriter, UrlMethod,
};

use crate::connect::{CloudConnectError, has_objects};
use crate::failure::Failure;
use crate::read::{self, CloudObject};
use crate::service::{PutCondition, SignatureValidity, Source};
use crate::stage::CloudStage;
use crate::store::{AT_ONCE, Store};
use crate::{azure, fence, google, list, publish, remove, replace};

/// A container of Azure Blob Storage, or a bucket of Google Cloud Storage.
#[derive(Clone, Debug)]
pub struct CloudDriver {
    store: Arc<Store>,
}

impl CloudDriver {
    /// Lists the container, to find out under which names it has images. An error names the setting that is most likely wrong.
    pub async fn azure(
        settings: &AzureSettings,
        variables: &AzureVariables,
    ) -> Result<Self, CloudConnectError> {
        let service = azure::connect(settings, variables)?;
        let keys = azure::keys(&service, &settings.root).await?;
        let store = Arc::new(Store::new(Box::new(service), keys));
        Ok(Self { store })
    }

    /// Lists the bucket. An error names the setting that is most likely wrong.
    pub async fn gcs(
        settings: &GcsSettings,
        variables: &GoogleVariables,
    ) -> Result<Self, CloudConnectError> {
        let service = google::connect(settings, variables)?;
        let keys = ObjectKeys::new(&settings.root);
        has_objects(&service, &keys.directory(&StorePath::root())).await?;
        let store = Arc::new(Store::new(Box::new(service), keys));
        Ok(Self { store })
    }

    /// Lets the store refuse late writes in any case, as the nodes of a cluster need it. Fails if the login cannot sign
    /// requests.
    pub async fn require_fences(&self) -> Result<(), CloudConnectError> {
        let required = fence::require(&self.store).await;
        required.map_err(|failure| CloudConnectError::Unsigned {
            driver: self.store.service.name(),
            said: failure.other().to_string(),
        })
    }

    /// The number of requests so far, retries included.
    pub fn requests(&self) -> u64 {
        self.store.service.client().requests()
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

    async fn opened(&self, key: String) -> Result<OpenFile, Failure> {
        let head = self.store.service.head(&key).await?;
        Ok(OpenFile {
            size: head.size,
            modified: head.modified,
            object: Box::new(CloudObject {
                store: Arc::clone(&self.store),
                source: Source { key, head },
            }),
        })
    }
}

#[async_trait]
impl FileStore for CloudDriver {
    fn name(&self) -> &'static str {
        self.store.service.name()
    }

    async fn stat(&self, path: &StorePath) -> Result<Stat, StoreError> {
        if *path == StorePath::root() {
            return self.directory(path).await;
        }
        match self.store.service.head(&self.store.keys.file(path)).await {
            Ok(head) => Ok(Stat {
                size: head.size,
                is_directory: false,
                modified: head.modified,
            }),
            Err(failure) if failure.is_absent() => self.directory(path).await,
            Err(failure) => Err(failure.other()),
        }
    }

    async fn get(&self, path: &StorePath, limit: usize) -> Result<Bytes, StoreError> {
        read::whole(&self.store, path, limit).await
    }

    async fn open(&self, path: &StorePath) -> Result<OpenFile, StoreError> {
        let opened = self.opened(self.store.keys.file(path)).await;
        opened.map_err(|failure| failure.reading(path))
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
        let write = |Put { path, content }| async move {
            let key = self.store.keys.file(&path);
            let put = self.store.service.put(&key, content, &PutCondition::None);
            put.await.map(drop)
        };
        let written = stream::iter(writes).map(write).buffer_unordered(AT_ONCE);
        written.try_collect::<()>().await.map_err(Failure::writing)
    }

    /// The store confirms only durable objects: so it is enough that they exist.
    async fn settle(&self, paths: &[StorePath]) -> Result<Vec<u64>, StoreError> {
        let look = |path: &StorePath| {
            let (path, key) = (path.clone(), self.store.keys.file(path));
            async move {
                let head = self.store.service.head(&key).await;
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

    /// The store returns only durable content.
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
        time: Duration,
    ) -> Result<Option<String>, StoreError> {
        let since = self.store.time().await.map_err(Failure::other)?;
        let (key, valid) = (
            self.store.keys.file(path),
            SignatureValidity { since, time },
        );
        match self.store.service.sign_read(&key, fetch, valid).await {
            Ok(url) => Ok(Some(url)),
            Err(failure) if failure.is_unsigned() => Ok(None),
            Err(failure) => Err(failure.other()),
        }
    }
}

#[async_trait]
impl FencedWrites for CloudDriver {
    /// False also if an earlier attempt of this request succeeded without an answer.
    async fn put_new(&self, Put { path, content }: Put) -> Result<bool, StoreError> {
        let key = self.store.keys.file(&path);
        let made = self
            .store
            .service
            .put(&key, content, &PutCondition::IsAbsent);
        match made.await {
            Ok(_version) => Ok(true),
            Err(failure) if failure.is_changed() || failure.is_conflict() => Ok(false),
            Err(failure) => Err(failure.writing()),
        }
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
        removed.map_err(Failure::writing)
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
        remove::fenced(&self.store, directories, still).await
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
impl UploadStore for CloudDriver {
    async fn stage(&self, hint: &str) -> Result<Box<dyn UploadWriter>, StoreError> {
        Ok(Box::new(CloudStage::new(&self.store, hint)?))
    }

    async fn open_staged(&self, place: &str) -> Result<OpenFile, StoreError> {
        let key = self.store.keys.place(place).ok_or(StoreError::Damaged)?;
        self.opened(key).await.map_err(Failure::joining)
    }

    async fn publish(
        &self,
        places: &[StagedUpload],
        target: &StorePath,
        attempt: PublishAttempt,
    ) -> Result<PublishOutcome, StoreError> {
        let (store, places, target) = (Arc::clone(&self.store), places.to_vec(), target.clone());
        // A separate task: the client may disconnect before the store has copied a large blob, and its retry waits for it.
        let published = tokio::spawn(async move {
            let _turn = store.locks.lock(&store.keys.file(&target)).await;
            publish::publish(&store, &places, &target, attempt).await
        });
        published.await.map_err(|lost| StoreError::Io {
            what: "publishing a blob".to_owned(),
            source: std::io::Error::other(lost),
        })?
    }

    async fn discard(&self, places: &[String]) -> Result<(), StoreError> {
        for place in places {
            self.store.forget(place);
        }
        let keys = places
            .iter()
            .filter_map(|place| self.store.keys.place(place));
        let removed = remove::objects(&self.store, keys.collect()).await;
        removed.map(drop).map_err(Failure::writing)
    }

    async fn staged(
        &self,
        before: SystemTime,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<String>, StoreError> {
        let staged = list::staged(&self.store, before, after, limit).await;
        staged.map_err(Failure::other)
    }

    /// The store itself removes the parts of unfinished objects, after a week.
    async fn sweep(&self, _before: SystemTime) -> Result<usize, StoreError> {
        Ok(0)
    }
}

#[async_trait]
impl BulkReads for CloudDriver {
    async fn get_each(
        &self,
        paths: &[StorePath],
        limit: usize,
    ) -> Result<Vec<Result<Bytes, StoreError>>, StoreError> {
        let reads: Vec<_> = paths
            .iter()
            .map(|path| read::whole(&self.store, path, limit))
            .collect();
        Ok(stream::iter(reads).buffered(AT_ONCE).collect().await)
    }

    async fn scan(
        &self,
        directory: &StorePath,
        file: &str,
        read: ScanContent<'_>,
    ) -> Result<Vec<ScannedEntry>, StoreError> {
        list::scan(&self.store, directory, file, read).await
    }
}
