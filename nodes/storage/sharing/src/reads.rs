//! The handle through which pulls read the storage.

use std::hash::Hash;
use std::sync::Arc;

use bytes::Bytes;
use roadstead_oci::Digest;
use roadstead_storage_driver::{Driver, FileContent, OpenFile, StoreError, StorePath, layout};
use roadstead_util::{BUFFERS, BufferBudget};

use crate::blob::SharedBlob;
use crate::blocks::BlockMemory;
use crate::calls::{Earlier, SharedCalls, SharedError};
use crate::observer::{Observer, SharingEvent};
use crate::reader::SharedContent;

/// Reads a store, and merges equal concurrent reads into one. Cheap to clone.
///
/// A read gets an answer that the store gave after the read began. It may also use an earlier read's answer if both have
/// the same *generation*: a number that changes whenever the file may have been removed.
#[derive(Debug, Clone)]
pub struct SharedReads {
    store: Arc<dyn Driver>,
    memory: Arc<BlockMemory>,
    /// `None` for a store whose reads cost less than sharing them.
    sharing: Option<Arc<Sharing>>,
}

#[derive(Debug)]
struct Sharing {
    /// By path and limit.
    files: SharedCalls<(StorePath, usize), Bytes>,
    opens: SharedCalls<Digest, Arc<SharedBlob>>,
}

impl SharedReads {
    /// For a bucket. Blocks of blobs take a part of what `budget` has free.
    pub fn new(store: Arc<dyn Driver>, budget: &'static BufferBudget) -> Self {
        let observer = Observer::default();
        let sharing = Sharing {
            files: SharedCalls::new(&observer),
            opens: SharedCalls::new(&observer),
        };
        Self {
            store,
            memory: Arc::new(BlockMemory::new(budget, observer)),
            sharing: Some(Arc::new(sharing)),
        }
    }

    /// Passes each read to the store.
    pub fn direct(store: Arc<dyn Driver>) -> Self {
        let mut reads = Self::new(store, &BUFFERS);
        reads.sharing = None;
        reads
    }

    /// Reports events from now on. Only the first call has an effect.
    pub fn observe(&self, listener: impl Fn(SharingEvent) + Send + Sync + 'static) {
        self.memory.observer.set(Box::new(listener));
    }

    /// A blob from elsewhere, whose content can be duplicated. Only the duplicates of the result share its bytes.
    pub fn share(&self, digest: &Digest, opened: OpenFile) -> Box<dyn FileContent> {
        let blob = SharedBlob::new(Arc::clone(&self.store), digest.clone(), opened);
        Box::new(SharedContent::unread(&self.memory, Arc::new(blob)))
    }

    /// A table in which callers can share work that takes several reads. `None` if this store's reads are not shared.
    pub fn calls<K, V, E>(&self) -> Option<SharedCalls<K, V, E>>
    where
        K: Clone + Eq + Hash + Send + Sync + 'static,
        V: Clone + Send + Sync + 'static,
        E: SharedError,
    {
        let observer = &self.memory.observer;
        self.is_shared().then(|| SharedCalls::new(observer))
    }

    /// Whether reads are shared. If not, generations are not needed.
    fn is_shared(&self) -> bool {
        self.sharing.is_some()
    }

    /// The content of a link.
    pub async fn link(
        &self,
        link: &StorePath,
        generation: Option<u64>,
    ) -> Result<Bytes, StoreError> {
        self.get(link, layout::LINK_LIMIT, with_generation(generation))
            .await
    }

    /// Small content, whole. The caller checks it against the digest.
    pub async fn content(&self, digest: &Digest, limit: usize) -> Result<Bytes, StoreError> {
        let path = layout::blob_data(digest);
        self.get(&path, limit, Earlier::Accepted).await
    }

    async fn get(
        &self,
        path: &StorePath,
        limit: usize,
        earlier: Earlier,
    ) -> Result<Bytes, StoreError> {
        let Some(sharing) = &self.sharing else {
            return self.store.get(path, limit).await;
        };
        let (store, key, path) = (Arc::clone(&self.store), (path.clone(), limit), path.clone());
        let get = async move { store.get(&path, limit).await };
        Box::pin(sharing.files.read(key, earlier, get)).await
    }

    /// Asks the store for a blob. Its readers share their bytes.
    pub async fn open(
        &self,
        digest: &Digest,
        generation: Option<u64>,
    ) -> Result<OpenFile, StoreError> {
        match &self.sharing {
            Some(sharing) => Box::pin(self.ask(sharing, digest, with_generation(generation))).await,
            None => self.store.open(&layout::blob_data(digest)).await,
        }
    }

    /// Opens a blob that is known to exist, if possible without asking the store. The store may report another size.
    pub async fn open_known(&self, digest: &Digest, size: u64) -> Result<OpenFile, StoreError> {
        let Some(sharing) = &self.sharing else {
            return self.store.open(&layout::blob_data(digest)).await;
        };
        let memory = &self.memory;
        if let Some(blob) = memory.blob(digest).filter(|it| it.opened.size == size) {
            let is_sound = Box::pin(memory.has_sound(&blob)).await;
            if is_sound.unwrap_or_else(|| blob.is_being_read()) {
                memory.observer.notify(SharingEvent::Read);
                return Ok(SharedContent::open(memory, blob));
            }
        }
        Box::pin(self.ask(sharing, digest, Earlier::Accepted)).await
    }

    async fn ask(
        &self,
        sharing: &Sharing,
        digest: &Digest,
        earlier: Earlier,
    ) -> Result<OpenFile, StoreError> {
        let (store, memory) = (Arc::clone(&self.store), Arc::clone(&self.memory));
        let (key, digest) = (digest.clone(), digest.clone());
        let open = async move {
            let opened = store.open(&layout::blob_data(&digest)).await?;
            // Wrong bytes must not stay for as long as clients try again.
            if let Some(known) = memory.blob(&digest) {
                memory.has_sound(&known).await;
            }
            Ok(memory.register(SharedBlob::new(store, digest, opened)))
        };
        let blob = sharing.opens.read(key, earlier, open);
        Ok(SharedContent::open(&self.memory, blob.await?))
    }

    /// Call it when stored content was replaced, or found to be damaged: later readers get no bytes from before.
    pub fn forget_blobs(&self) {
        self.memory.forget_blobs();
    }
}

fn with_generation(generation: Option<u64>) -> Earlier {
    generation.map_or(Earlier::Refused, Earlier::WithGeneration)
}
