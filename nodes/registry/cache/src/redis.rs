//! The tier in Redis. It uses the keys of the CNCF registry.
//!
//! No request waits for Redis longer than a moment, or fails because of it. An entry never proves that content exists.
//! The CNCF registry trusts entries, so a lock keeps the order of an insertion and a removal of the same content.

mod connect;
mod keys;
mod link;
mod reconnect;
mod trial;

use std::sync::Arc;

use roadstead_telemetry::metrics::{CacheBackend, CacheEvent, Metrics};
use tokio::sync::{Mutex, MutexGuard, Semaphore};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::content::{CacheKey, CachedDescriptor};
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
    timeouts: RedisTimeLimits,
    locks: Box<[Mutex<()>]>,
    insertions: Arc<Semaphore>,
    _reconnecting: AbortOnDropHandle<Option<()>>,
}

impl RedisTier {
    /// Connects in the background. Returns after the first attempt, or after a moment.
    pub(crate) async fn build(options: RedisOptions, metrics: Option<Metrics>) -> Self {
        let timeouts = options.timeouts;
        let link = Arc::new(RedisLink::new(metrics));
        let reconnecting = reconnect::start(options, Arc::clone(&link)).await;
        Self {
            link,
            timeouts,
            locks: (0..LOCKS).map(|_| Mutex::new(())).collect(),
            insertions: Arc::new(Semaphore::new(INSERTIONS)),
            _reconnecting: reconnecting,
        }
    }

    pub(crate) async fn describe(&self, key: &CacheKey) -> Option<CachedDescriptor> {
        let began = Instant::now();
        let response = self.link.run(&keys::lookup(key), self.timeouts.read).await;
        self.notify_operation("Stat", began);
        // Without a connection, no request was sent that could fail.
        if let (Err(RedisFault::Failed), Some(metrics)) = (&response, &self.link.metrics) {
            metrics.cache_requested(CacheEvent::Error);
        }
        keys::parse(key, &response.ok()?)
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
            // A later removal waits for the lock.
            if !memory.is_current(read_generation, &key) {
                return;
            }
            let began = Instant::now();
            let commands = keys::insert(&key, &descriptor);
            let _logged = redis.link.run(&commands, redis.timeouts.write).await;
            redis.notify_operation("SetDescriptor", began);
        });
    }

    pub(crate) async fn remove(&self, key: &CacheKey) {
        let _lock = self.lock(key).await;
        let began = Instant::now();
        let _logged = self.link.run(&keys::remove(key), self.timeouts.write).await;
        self.notify_operation("Clear", began);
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
