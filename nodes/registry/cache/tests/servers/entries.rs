//! The entries in Redis. None proves existence.

use super::server::Server;
use super::{at, insert, key, node, redis, seven};

#[tokio::test]
async fn an_entry_has_the_keys_of_the_cncf_registry() {
    let server = Server::start(&[]).await;
    let (cache, key) = (node(redis(at(server.port))).await, key("a blob"));
    insert(&cache, &key).await;
    let digest = &key.digest;
    let blob = format!("blobs::{digest}");
    let own = format!("repository::team/app::blobs::{digest}");
    let mut keys: Vec<String> = server
        .says(&["KEYS", "*"])
        .lines()
        .map(str::to_owned)
        .collect();
    keys.sort_unstable();
    assert_eq!(
        keys,
        [blob.as_str(), "repository::team/app::blobs", own.as_str()]
    );
    let octets = "application/octet-stream";
    assert_eq!(
        server.says(&["HMGET", &blob, "digest", "size", "mediatype"]),
        format!("{digest}\n7\n{octets}")
    );
    assert_eq!(server.says(&["HLEN", &blob]), "3");
    assert_eq!(
        server.says(&["SMEMBERS", "repository::team/app::blobs"]),
        digest.to_string()
    );
    assert_eq!(
        server.says(&["HGETALL", &own]),
        format!("mediatype\n{octets}")
    );
    cache.begin_removal(&key).await.end().await;
    assert_eq!(server.says(&["KEYS", "*"]), "");
}

#[tokio::test]
async fn an_entry_gives_a_size_and_no_proof() {
    let server = Server::start(&[]).await;
    let (cache, key) = (node(redis(at(server.port))).await, key("a blob"));
    insert(&cache, &key).await;
    let other = node(redis(at(server.port))).await;
    assert_eq!(other.describe(&key).await, Some(seven()));
    assert_eq!([cache.find(&key), other.find(&key)], [None, None]);
    // Another type of value under the same key.
    server.says(&["SET", &format!("blobs::{}", key.digest), "nonsense"]);
    assert_eq!(cache.describe(&key).await, None);
    assert_eq!(cache.redis_is_up(), Some(true), "a refusal is no failure");
}

#[tokio::test]
async fn a_full_redis_is_still_used() {
    let server = Server::start(&["--maxmemory-policy", "noeviction"]).await;
    let (cache, kept) = (node(redis(at(server.port))).await, key("kept"));
    insert(&cache, &kept).await;
    assert_eq!(server.says(&["CONFIG", "SET", "maxmemory", "1"]), "OK");
    let refused = key("refused");
    cache.insert(cache.read_generation(), &refused, &seven());
    // The removal waits for the insertion.
    cache.begin_removal(&refused).await.end().await;
    assert_eq!(cache.describe(&kept).await, Some(seven()));
    cache.begin_removal(&kept).await.end().await;
    assert_eq!(cache.describe(&kept).await, None);
    assert_eq!(cache.redis_is_up(), Some(true));
}

#[tokio::test]
async fn an_evicted_entry_is_a_miss() {
    let server = Server::start(&["--maxmemory", "3mb", "--maxmemory-policy", "allkeys-lru"]).await;
    let cache = node(redis(at(server.port))).await;
    let first = key("first");
    insert(&cache, &first).await;
    for number in 0..8 {
        // Half a mebibyte.
        server.says(&["SETRANGE", &format!("filler-{number}"), "524287", "x"]);
        let found = cache.describe(&first).await;
        assert!(found.is_none_or(|found| found == seven()));
    }
    let last = key("last");
    insert(&cache, &last).await;
    assert_eq!(cache.redis_is_up(), Some(true));
}
