//! The cache with real Redis servers: started by each test, killed, paused, filled up, replaced.

#![expect(clippy::panic, reason = "fails the test")]

mod clusters;
mod entries;
mod failing;
mod security;
mod server;

use std::time::Duration;

use roadstead_cache::{
    Cache, CacheKey, CacheOptions, CachedDescriptor, Descriptors, RedisOptions, RedisTimeLimits,
};
use roadstead_config::{HostPort, RedisServers, RedisSettings};
use roadstead_oci::{Algorithm, Digest};

use server::wait_for;

/// For machines that compile something else at the same time.
const LONG_TIMEOUTS: RedisTimeLimits = RedisTimeLimits {
    dial: Duration::from_secs(10),
    read: Duration::from_secs(10),
    write: Duration::from_secs(10),
};

/// For tests with a hanging server.
const SHORT_TIMEOUTS: RedisTimeLimits = RedisTimeLimits {
    dial: Duration::from_secs(10),
    read: Duration::from_millis(200),
    write: Duration::from_millis(200),
};

fn redis(servers: RedisServers) -> RedisOptions {
    RedisOptions {
        settings: RedisSettings::new(servers),
        tls: None,
        timeouts: LONG_TIMEOUTS,
    }
}

fn at(port: u16) -> RedisServers {
    RedisServers::Single(addr(port))
}

fn addr(port: u16) -> HostPort {
    HostPort {
        host: Some("127.0.0.1".to_owned()),
        port,
    }
}

/// A cache without memory: all its entries are in Redis.
async fn cache(redis: RedisOptions) -> Cache {
    let options = CacheOptions {
        descriptors: Some(Descriptors {
            bytes: 0,
            count: None,
        }),
        manifest_bytes: 0,
        redis: Some(redis),
        ..CacheOptions::default()
    };
    Cache::build(options, None).await
}

/// A cache that has connected.
async fn node(redis: RedisOptions) -> Cache {
    let cache = cache(redis).await;
    up(&cache).await;
    cache
}

async fn up(cache: &Cache) {
    wait_for("redis is used", || async {
        cache.redis_is_up().filter(|up| *up)
    })
    .await;
}

async fn down(cache: &Cache) {
    wait_for("redis is dropped", || async {
        cache.redis_is_up().filter(|up| !up)
    })
    .await;
}

fn key(blob: &str) -> CacheKey {
    let name = "team/app".parse().expect("a name");
    CacheKey::blob(&name, &Digest::of(Algorithm::CANONICAL, blob.as_bytes()))
}

fn seven() -> CachedDescriptor {
    CachedDescriptor::of_blob(7)
}

/// Inserts an entry, and waits until Redis has it.
async fn insert(cache: &Cache, key: &CacheKey) {
    cache.insert(cache.read_generation(), key, &seven());
    wait_for("redis has the entry", || cache.describe(key)).await;
}
