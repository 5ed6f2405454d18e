//! The state that all services of this crate share.

mod damage;
pub(crate) mod gc_guard;
pub(crate) mod links;
mod migration;
pub(crate) mod open;
pub(crate) mod read_ahead;
pub(crate) mod removal;

use std::sync::Arc;

use roadstead_cache::{Cache, CacheKey, CachedDescriptor, ReadGeneration};
use roadstead_config::Config;
use roadstead_disk_cache::DiskCache;
use roadstead_images::{RegistryError, Slots};
use roadstead_journal::Journal;
use roadstead_metadata_client::{AuthStatus, Lease, Metadata};
use roadstead_oci::{Digest, Name};
use roadstead_redirects::Redirects;
use roadstead_repository::{HoldPeriods, ImageNote, MirrorScope, hold_periods};
use roadstead_sharing::SharedReads;
use roadstead_storage_driver::claim::Wakeup;
use roadstead_storage_driver::{Driver, StoreError, StorePath, layout};
use roadstead_storage_state::{PushRefusal, StorageState};
use roadstead_tag_rules::ImmutableTags;
use roadstead_util::{Derived, Live, Problems};
use roadstead_verify::DamageRecords;
use roadstead_webhooks::Notifier;
use tokio_util::task::TaskTracker;

use crate::blocklist::Blocklist;
use crate::changes::{ChangeListener, ChangeListeners, ContentChange};
use crate::collection_tracker::CollectionTracker;
use crate::interruptions::Interruptions;
use crate::keys::SigningKeys;

/// Storage, metadata service, cache and lease of this process. Its methods read and write links, so that they are safe
/// from garbage collection, deletions at other nodes, and damage. Cheap to clone.
#[derive(Clone, derive_more::Debug)]
#[debug("Backend({store:?})")]
pub struct Backend {
    pub store: Arc<dyn Driver>,
    pub metadata: Arc<dyn Metadata>,
    /// The configuration of the start. For quotas, immutable tags, retention and access rules, ask `policy`.
    pub config: Arc<Config>,
    /// The configuration in force: the same, with the [policy](Config::POLICY) that was loaded last.
    pub policy: Live<Config>,
    /// This node writes only while it holds the lease.
    pub lease: Lease,
    /// Tells which writes work. It has the same store and lease.
    pub storage: StorageState,
    pub journal: Arc<Journal>,
    /// The garbage collection, as far as this process knows it.
    pub collection: CollectionTracker,

    pub(crate) caches: Caches,
    pub(crate) rules: ContentRules,
    pub(crate) health: NodeHealth,
    pub(crate) listeners: Arc<ChangeListeners>,
    pub(crate) notifier: Option<Notifier>,
    pub(crate) keys: SigningKeys,
    pub(crate) background: TaskTracker,
    /// Bounds the number of long lists that are made at a time.
    pub(crate) slots: Arc<Slots>,
    /// Makes the URLs to which clients are sent for blobs.
    pub(crate) redirects: Redirects,

    wakeup: Wakeup,
}

/// The parts that save requests to the store.
#[derive(Clone, Debug)]
pub struct Caches {
    /// The store for pulls: in a bucket, equal reads at the same time cost one request.
    pub reads: SharedReads,
    /// Descriptors, manifests and hot tags.
    pub lookups: Cache,
    /// This node's disk cache of blobs. An entry does not prove that the store still has the blob.
    pub disk: DiskCache,
}

/// The operator's rules for digests, tags and repositories.
#[derive(Clone, Debug)]
pub struct ContentRules {
    pub blocked: Arc<Blocklist>,
    pub(crate) immutable: Arc<Derived<Config, ImmutableTags>>,
    pub mirrored: Arc<MirrorScope>,
}

/// The faults that this process knows of, which probes and the status report.
#[derive(Clone, Debug)]
pub struct NodeHealth {
    /// The content that is known to be damaged.
    pub damage: Arc<DamageRecords>,
    pub problems: Problems,
    /// Whether the cluster has replaced this node's kind of `auth`.
    pub auth_status: AuthStatus,
}

impl Backend {
    pub fn caches(&self) -> &Caches {
        &self.caches
    }

    pub fn rules(&self) -> &ContentRules {
        &self.rules
    }

    /// How long pulls and the undo keep images, by the policy in force.
    pub fn hold_periods(&self) -> HoldPeriods {
        hold_periods(&self.policy.get())
    }

    pub fn health(&self) -> &NodeHealth {
        &self.health
    }

    /// The keys that are derived from the secret that all nodes share.
    pub fn keys(&self) -> &SigningKeys {
        &self.keys
    }

    /// Reports that another process has left a file for this one in the bucket.
    pub fn wakeup(&self) -> &Wakeup {
        &self.wakeup
    }

    /// Tracks work that continues after its request was answered or its client left.
    pub fn background(&self) -> &TaskTracker {
        &self.background
    }

    /// `None` without endpoints for webhooks.
    pub fn notifier(&self) -> Option<&Notifier> {
        self.notifier.as_ref()
    }

    /// Tells the listener of each change of content, until the listener is dropped.
    pub fn add_listener<L: ChangeListener + 'static>(&self, listener: &Arc<L>) {
        self.listeners.add(listener);
    }

    /// Tells the listeners that a series of removals has ended.
    pub async fn notify_removals_ended(&self) {
        self.listeners.notify(ContentChange::RemovalsEnded).await;
    }

    /// Whether the repository belongs to a pull-through cache.
    pub fn is_mirrored(&self, name: &Name) -> bool {
        self.rules.mirrored.contains(name)
    }

    /// The reason for which the storage refuses pushes, if it does.
    pub fn push_refusal(&self) -> Option<PushRefusal> {
        self.storage.refusals.push_refusal()
    }

    /// Records a failed write that the driver's wrapper does not see: of a stream, a removal, or the session log.
    pub fn write_failed(&self, error: &RegistryError) {
        let refusal = match error {
            RegistryError::Store(error) => PushRefusal::of(error),
            // A single registry keeps its upload sessions in a file.
            RegistryError::Metadata(error) if self.lease.is_single_registry() => {
                Some(PushRefusal {
                    cause: "disk error",
                    detail: error.to_string(),
                })
            }
            _ => None,
        };
        if let Some(refusal) = refusal {
            self.storage.refusals.write_refused(refusal);
        }
    }

    /// Finds out whether the store takes writes now, and brings [`Self::push_refusal`] up to date.
    pub async fn test_writes(&self) {
        let pending = self.health.problems.pending_writes();
        self.storage.test_writes(&pending).await;
    }

    /// The pauses and isolations of this node, up to this moment.
    pub(crate) fn interruptions(&self) -> &Interruptions {
        let interruptions = self.collection.invalidation().interruptions();
        interruptions.update(&self.lease);
        interruptions
    }

    /// Whether all writes are refused.
    pub fn is_read_only(&self) -> bool {
        self.storage.is_read_only()
    }

    /// Stores notes durably. Call it before the links change: a collection reads the links first, and so finds each image in
    /// one of the two.
    pub async fn write_notes(&self, notes: &[ImageNote]) -> Result<(), StoreError> {
        if notes.is_empty() {
            return Ok(());
        }
        Box::pin(Journal::save_notes(&*self.store, notes)).await
    }

    /// Waits for background work to end.
    pub async fn quiesce(&self) {
        self.background.close();
        self.background.wait().await;
        if !self.is_read_only() {
            self.journal.finish(self.lease.is_single_registry()).await;
        }
    }

    /// Looks content up in the cache, and confirms that its link and bytes still exist if the store can check that
    /// cheaply. A client that gets this answer does not upload the content again.
    pub(crate) async fn known_to_exist(
        &self,
        key: &CacheKey,
        link: fn(&Name, &Digest) -> StorePath,
    ) -> Result<Option<CachedDescriptor>, RegistryError> {
        let Some(known) = self.caches.lookups.find(key) else {
            return Ok(None);
        };
        let paths = [link(&key.name, &key.digest), layout::blob_data(&key.digest)];
        if self.store.are_still_there(&paths).await? {
            return Ok(Some(known));
        }
        self.forget(key).await;
        Ok(None)
    }

    /// The generation under which a pull may share a running read of [`Caches::reads`]. `None` if it may not.
    pub(crate) fn sharing_generation(
        &self,
        generation: ReadGeneration,
        key: &CacheKey,
    ) -> Option<u64> {
        let is_needed = self.store.kind().is_bucket();
        is_needed.then(|| self.caches.lookups.read_generation_number(generation, key))?
    }

    /// Removes content from the cache that a push refers to and the store lacks, so that the client can push it again.
    pub(crate) async fn forget_missing(&self, name: &Name, missing: &[Digest]) {
        for digest in missing {
            for key in [
                CacheKey::blob(name, digest),
                CacheKey::manifest(name, digest),
            ] {
                let is_leased = self.caches.lookups.is_leased(&key);
                if is_leased || self.caches.lookups.describe(&key).await.is_some() {
                    self.forget(&key).await;
                }
            }
        }
    }

    /// Removes content from the cache that another program has deleted from the store.
    pub async fn forget(&self, key: &CacheKey) {
        tracing::warn!(name = %key.name, digest = %key.digest, "removed from the cache: it is no longer in the storage");
        self.caches.lookups.begin_removal(key).await.end().await;
    }
}
