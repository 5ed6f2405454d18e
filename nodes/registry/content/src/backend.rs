//! The state that all services of this crate share.

mod damage;
pub(crate) mod gc_guard;
pub(crate) mod links;
mod notes;
pub(crate) mod removal;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use roadstead_cache::{Cache, CacheKey, CachedDescriptor, ReadGeneration, TrustedWhile};
use roadstead_config::{Config, DriverKind};
use roadstead_disk_cache::DiskCache;
use roadstead_metadata_client::{
    AuthStatus, BootClock, Lease, Metadata, SINGLE_NODE_EPOCH, Unavailable,
};
use roadstead_oci::{Digest, Name};
use roadstead_redirects::Redirects;
use roadstead_repository::MirrorScope;
use roadstead_sharing::SharedReads;
use roadstead_storage_driver::claim::Wakeup;
use roadstead_storage_driver::{Driver, Optional as _, StorePath, layout};
use roadstead_tag_rules::ImmutableTags;
use roadstead_util::{BUFFERS, Problems};
use roadstead_verify::DamageRecords;
use roadstead_webhooks::Notifier;
use tokio_util::task::TaskTracker;

use crate::blocklist::Blocklist;
use crate::changes::ChangeListeners;
use crate::collection_tracker::CollectionTracker;
use crate::error::RegistryError;
use crate::journal::Journal;
use crate::keys::SigningKeys;
use crate::memory_budget::Slots;
use crate::mirror_scope::mirror_scope;
use crate::write_refusals::{PushRefusal, WriteRefusals};

/// Storage, metadata service, cache and lease of this process. Its methods read and write links, so that they are safe
/// from garbage collection, deletions at other nodes, and damage. Cheap to clone.
#[derive(Clone, derive_more::Debug)]
#[debug("Backend({store:?})")]
pub struct Backend {
    pub store: Arc<dyn Driver>,
    /// The store for pulls: in a bucket, equal reads at the same time cost one request.
    pub reads: SharedReads,
    pub metadata: Arc<dyn Metadata>,
    pub cache: Cache,
    /// This node's disk cache of blobs. An entry does not prove that the store still has the blob.
    pub disk: DiskCache,
    pub journal: Arc<Journal>,
    pub listeners: Arc<ChangeListeners>,
    /// `None` without endpoints for webhooks.
    pub notifier: Option<Notifier>,
    pub config: Arc<Config>,
    /// Derived from the secret that all nodes share.
    pub keys: SigningKeys,
    /// This node writes only while it holds the lease.
    pub lease: Lease,
    /// Whether the cluster has replaced this node's kind of `auth`.
    pub auth_status: AuthStatus,
    /// The garbage collection, as far as this process knows it.
    pub collection: CollectionTracker,
    /// The content that is known to be damaged.
    pub damage: Arc<DamageRecords>,
    /// Reports that another process has left a file for this one in the bucket.
    pub wakeup: Wakeup,
    /// Work that continues after its request was answered or its client left.
    pub background: TaskTracker,
    pub blocked: Arc<Blocklist>,
    pub immutable: Arc<ImmutableTags>,
    pub mirrored: Arc<MirrorScope>,
    /// Bounds the number of long lists that are made at a time.
    pub slots: Arc<Slots>,
    /// Makes the URLs to which clients are sent for blobs.
    pub redirects: Redirects,
    pub problems: Problems,
    pub refusals: Arc<WriteRefusals>,
    /// The read-only mode that operators switch on and off at the debug address.
    refuses_writes: Arc<AtomicBool>,
    note_readers: Arc<notes::NoteReaders>,
}

impl Backend {
    /// The backend of a process that is alone on its store.
    pub async fn open(
        store: Arc<dyn Driver>,
        metadata: Arc<dyn Metadata>,
        config: Config,
        cache: Cache,
    ) -> Result<Self, Unavailable> {
        let keys = match SigningKeys::fixed_secret(&config.http) {
            Some(secret) => SigningKeys::new(secret.expose().as_bytes()),
            None => SigningKeys::adopt(&*metadata).await?,
        };
        if !config.storage.read_only {
            let begun = store.begin_epoch(SINGLE_NODE_EPOCH).await;
            begun.unless_refused().map_err(Unavailable::because)?;
        }
        Ok(Self::build(store, metadata, config, cache, keys))
    }

    /// The backend of a node that has yet to join its cluster. It asks neither the metadata service nor the storage.
    /// Without `http.secret`, it signs with a secret of its own until its keys are updated.
    pub fn of_node(
        store: Arc<dyn Driver>,
        metadata: Arc<dyn Metadata>,
        config: Config,
        cache: Cache,
        clock: BootClock,
    ) -> Self {
        let secret = match SigningKeys::fixed_secret(&config.http) {
            Some(secret) => secret.expose().as_bytes(),
            None => &crate::upload_token::random::<32>(),
        };
        let keys = SigningKeys::on(Arc::clone(&clock), secret);

        let backend = Self::build(store, metadata, config, cache, keys);
        // Signs with `http.previoussecret` until the cluster switches: other nodes may not have the new secret yet.
        backend.keys.sign_with_previous(true);
        backend.with_lease(Lease::pending(clock))
    }

    fn build(
        store: Arc<dyn Driver>,
        metadata: Arc<dyn Metadata>,
        config: Config,
        cache: Cache,
        keys: SigningKeys,
    ) -> Self {
        let refusals = Arc::<WriteRefusals>::default();
        let store = if config.storage.read_only {
            store
        } else {
            refusals.watch(store)
        };
        let reads = match config.storage.driver {
            DriverKind::S3(_) | DriverKind::Azure(_) | DriverKind::Gcs(_) => {
                SharedReads::new(Arc::clone(&store), &BUFFERS)
            }
            _ => SharedReads::direct(Arc::clone(&store)),
        };
        let refuses_writes = Arc::default();
        Self {
            journal: Journal::new(Arc::clone(&store)).for_writing(&config, &refuses_writes),
            collection: CollectionTracker::new(
                Arc::clone(&store),
                Arc::clone(&metadata),
                cache.clone(),
            ),
            damage: damage::records(&store, &config, &cache, &reads),
            wakeup: Wakeup::default(),
            blocked: Arc::new(Blocklist::new(&config.blocked)),
            immutable: Arc::new(ImmutableTags::new(&config.immutable)),
            mirrored: Arc::new(mirror_scope(&config)),
            keys: keys.with_previous(&config.http),
            store,
            reads,
            metadata,
            cache,
            disk: DiskCache::default(),
            listeners: Arc::default(),
            notifier: None,
            config: Arc::new(config),
            lease: Lease::unlimited(),
            auth_status: AuthStatus::default(),
            background: TaskTracker::new(),
            slots: Arc::new(Slots::new()),
            redirects: Redirects::default(),
            problems: Problems::current(),
            refusals,
            refuses_writes,
            note_readers: Arc::default(),
        }
    }

    /// The backend of one of several nodes that serve the same store: it writes only while it holds this lease.
    #[must_use]
    pub fn with_lease(self, lease: Lease) -> Self {
        let held = lease.clone();
        let holds = move || held.is_held();
        self.cache.trust_while(TrustedWhile::new(holds));
        Self { lease, ..self }
    }

    /// Whether requests to the store cost time and money.
    pub fn is_on_bucket(&self) -> bool {
        !matches!(self.store.name(), "filesystem" | "inmemory")
    }

    /// Records a failed write that the driver's wrapper does not see: of a stream, a removal, or the session log.
    pub fn write_failed(&self, error: &RegistryError) {
        let refusal = match error {
            RegistryError::Store(error) => PushRefusal::of(error),
            // A single registry keeps its upload sessions in a file.
            RegistryError::Metadata(error) if self.lease.is_unlimited() => Some(PushRefusal {
                cause: "disk error",
                detail: error.to_string(),
            }),
            _ => None,
        };
        if let Some(refusal) = refusal {
            self.refusals.write_refused(refusal);
        }
    }

    /// Finds out whether the store takes writes now, and brings [`refusals`](Self::refusals) up to date.
    pub async fn test_writes(&self) {
        if !self.is_read_only() {
            Box::pin(self.refusals.test(&*self.store)).await;
        }
    }

    /// Whether a request may have waited through a pause of this process, in which its client turned to another node.
    pub fn was_paused(&self) -> bool {
        self.collection.invalidation().pauses().ended_recently()
    }

    /// Whether all writes are refused.
    pub fn is_read_only(&self) -> bool {
        self.config.storage.read_only || self.refuses_writes.load(Ordering::Relaxed)
    }

    /// Refuses new writes from now on, or accepts them again. Writes in progress are finished.
    pub fn set_read_only(&self, read_only: bool) {
        self.refuses_writes.store(read_only, Ordering::Relaxed);
    }

    /// Waits for background work to end.
    pub async fn quiesce(&self) {
        self.background.close();
        self.background.wait().await;
        self.journal.close(self.lease.is_unlimited()).await;
    }

    /// Looks content up in the cache, and confirms that its link and bytes still exist if the store can check that
    /// cheaply. A client that gets this answer does not upload the content again.
    pub(crate) async fn known_to_exist(
        &self,
        key: &CacheKey,
        link: fn(&Name, &Digest) -> StorePath,
    ) -> Result<Option<CachedDescriptor>, RegistryError> {
        let Some(known) = self.cache.find(key) else {
            return Ok(None);
        };
        let paths = [link(&key.name, &key.digest), layout::blob_data(&key.digest)];
        if self.store.are_still_there(&paths).await? {
            return Ok(Some(known));
        }
        self.forget(key).await;
        Ok(None)
    }

    /// The generation under which a pull may share a running read of [`Self::reads`]. `None` if it may not.
    pub(crate) fn sharing_generation(
        &self,
        generation: ReadGeneration,
        key: &CacheKey,
    ) -> Option<u64> {
        let is_needed = self.reads.is_shared();
        is_needed.then(|| self.cache.read_generation_number(generation, key))?
    }

    /// Removes content from the cache that a push refers to and the store lacks, so that the client can push it again.
    pub(crate) async fn forget_missing(&self, name: &Name, missing: &[Digest]) {
        for digest in missing {
            for key in [
                CacheKey::blob(name, digest),
                CacheKey::manifest(name, digest),
            ] {
                let is_leased = self.cache.is_leased(&key);
                if is_leased || self.cache.describe(&key).await.is_some() {
                    self.forget(&key).await;
                }
            }
        }
    }

    /// Removes content from the cache that another program has deleted from the store.
    pub async fn forget(&self, key: &CacheKey) {
        tracing::warn!(name = %key.name, digest = %key.digest, "removed from the cache: it is no longer in the storage");
        self.cache.begin_removal(key).await.end().await;
    }
}
