//! The tier in Redis. It uses the keys of the CNCF registry, and a field of its own.
//!
//! No request waits for Redis longer than a moment, or fails because of it. An entry proves existence only with the
//! current generation. A lock keeps the order of an insertion and a removal of the same content, and an operation with
//! an unknown outcome voids the generation.

mod connect;
mod keys;
mod kind;
mod link;
mod reconnect;
mod trial;

use std::sync::Arc;

use roadstead_config::RedisServers;
use roadstead_telemetry::metrics::{CacheBackend, Metrics};
use tokio::sync::{Mutex, MutexGuard, Semaphore};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::content::{CacheKey, CachedDescriptor};
use crate::generation::RedisGeneration;
use crate::memory::{MemoryTier, ReadGeneration, group};
use crate::options::{RedisOptions, RedisTimeLimits};
use link::{RedisFault, RedisLink};
pub use trial::RedisTrial;

/// Limit of concurrent insertions. Further ones are skipped.
const INSERTIONS: usize = 64;

/// Locks, each for a group of content, which are held while an entry is written or removed.
const LOCKS: usize = 256;

#[derive(Debug)]
pub(crate) struct RedisTier {
    pub(crate) link: Arc<RedisLink>,
    generation: Arc<RedisGeneration>,
    timeouts: RedisTimeLimits,
    locks: Box<[Mutex<()>]>,
    insertions: Arc<Semaphore>,
    _reconnecting: AbortOnDropHandle<()>,
}

/// The entry of a blob.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum RedisEntry {
    Missing,
    /// The blob's size and type are known, but it may have been deleted.
    Described(CachedDescriptor),
    /// The blob exists.
    Exists(CachedDescriptor),
    /// Redis did not respond.
    Failed,
}

impl RedisTier {
    /// Connects in the background. Returns after the first attempt, or after a moment.
    pub(crate) async fn build(
        options: RedisOptions,
        generation: Arc<RedisGeneration>,
        metrics: Option<Metrics>,
    ) -> Self {
        let timeouts = options.timeouts;
        let is_cluster = matches!(options.settings.servers, RedisServers::Cluster(_));
        let link = Arc::new(RedisLink::new(metrics, is_cluster));
        let reconnecting =
            reconnect::start(options, Arc::clone(&link), Arc::clone(&generation)).await;
        Self {
            link,
            generation,
            timeouts,
            locks: (0..LOCKS).map(|_| Mutex::new(())).collect(),
            insertions: Arc::new(Semaphore::new(INSERTIONS)),
            _reconnecting: reconnecting,
        }
    }

    pub(crate) async fn find(&self, key: &CacheKey) -> RedisEntry {
        let began = Instant::now();
        let response = self.link.run(&keys::lookup(key), self.timeouts.read).await;
        self.notify_operation("Stat", began);
        let found = match response {
            Ok(values) => keys::parse(key, &values),
            // Without a connection, no request was sent that could fail.
            Err(RedisFault::Down) => return RedisEntry::Missing,
            Err(RedisFault::Refused | RedisFault::Unknown) => return RedisEntry::Failed,
        };
        match found {
            None => RedisEntry::Missing,
            Some((descriptor, Some(generation)))
                if self.link.proves_existence()
                    && self.generation.current() == Some(generation) =>
            {
                RedisEntry::Exists(descriptor)
            }
            Some((descriptor, _)) => RedisEntry::Described(descriptor),
        }
    }

    /// Inserts content in the background. Skipped while too many insertions are in progress, and if the content may
    /// have been removed since the read generation.
    pub(crate) fn insert(
        self: &Arc<Self>,
        memory: &Arc<MemoryTier>,
        read_generation: ReadGeneration,
        key: &CacheKey,
        descriptor: &CachedDescriptor,
    ) {
        if !self.link.is_up() {
            return;
        }
        let Ok(permit) = Arc::clone(&self.insertions).try_acquire_owned() else {
            return;
        };
        let (redis, memory) = (Arc::clone(self), Arc::clone(memory));
        let (key, descriptor) = (key.clone(), descriptor.clone());
        tokio::spawn(async move {
            let _permit = permit;
            let _lock = redis.lock(&key).await;
            // A later removal waits for the lock: before it clears the entry, this write has been confirmed or the
            // generation voided.
            if !memory.is_current(read_generation, &key) {
                return;
            }
            let began = Instant::now();
            let commands = keys::insert(&key, &descriptor, redis.generation.current());
            let written = redis.link.run(&commands, redis.timeouts.write).await;
            redis.notify_operation("SetDescriptor", began);
            if matches!(written, Err(RedisFault::Unknown)) {
                // Redis may carry it out after the next removal.
                redis.generation.void();
            }
        });
    }

    /// Removes an entry. After a failure the generation is void. Returns whether it succeeded.
    pub(crate) async fn remove(&self, key: &CacheKey) -> bool {
        let _lock = self.lock(key).await;
        let began = Instant::now();
        let removed = self.link.run(&keys::remove(key), self.timeouts.write).await;
        self.notify_operation("Clear", began);
        if removed.is_err() {
            self.generation.void();
        }
        removed.is_ok()
    }

    pub(crate) async fn mark(&self, proposed: &str) -> Option<String> {
        let response = self
            .link
            .run(&keys::mark(proposed), self.timeouts.write)
            .await;
        keys::parse_mark(&response.ok()?)
    }

    async fn lock(&self, key: &CacheKey) -> MutexGuard<'_, ()> {
        self.locks[group(key) % LOCKS].lock().await
    }

    fn notify_operation(&self, operation: &'static str, began: Instant) {
        if let Some(metrics) = &self.link.metrics {
            metrics.observe_cache_operation(CacheBackend::Redis, operation, began.elapsed());
        }
    }
}
