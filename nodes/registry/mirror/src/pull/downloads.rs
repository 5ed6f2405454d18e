//! Blobs of another registry, which arrive in the store while clients read them. Mirrors use this, and so does replication.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use roadstead_content::{Content, FoundBlob, RegistryError};
use roadstead_oci::{Digest, Name};
use roadstead_storage_driver::{Driver, Optional as _, layout};
use roadstead_upstream::{BlobDownload, PullError};
use roadstead_util::Supervisor;
use tokio::time::Instant;

use super::WAIT_WITHOUT_CACHED;
use super::claims::FetchClaims;
use super::transfer::{ArrivingBlob, Transfers};
use super::unstored::UnstoredBlobs;

/// Attempts to read a blob whose size is known only once it is stored: it may be evicted right after that.
const ATTEMPTS: usize = 3;

/// The pause after the storage refused a write, for example because it is full.
const PAUSE: Duration = Duration::from_secs(30);

/// A repository of another registry, and the terms of its downloads.
#[async_trait]
pub trait BlobSource: fmt::Debug + Send + Sync {
    /// Sources with the same key share a download, also among the nodes of a cluster.
    fn key(&self) -> Option<&str>;

    /// Downloads a range of a blob. `u64::MAX` stands for the blob's end.
    async fn open(&self, digest: &Digest, range: Range<u64>) -> Result<BlobDownload, PullError>;

    /// Asks whether the repository has the blob. Returns its size.
    async fn size(&self, digest: &Digest) -> Result<u64, PullError>;

    /// How long a download goes on without a reader.
    fn unread_timeout(&self) -> Duration;

    /// Whether so many bytes may be stored.
    fn has_room(&self, bytes: u64) -> bool;

    /// Whether bytes that the store has for another repository may stand in for a download.
    fn may_link(&self, digest: &Digest) -> bool;

    /// Whether a failed download keeps its bytes for the next attempt, also over a restart.
    fn is_resumed(&self) -> bool;

    fn observe(&self, digest: &Digest, event: DownloadEvent<'_>);
}

/// A step of a download, for metrics and the log.
#[derive(Debug, Clone, Copy)]
pub enum DownloadEvent<'a> {
    /// So many more bytes have arrived.
    Received(u64),
    /// This node has stored a verified blob of this size.
    Stored(u64),
    /// The bytes do not match the digest.
    Wrong(&'a PullError),
    /// A client gets no bytes in time.
    Late(&'a PullError),
    Ended(&'a Result<(), PullError>),
}

/// The downloads of one process.
#[derive(Debug)]
pub struct Downloads {
    pub(super) content: Arc<Content>,
    pub(super) kind: &'static str,
    pub(super) tasks: Supervisor,
    pub(super) transfers: Arc<Transfers>,
    pub(super) unstored: UnstoredBlobs,
    /// The end of the pause after a refused write.
    paused_until: Mutex<Option<Instant>>,
    pub(super) claims: FetchClaims,
}

impl Downloads {
    /// `kind` describes the content and its registry in the log: `mirrored`.
    pub fn new(content: &Arc<Content>, kind: &'static str) -> Arc<Self> {
        let backend = &content.backend;
        Arc::new(Self {
            content: Arc::clone(content),
            kind,
            tasks: Supervisor::default().tracked_by(backend.background().clone()),
            transfers: Arc::default(),
            unstored: Mutex::default(),
            paused_until: Mutex::default(),
            claims: FetchClaims {
                store: Arc::clone(&backend.store),
                lease: backend.lease.clone(),
                metadata: Arc::clone(&backend.metadata),
                collection: backend.collection.clone(),
            },
        })
    }

    /// The blobs that the repository `name` gets from this source.
    pub fn blobs(self: &Arc<Self>, name: &Name, source: Arc<dyn BlobSource>) -> RemoteBlobs {
        RemoteBlobs {
            downloads: Arc::clone(self),
            name: name.clone(),
            source,
        }
    }

    /// Whether this node can store what it fetches. If not, clients get it all the same.
    pub(super) fn can_store(&self) -> bool {
        let paused_until = *self.paused_until.lock();
        !self.content.backend.is_read_only()
            && self.content.backend.lease.is_held()
            && paused_until.is_none_or(|until| until <= Instant::now())
    }

    /// Logs why content could not be stored, and pauses if the storage refuses writes.
    pub(super) fn record_failure(&self, error: &RegistryError) {
        tracing::warn!(%error, "{} content could not be stored: clients get it directly", self.kind);
        self.content.backend.write_failed(error);
        if matches!(error, RegistryError::Store(error) if error.is_write_refused() || matches!(error, roadstead_storage_driver::StoreError::Vanished))
        {
            let until = Instant::now() + PAUSE;
            *self.paused_until.lock() = Some(until);
        }
    }

    /// Ends all downloads.
    pub fn stop(&self) {
        self.tasks.stop.cancel();
    }
}

/// The blobs that one repository gets from another registry. Cheap to clone.
#[derive(Debug, Clone)]
pub struct RemoteBlobs {
    pub(super) downloads: Arc<Downloads>,
    /// The repository in this registry.
    pub(super) name: Name,
    pub(super) source: Arc<dyn BlobSource>,
}

impl RemoteBlobs {
    pub(super) fn content(&self) -> &Content {
        &self.downloads.content
    }

    pub(super) fn store(&self) -> &dyn Driver {
        &*self.content().backend.store
    }

    /// The blob, if the store has it. If the storage fails, the other registry may still have it.
    pub async fn cached_blob(&self, digest: &Digest) -> Option<FoundBlob> {
        match self.content().blobs.find(&self.name, digest).await {
            Ok(found) => Some(found),
            Err(RegistryError::BlobUnknown { .. }) => None,
            Err(error) => {
                tracing::warn!(%error, name = %self.name, %digest, "could not look for a blob in the storage");
                None
            }
        }
    }

    /// A blob that the repository lacks, for a client that reads it while it arrives.
    pub async fn pull_blob(&self, digest: &Digest) -> Result<FoundBlob, PullError> {
        for _ in 0..ATTEMPTS {
            if let Some(found) = self.link_stored(digest).await? {
                return Ok(found);
            }
            if !self.may_store() {
                return self.unstored_blob(digest).await;
            }
            let transfer = self.downloads.transfers.join(self, digest).await;
            if transfer.repository != self.name {
                self.confirm_blob(digest).await?;
                let (this, digest) = (self.clone(), digest.clone());
                let shared = Arc::clone(&transfer);
                self.downloads.tasks.spawn("blob link", async move {
                    if shared.ends_stored().await {
                        this.link_blob(&digest).await;
                    }
                });
            }
            let arriving = ArrivingBlob::open(self, Arc::clone(&transfer)).await?;
            if transfer.stores_nothing() {
                return self.unstored_blob(digest).await;
            }
            if let Some(arriving) = arriving {
                let found = FoundBlob::not_stored(digest, arriving.size, Some(Box::new(arriving)));
                return Ok(found);
            }
            if let Some(found) = self.cached_blob(digest).await {
                return Ok(found);
            }
        }
        let removed = "the blob is removed again and again".to_owned();
        Err(PullError::Unavailable(removed))
    }

    /// Downloads a blob that the repository lacks, and waits until it is stored or cannot be.
    pub async fn store_blob(&self, digest: &Digest) -> Result<(), PullError> {
        if self.link_stored(digest).await?.is_some() || !self.may_store() {
            return Ok(());
        }
        let transfer = self.downloads.transfers.join(self, digest).await;
        let is_shared = transfer.repository != self.name;
        if is_shared {
            self.confirm_blob(digest).await?;
        }
        if transfer.complete().await? && is_shared {
            self.link_blob(digest).await;
        }
        Ok(())
    }

    pub(super) fn may_store(&self) -> bool {
        self.source.has_room(0) && self.downloads.can_store()
    }

    /// A blob that the store has, but not this repository. The other registry decides whether the repository has it.
    async fn link_stored(&self, digest: &Digest) -> Result<Option<FoundBlob>, PullError> {
        let store = &self.content().backend.store;
        let damage = &self.content().backend.health().damage;
        if !self.source.may_link(digest) || damage.is_damaged(digest).await.unwrap_or(true) {
            return Ok(None);
        }
        let opened = store.open(&layout::blob_data(digest)).await.optional();
        let opened = opened.unwrap_or_else(|error| {
            tracing::warn!(%error, %digest, "could not look for a blob in the storage");
            None
        });
        let Some(opened) = opened else {
            return Ok(None);
        };
        // An interrupted write of another registry may have left a part.
        if self.confirm_blob(digest).await? != opened.size {
            return Ok(None);
        }
        if self.downloads.can_store() {
            self.link_blob(digest).await;
            // Found through the link, it stays until the client has it.
            if let Some(found) = self.cached_blob(digest).await {
                return Ok(Some(found));
            }
        }
        let found = FoundBlob::not_stored(digest, opened.size, Some(opened.object));
        Ok(Some(found))
    }

    pub(super) async fn link_blob(&self, digest: &Digest) {
        let blobs = &self.content().blobs;
        if let Err(error) = blobs.mount(&self.name, digest, None).await {
            self.downloads.record_failure(&error);
        }
    }

    /// Asks for the size of a blob, for a client that waits.
    pub(super) async fn confirm_blob(&self, digest: &Digest) -> Result<u64, PullError> {
        self.in_time(digest, self.source.size(digest)).await
    }

    pub(super) async fn in_time<T>(
        &self,
        digest: &Digest,
        pull: impl Future<Output = Result<T, PullError>>,
    ) -> Result<T, PullError> {
        let pulled = tokio::time::timeout(WAIT_WITHOUT_CACHED, pull).await;
        pulled.unwrap_or_else(|_elapsed| Err(self.too_late(digest)))
    }

    pub(super) fn too_late(&self, digest: &Digest) -> PullError {
        let error = PullError::Failed(format!("no result within {WAIT_WITHOUT_CACHED:?}"));
        self.source.observe(digest, DownloadEvent::Late(&error));
        error
    }
}
