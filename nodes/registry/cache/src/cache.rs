//! Both tiers as one cache.

mod leases;

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use roadstead_oci::{Digest, Name};
use roadstead_telemetry::metrics::{CacheBackend, CacheEvent, Metrics};
use tokio::time::Instant;

use crate::change::{Dropped, Listeners};
use crate::content::{CacheKey, CachedDescriptor, ContentKind, TypedManifest};
use crate::generation::RedisGeneration;
use crate::memory::{MemoryTier, ReadGeneration, Stats};
use crate::options::{CacheOptions, TrustedWhile};
use crate::redis::{RedisEntry, RedisTier};
use leases::Leases;

/// Cheap to clone.
#[derive(Clone, Debug)]
pub struct Cache(Arc<CacheTiers>);

#[derive(Debug)]
struct CacheTiers {
    memory: Arc<MemoryTier>,
    redis: Option<Arc<RedisTier>>,
    generation: Arc<RedisGeneration>,
    trusted_while: TrustedWhile,
    /// A further condition, set later.
    trusted_while_also: OnceLock<TrustedWhile>,
    has_descriptors: bool,
    metrics: Option<Metrics>,
    leases: Option<Leases>,
    listeners: Listeners,
}

impl Cache {
    /// Waits a moment for Redis, if it is configured, and goes on without it.
    pub async fn build(mut options: CacheOptions, metrics: Option<Metrics>) -> Self {
        let redis = options.redis.take();
        let mut tiers = CacheTiers::in_memory(options, metrics.clone());
        if let Some(redis) = redis {
            let redis = RedisTier::build(redis, Arc::clone(&tiers.generation), metrics).await;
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
        self.0.listeners.add(listener);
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

    /// Finds content that exists. An entry from Redis is copied to the memory with the read generation.
    pub async fn find(
        &self,
        read_generation: ReadGeneration,
        key: &CacheKey,
    ) -> Option<CachedDescriptor> {
        let (memory, metrics) = (&self.0.memory, &self.0.metrics);
        if !self.0.has_descriptors || !self.0.is_trusted() {
            return None;
        }
        let began = Instant::now();
        let known = memory.get(key);
        if let Some(metrics) = metrics {
            metrics.observe_cache_operation(CacheBackend::Memory, "Stat", began.elapsed());
        }
        let (found, result) = match &self.0.redis {
            _ if known.is_some() => (known, CacheEvent::Hit),
            Some(redis) if key.kind == ContentKind::Blob => match redis.find(key).await {
                // Unless it was removed since the read generation.
                RedisEntry::Exists(descriptor)
                    if self.0.is_trusted() && memory.insert(read_generation, key, &descriptor) =>
                {
                    (Some(descriptor), CacheEvent::Hit)
                }
                RedisEntry::Failed => (None, CacheEvent::Error),
                RedisEntry::Exists(_) | RedisEntry::Described(_) | RedisEntry::Missing => {
                    (None, CacheEvent::Miss)
                }
            },
            _ => (None, CacheEvent::Miss),
        };
        if let Some(metrics) = metrics {
            metrics.cache_requested(result);
        }
        found
    }

    /// The size and type of content that is known to exist. Any entry is good for that, also one of an old generation.
    pub async fn describe(&self, key: &CacheKey) -> Option<CachedDescriptor> {
        if let Some(known) = self.0.memory.get(key) {
            return Some(known);
        }
        let redis = self.0.redis.as_ref()?;
        match redis.find(key).await {
            RedisEntry::Exists(descriptor) | RedisEntry::Described(descriptor) => Some(descriptor),
            RedisEntry::Missing | RedisEntry::Failed => None,
        }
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
        self.0.listeners.notify(Dropped::Link(key));
        let removal = CacheRemoval {
            cache: self.clone(),
            key: key.clone(),
            is_ended: false,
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
        self.0.listeners.notify(Dropped::AnyLink);
        self.0.generation.void();
    }

    /// Removes the bytes of all manifests, so that damage to their files shows.
    pub fn clear_manifests(&self) {
        self.0.memory.clear_manifests();
    }

    /// Adds a condition for trust, which is checked each time. Only the first call has an effect.
    pub fn trust_while(&self, condition: TrustedWhile) {
        let _first = self.0.trusted_while_also.set(condition);
    }

    /// Whether an entry in Redis of the current generation proves that content exists.
    pub fn redis_proves_existence(&self) -> bool {
        let redis = self.0.redis.as_ref();
        redis.is_some_and(|redis| redis.link.proves_existence())
    }

    /// Whether the entries in Redis are void until `set_generation` is called.
    pub fn needs_generation(&self) -> bool {
        self.redis_proves_existence() && self.0.generation.current().is_none()
    }

    /// The number of generations that were voided.
    pub fn voided_generations(&self) -> u64 {
        self.0.generation.voided()
    }

    /// Sets a generation ([`crate::GenerationSource::Caller`]) that no process used before `voided_generations` returned
    /// `voided`. Ignored if another generation was voided since.
    pub fn set_generation(&self, generation: u64, voided: u64) {
        self.0.generation.set(generation, voided);
    }

    /// Replaces the current generation. Ignored if it is void: the new one may be from before that.
    pub fn replace_generation(&self, generation: u64) {
        self.0.generation.replace(generation);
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
            generation: Arc::new(RedisGeneration::new(options.generation)),
            trusted_while: options.trusted_while,
            trusted_while_also: OnceLock::new(),
            metrics,
            leases: options.leases.map(Leases::new),
            listeners: Listeners::default(),
        }
    }

    fn end_removal(&self, key: &CacheKey) {
        self.listeners.notify(Dropped::Link(key));
        self.memory.end_removal(key);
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
    is_ended: bool,
}

impl CacheRemoval {
    /// Call it once the store has responded. Returns whether Redis has no entry of the content. If it may have one, the
    /// generation is void, and a caller that sets generations must set another before it acknowledges the removal.
    pub async fn end(mut self) -> bool {
        let is_cleared = self.clear_redis().await;
        self.is_ended = true;
        self.cache.0.end_removal(&self.key);
        is_cleared
    }

    async fn clear_redis(&self) -> bool {
        match &self.cache.0.redis {
            Some(redis) if self.key.kind == ContentKind::Blob => redis.remove(&self.key).await,
            _ => true,
        }
    }
}

/// A dropped request leaves the outcome of the removal unknown.
impl Drop for CacheRemoval {
    fn drop(&mut self) {
        if !self.is_ended {
            self.cache.0.generation.void();
            self.cache.0.end_removal(&self.key);
        }
    }
}
