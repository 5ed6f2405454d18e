//! Misses, hits and eviction.

use std::os::unix::fs::PermissionsExt as _;

use super::*;
use crate::FillError;

#[tokio::test]
async fn concurrent_misses_share_a_download_and_are_served_while_it_runs() {
    let site = Site::start().await;
    let blob = site.blob(1, 150_000);
    site.bucket.gate.send_replace(50_000);
    let mut clients = Vec::new();
    for _ in 0..20 {
        let mut pieces = site.begin(&blob).await;
        let first = pieces.try_next().await.unwrap().unwrap();
        clients.push((first, pieces));
    }
    assert!(!site.cache.contains(&blob.digest));
    site.bucket.gate.send_replace(u64::MAX);
    for (first, pieces) in clients {
        assert!([first.to_vec(), rest(pieces).await.unwrap()].concat() == blob.bytes);
    }
    assert!(
        site.open(&blob).await.object.file().is_some(),
        "for sendfile"
    );
    assert_eq!(site.downloads(), 1);
    assert_eq!(
        (site.metric("misses_total"), site.metric("hits_total")),
        (1, 20)
    );
    let mode = |path: PathBuf| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!((mode(site.root()), mode(site.file(&blob))), (0o700, 0o600));
}

#[tokio::test]
async fn downloads_are_capped_and_the_queue_forgets_clients_that_left() {
    let site = Site::start().await;
    site.bucket.gate.send_replace(0);
    let blobs: Vec<_> = (0..30).map(|seed| site.blob(seed, 1000)).collect();
    let mut clients = Vec::new();
    for blob in &blobs {
        clients.push(site.begin(blob).await);
    }
    until(|| site.downloads() == 16).await;
    clients.truncate(25);
    until(|| site.shared().fills.lock().len() == 25).await;
    assert_eq!(site.downloads(), 16);
    site.bucket.gate.send_replace(u64::MAX);
    for (blob, pieces) in blobs.iter().zip(clients) {
        assert!(rest(pieces).await.unwrap() == blob.bytes);
    }
    assert_eq!(site.downloads(), 25);
}

#[tokio::test]
async fn a_range_far_ahead_of_the_download_comes_from_the_bucket() {
    let mut site = Site::start().await;
    site.restart(100_000_000).await;
    let blob = site.blob(2, 4_400_000);
    site.bucket.gate.send_replace(20_000);
    for range in [100..9000, 4_399_000..4_400_000] {
        let pieces = site
            .open(&blob)
            .await
            .object
            .read(range.start as u64..range.end as u64);
        assert!(rest(pieces).await.unwrap() == blob.bytes.slice(range));
    }
    site.bucket.gate.send_replace(u64::MAX);
    site.settle().await;
    assert!(site.cache.contains(&blob.digest), "without a client");
    assert_eq!(site.downloads(), 2);
}

#[tokio::test]
async fn wrong_bytes_of_the_bucket_are_neither_cached_nor_served_whole() {
    let site = Site::start().await;
    let (blob, other) = (site.blob(2, 100_000), site.blob(4, 100_000));
    let store = |bytes: &Bytes| {
        site.bucket
            .blobs
            .lock()
            .insert(blob.digest.clone(), bytes.clone())
    };
    store(&other.bytes);
    assert!(rest(site.begin(&blob).await).await.is_err());
    site.settle().await;
    assert!(!site.cache.contains(&blob.digest));
    assert_eq!(site.bucket.examined.load(Ordering::SeqCst), 1);
    let inserted = site.cache.insert(&blob.digest, other.bytes).await;
    assert!(matches!(inserted, Err(FillError::Mismatch)));
    store(&blob.bytes);
    site.pull(&blob).await;
    assert_eq!(
        site.cache.read(&blob.digest, 100_000).await,
        Some(blob.bytes)
    );
}

#[tokio::test]
async fn blobs_that_were_read_once_are_evicted_first() {
    let site = Site::start().await;
    let (popular, once) = (site.blob(100, 190_000), site.blob(101, 190_000));
    for blob in [&popular, &popular, &once] {
        site.pull(blob).await;
    }
    for seed in 0..15 {
        site.pull(&site.blob(seed, 190_000)).await;
    }
    assert!(site.cache.contains(&popular.digest) && !site.cache.contains(&once.digest));
    assert_eq!(site.metric("evictions_total"), 8);
}

#[tokio::test]
async fn a_blob_above_a_tenth_is_cached_only_if_it_is_pinned() {
    let site = Site::start().await;
    let large = site.blob(1, MAX_SIZE / 10 + 1);
    site.pull(&large).await;
    assert!(!site.cache.serves(&large.digest, large.size));
    site.pin(&[&large]);
    assert!(site.cache.serves(&large.digest, large.size));
    site.cache.fetch(&large.digest, large.size).await.unwrap();
    assert!(site.cache.open(&large.digest).await.is_some());
    site.cache.remove(&large.digest);
    assert!(site.cache.open(&large.digest).await.is_none());
}

#[tokio::test]
async fn pinned_blobs_stay_and_those_that_do_not_fit_are_reported() {
    let site = Site::start().await;
    let (first, second) = (site.blob(1, 1_000_000), site.blob(2, 1_000_000));
    site.pin(&[&first, &second]);
    assert!(site.metric("pinned_excess_bytes") > 0);
    site.cache.fetch(&first.digest, first.size).await.unwrap();
    let fetched = site.cache.fetch(&second.digest, second.size).await;
    assert!(matches!(fetched, Err(FillError::NoRoom)));
    site.pull(&second).await;
    site.pin(&[&second]);
    assert_eq!(site.metric("pinned_excess_bytes"), 0);
    site.cache.fetch(&second.digest, second.size).await.unwrap();
    assert!(!site.cache.contains(&first.digest));
}
