//! Both tiers as one cache.

mod leases;

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::RwLock;
use roadstead_oci::{Digest, Name};
use roadstead_telemetry::metrics::{CacheBackend, CacheEvent, Metrics};
use tokio::time::Instant;

use crate::content::{CacheKey, CachedDescriptor, ContentKind, Dropped, TypedManifest};
use crate::memory::{MemoryTier, ReadGeneration, Stats};
use crate::options::{CacheOptions, TrustedWhile};
use crate::redis::RedisTier;
use leases::Leases;

/// Cheap to clone.
#[derive(Clone, Debug)]
pub struct Cache(Arc<CacheTiers>);

type Listener = Box<dyn Fn(Dropped<'_>) + Send + Sync>;

#[derive(derive_more::Debug)]
struct CacheTiers {
    memory: Arc<MemoryTier>,
    redis: Option<Arc<RedisTier>>,
    trusted_while: TrustedWhile,
    /// A further condition, set later.
    trusted_while_also: OnceLock<TrustedWhile>,
    has_descriptors: bool,
    metrics: Option<Metrics>,
    leases: Option<Leases>,
    #[debug(skip)]
    listeners: RwLock<Vec<Listener>>,
}

impl Cache {
    /// Waits a moment for Redis, if it is configured, and goes on without it.
    pub async fn build(mut options: CacheOptions, metrics: Option<Metrics>) -> Self {
        let redis = options.redis.take();
        let mut tiers = CacheTiers::in_memory(options, metrics.clone());
        if let Some(redis) = redis {
            let redis = RedisTier::build(redis, metrics).await;
            tiers.redis = Some(Arc::new(redis));
            tiers.has_descriptors = true;
        }
        Self(Arc::new(tiers))
    }

    /// A cache of manifests' bytes alone, with this limit.
    pub fn of_manifests(bytes: usize) -> Self {
        let options = CacheOptions {
            manifest_bytes: bytes,
            ..CacheOptions::default()
        };
        Self(Arc::new(CacheTiers::in_memory(options, None)))
    }

    /// Tells a listener of each tag and link that is dropped, whether it was cached or not, and before the change is
    /// acknowledged. It must return at once.
    pub fn listen(&self, listener: impl Fn(Dropped<'_>) + Send + Sync + 'static) {
        self.0.listeners.write().push(Box::new(listener));
    }

    /// Take a read generation before the store is read or written, and before any other condition is checked: `insert` ignores
    /// content that was removed since.
    pub fn read_generation(&self) -> ReadGeneration {
        let mut read_generation = self.0.memory.read_generation();
        if let Some(leases) = &self.0.leases {
            read_generation.taken = leases.now();
        }
        read_generation
    }

    /// A number that is the same for two requests only if the content was not removed between their read generations. `None` if
    /// this process may have missed a removal, or one is in progress.
    pub fn read_generation_number(
        &self,
        read_generation: ReadGeneration,
        key: &CacheKey,
    ) -> Option<u64> {
        (self.0.is_trusted() && self.0.memory.is_current(read_generation, key))
            .then_some(read_generation.clock)
    }

    /// Whether no node has removed a manifest of the repository since the read generation. In doubt, `false`.
    pub fn has_kept_manifests(&self, read_generation: ReadGeneration, name: &Name) -> bool {
        self.0.memory.has_kept_manifests(read_generation, name)
    }

    /// Finds content that this process has seen in the store. Redis is not asked: it may have entries of deleted content.
    pub fn find(&self, key: &CacheKey) -> Option<CachedDescriptor> {
        if !self.0.has_descriptors || !self.0.is_trusted() {
            return None;
        }
        let began = Instant::now();
        let found = self.0.memory.get(key);
        if let Some(metrics) = &self.0.metrics {
            metrics.observe_cache_operation(CacheBackend::Memory, "Stat", began.elapsed());
            metrics.cache_requested(found.as_ref().map_or(CacheEvent::Miss, |_| CacheEvent::Hit));
        }
        found
    }

    /// The size and type of content that is known to exist. Any entry is good for that: they follow from the digest.
    pub async fn describe(&self, key: &CacheKey) -> Option<CachedDescriptor> {
        if let Some(known) = self.0.memory.get(key) {
            return Some(known);
        }
        self.0.redis.as_ref()?.describe(key).await
    }

    /// Adds content that exists in the store. Redis is written in the background.
    pub fn insert(
        &self,
        read_generation: ReadGeneration,
        key: &CacheKey,
        descriptor: &CachedDescriptor,
    ) {
        let CacheTiers { memory, redis, .. } = &*self.0;
        let is_inserted = self.0.has_descriptors
            && self.0.is_trusted()
            && memory.insert(read_generation, key, descriptor);
        if let Some(redis) = redis
            && is_inserted
            && key.kind == ContentKind::Blob
        {
            redis.insert(memory, read_generation, key, descriptor);
        }
    }

    /// Removes content from the cache, and keeps it out until the returned removal ends. Hold it while the store
    /// removes the content.
    pub async fn begin_removal(&self, key: &CacheKey) -> CacheRemoval {
        self.0.memory.begin_removal(key);
        self.0.notify(Dropped::Link(key));
        let removal = CacheRemoval {
            cache: self.clone(),
            key: key.clone(),
        };
        removal.clear_redis().await;
        removal
    }

    pub fn manifest(&self, digest: &Digest) -> Option<TypedManifest> {
        self.0.memory.manifest(digest)
    }

    /// Adds the bytes of a manifest, if they match the digest: a damaged file must be read again.
    pub fn insert_manifest(&self, digest: &Digest, bytes: &Bytes) {
        if Digest::of(digest.algorithm(), bytes) == *digest {
            self.0.memory.insert_manifest(digest, bytes);
        }
    }

    /// Removes all descriptors.
    pub fn clear(&self) {
        self.0.memory.clear();
        self.0.notify(Dropped::AnyLink);
    }

    /// Removes the bytes of all manifests, so that damage to their files shows.
    pub fn clear_manifests(&self) {
        self.0.memory.clear_manifests();
    }

    /// Adds a condition for trust, which is checked each time. Only the first call has an effect.
    pub fn trust_while(&self, condition: TrustedWhile) {
        let _first = self.0.trusted_while_also.set(condition);
    }

    /// `None` without Redis.
    pub fn redis_is_up(&self) -> Option<bool> {
        self.0.redis.as_ref().map(|redis| redis.link.is_up())
    }

    /// Identifies the Redis server: the first mark that any process proposed to it. `None` without Redis, or if it does
    /// not respond.
    pub async fn redis_mark(&self, proposed: &str) -> Option<String> {
        self.0.redis.as_ref()?.mark(proposed).await
    }

    pub fn stats(&self) -> Stats {
        self.0.memory.stats()
    }
}

impl CacheTiers {
    fn in_memory(options: CacheOptions, metrics: Option<Metrics>) -> Self {
        Self {
            memory: Arc::new(MemoryTier::new(options.descriptors, options.manifest_bytes)),
            has_descriptors: options.descriptors.is_some(),
            redis: None,
            trusted_while: options.trusted_while,
            trusted_while_also: OnceLock::new(),
            metrics,
            leases: options.leases.map(Leases::new),
            listeners: RwLock::default(),
        }
    }

    fn notify(&self, dropped: Dropped<'_>) {
        for listener in self.listeners.read().iter() {
            listener(dropped);
        }
    }

    fn is_trusted(&self) -> bool {
        let also = self.trusted_while_also.get();
        self.trusted_while.holds() && also.is_none_or(TrustedWhile::holds)
    }
}

/// Keeps content out of the cache while the store removes it.
#[derive(Debug)]
#[must_use = "hold it while the store removes the content, and then call `end`"]
pub struct CacheRemoval {
    cache: Cache,
    key: CacheKey,
}

impl CacheRemoval {
    /// Call it once the store has responded. A CNCF registry on the same Redis may have added the entry again meanwhile.
    pub async fn end(self) {
        self.clear_redis().await;
    }

    async fn clear_redis(&self) {
        if let Some(redis) = &self.cache.0.redis
            && self.key.kind == ContentKind::Blob
        {
            redis.remove(&self.key).await;
        }
    }
}

/// Also if the request was dropped.
impl Drop for CacheRemoval {
    fn drop(&mut self) {
        self.cache.0.notify(Dropped::Link(&self.key));
        self.cache.0.memory.end_removal(&self.key);
    }
}
