//! The entries in Redis, and the ones that prove existence.

use roadstead_cache::GenerationSource;

use super::server::Server;
use super::{at, cache, insert, key, node, redis, seven};

#[tokio::test]
async fn an_entry_has_the_keys_of_the_cncf_registry_and_one_more_field() {
    let server = Server::start(&[]).await;
    let (cache, key) = (node(redis(at(server.port)), 0x1f).await, key("a blob"));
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
        format!("mediatype\n{octets}\nroadstead\n000000000000001f")
    );
    assert!(cache.begin_removal(&key).await.end().await);
    assert_eq!(server.says(&["KEYS", "*"]), "");
}

#[tokio::test]
async fn an_entry_proves_existence_only_with_the_current_generation() {
    let server = Server::start(&[]).await;
    let (one, key) = (node(redis(at(server.port)), 7).await, key("a blob"));
    insert(&one, &key).await;
    let other = node(redis(at(server.port)), 7).await;
    assert_eq!(
        other.find(other.read_generation(), &key).await,
        Some(seven()),
        "another node"
    );
    other.replace_generation(8);
    assert_eq!(other.find(other.read_generation(), &key).await, None);
    assert_eq!(
        other.describe(&key).await,
        Some(seven()),
        "its size holds for ever"
    );
    let restarted = cache(redis(at(server.port)), GenerationSource::Random).await;
    assert_eq!(
        restarted.find(restarted.read_generation(), &key).await,
        None,
        "from an earlier run"
    );
    insert(&restarted, &key).await;
    assert_eq!(
        restarted.find(restarted.read_generation(), &key).await,
        Some(seven())
    );
    restarted.clear();
    assert_eq!(
        restarted.find(restarted.read_generation(), &key).await,
        None
    );
}

#[tokio::test]
async fn a_partly_evicted_entry_is_a_miss() {
    let server = Server::start(&[]).await;
    let (cache, key) = (node(redis(at(server.port)), 7).await, key("a blob"));
    let digest = &key.digest;
    for lost in [
        format!("blobs::{digest}"),
        "repository::team/app::blobs".to_owned(),
        format!("repository::team/app::blobs::{digest}"),
    ] {
        insert(&cache, &key).await;
        assert_eq!(server.says(&["DEL", &lost]), "1");
        assert_eq!(
            cache.find(cache.read_generation(), &key).await,
            None,
            "without {lost}"
        );
    }
    insert(&cache, &key).await;
    assert_eq!(server.says(&["FLUSHALL"]), "OK");
    assert_eq!(cache.find(cache.read_generation(), &key).await, None);
    // Another type of value under the same key.
    server.says(&["SET", "repository::team/app::blobs", "nonsense"]);
    assert_eq!(cache.find(cache.read_generation(), &key).await, None);
    assert_eq!(cache.redis_is_up(), Some(true), "a refusal is no failure");
}

#[tokio::test]
async fn without_trust_redis_proves_nothing() {
    let server = Server::start(&[]).await;
    let (cache, key) = (node(redis(at(server.port)), 7).await, key("a blob"));
    insert(&cache, &key).await;
    assert_eq!(
        cache.find(cache.read_generation(), &key).await,
        Some(seven())
    );
    cache.trust_while(roadstead_cache::TrustedWhile::new(|| false));
    assert_eq!(cache.find(cache.read_generation(), &key).await, None);
}

#[tokio::test]
async fn a_full_redis_is_still_used() {
    let server = Server::start(&["--maxmemory-policy", "noeviction"]).await;
    let (cache, kept) = (node(redis(at(server.port)), 7).await, key("kept"));
    insert(&cache, &kept).await;
    assert_eq!(server.says(&["CONFIG", "SET", "maxmemory", "1"]), "OK");
    let refused = key("refused");
    cache.insert(cache.read_generation(), &refused, &seven());
    // The removal waits for the insertion.
    assert!(
        cache.begin_removal(&refused).await.end().await,
        "removing is possible"
    );
    assert_eq!(
        cache.find(cache.read_generation(), &kept).await,
        Some(seven())
    );
    assert!(cache.begin_removal(&kept).await.end().await);
    assert_eq!(cache.find(cache.read_generation(), &kept).await, None);
    assert_eq!(cache.redis_is_up(), Some(true));
}

#[tokio::test]
async fn an_evicted_entry_is_a_miss() {
    let server = Server::start(&["--maxmemory", "3mb", "--maxmemory-policy", "allkeys-lru"]).await;
    let cache = node(redis(at(server.port)), 7).await;
    let first = key("first");
    insert(&cache, &first).await;
    for number in 0..8 {
        // Half a mebibyte.
        server.says(&["SETRANGE", &format!("filler-{number}"), "524287", "x"]);
        let found = cache.find(cache.read_generation(), &first).await;
        assert!(found.is_none_or(|found| found == seven()));
    }
    let last = key("last");
    insert(&cache, &last).await;
    assert_eq!(cache.redis_is_up(), Some(true));
}
