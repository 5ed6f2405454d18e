//! Shared by the services of the registry.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use roadstead_cache::{Cache, CacheKey, CachedDescriptor, Ticket};
use roadstead_config::Config;
use roadstead_metadata_client::{Lease, Metadata};
use roadstead_oci::{Digest, Name};
use roadstead_storage_driver::{Driver, StorePath, layout};
use roadstead_tag_rules::ImmutableTags;
use roadstead_telemetry::metrics::RetentionMetrics;
use roadstead_verify::DamageRecords;
use tokio_util::task::TaskTracker;

use crate::collect::collection_tracker::CollectionTracker;
use crate::error::RegistryError;
use crate::memory_budget::Slots;
use crate::mirror::eviction::Eviction;
use crate::retention::PullRecorder;
use crate::unresolved_segments::UnresolvedSegments;
use crate::usage::Quotas;

/// Storage, metadata service, cache and lease of this process, with the operations that several services need: links
/// (`link.rs`, `removal.rs`) and admission past the garbage collection (`collect/admission.rs`). Cheap to clone.
#[derive(Clone)]
pub struct Backend {
    pub(crate) store: Arc<dyn Driver>,
    pub(crate) metadata: Arc<dyn Metadata>,
    pub(crate) cache: Cache,
    /// The content that is known to be damaged.
    pub(crate) damage: Arc<DamageRecords>,
    pub(crate) config: Arc<Config>,
    pub(crate) immutable: Arc<ImmutableTags>,
    pub(crate) pulls: Arc<PullRecorder>,
    pub(crate) quotas: Arc<Quotas>,
    pub(crate) retention_metrics: RetentionMetrics,
    /// This node writes only while it holds the lease.
    pub(crate) lease: Lease,
    /// Set by operators at the debug address: refuses new writes.
    pub(crate) refuses_writes: Arc<AtomicBool>,
    /// The garbage collection, as far as this process knows it.
    pub(crate) collection: CollectionTracker,
    /// The cached content of the mirrors, and its last uses.
    pub(crate) eviction: Arc<Eviction>,
    /// Uploaded bytes whose commit has an unknown outcome.
    pub(crate) unresolved_segments: Arc<UnresolvedSegments>,
    /// Bounds the number of long lists that are made at a time.
    pub(crate) slots: Arc<Slots>,
    /// Work that continues after its request was answered or its client left.
    pub(crate) background: TaskTracker,
}

impl Backend {
    /// Whether all writes are refused.
    pub(crate) fn is_read_only(&self) -> bool {
        self.config.storage.read_only || self.refuses_writes.load(Ordering::Relaxed)
    }

    /// Describes content that the cache knows, if its link and its bytes still exist as far as the store can tell for
    /// free: a client that is told of them does not upload them again.
    pub(crate) async fn known_to_exist(
        &self,
        ticket: Ticket,
        key: &CacheKey,
        link: StorePath,
    ) -> Result<Option<CachedDescriptor>, RegistryError> {
        let Some(known) = self.cache.find(ticket, key).await else {
            return Ok(None);
        };
        let paths = [link, layout::blob_data(&key.digest)];
        if self.store.are_still_there(&paths).await? {
            return Ok(Some(known));
        }
        self.forget(key).await;
        Ok(None)
    }

    /// Removes content from the cache that a push refers to and the store lacks, so that the client can push it again.
    pub(crate) async fn forget_missing(&self, name: &Name, missing: &[Digest]) {
        for digest in missing {
            for key in [
                CacheKey::blob(name, digest),
                CacheKey::manifest(name, digest),
            ] {
                if self.cache.describe(&key).await.is_some() {
                    self.forget(&key).await;
                }
            }
        }
    }

    /// Removes content from the cache that another program has deleted from the store.
    pub(crate) async fn forget(&self, key: &CacheKey) {
        tracing::warn!(name = %key.name, digest = %key.digest, "removed from the cache: it is no longer in the storage");
        self.cache.begin_removal(key).await.end().await;
    }
}

impl fmt::Debug for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Backend")
            .field("store", &self.store)
            .finish_non_exhaustive()
    }
}
