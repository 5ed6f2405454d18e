//! A Redis that is down or hangs: no errors.

use roadstead_cache::{Cache, RedisOptions};
use rustix::process::Signal;

use super::server::{Server, free_port, wait_for};
use super::{SHORT_TIMEOUTS, at, cache, insert, key, redis, seven, up};

fn impatient(port: u16) -> RedisOptions {
    RedisOptions {
        timeouts: SHORT_TIMEOUTS,
        ..redis(at(port))
    }
}

async fn expect_miss(cache: &Cache, blob: &str) {
    assert_eq!(cache.describe(&key(blob)).await, None, "{blob}");
}

#[tokio::test]
async fn redis_may_start_after_the_registry() {
    let port = free_port();
    let cache = cache(redis(at(port))).await;
    assert_eq!(cache.redis_is_up(), Some(false));
    expect_miss(&cache, "a blob").await;
    cache.insert(cache.read_generation(), &key("a blob"), &seven());
    cache.begin_removal(&key("a blob")).await.end().await;
    let _server = Server::start_on(port, &[]).await;
    up(&cache).await;
    insert(&cache, &key("a blob")).await;
}

#[tokio::test]
async fn a_paused_redis_is_dropped_and_used_again() {
    let server = Server::start(&[]).await;
    let (cache, blob) = (cache(impatient(server.port)).await, key("a blob"));
    up(&cache).await;
    server.signal(Signal::STOP);
    cache.insert(cache.read_generation(), &blob, &seven());
    cache.begin_removal(&blob).await.end().await;
    wait_for("redis is dropped", || async {
        expect_miss(&cache, "another").await;
        cache.redis_is_up().filter(|up| !up)
    })
    .await;
    server.signal(Signal::CONT);
    up(&cache).await;
    wait_for("redis is used again", || async {
        cache.insert(cache.read_generation(), &blob, &seven());
        cache.describe(&blob).await
    })
    .await;
}

/// Insertions with read generations from before a removal, during and after it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn insertions_from_before_a_removal_are_ignored() {
    let server = Server::start(&[]).await;
    let cache = cache(redis(at(server.port))).await;
    up(&cache).await;
    let blob = key("a blob");
    for _round in 0..50 {
        let generations = [cache.read_generation(); 4];
        let readers = generations.map(|generation| {
            let (cache, blob) = (cache.clone(), blob.clone());
            tokio::spawn(async move {
                for _again in 0..10 {
                    cache.insert(generation, &blob, &seven());
                    cache.describe(&blob).await;
                }
            })
        });
        cache.begin_removal(&blob).await.end().await;
        expect_miss(&cache, "a blob").await;
        for reader in readers {
            reader.await.expect("a reader");
        }
        expect_miss(&cache, "a blob").await;
    }
    assert_eq!(
        server.says(&["DBSIZE"]),
        "0",
        "no entry after the last removal"
    );
}
