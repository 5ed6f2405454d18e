use std::sync::atomic::{AtomicBool, Ordering};

use roadstead_storage_driver::{DriverCall, Intercepted, Interceptor, Operation};

use super::*;

const MIB: usize = 1 << 20;

#[tokio::test]
async fn clients_read_one_download_while_it_arrives() {
    let (mirror, content) = (TestMirror::proxy().await, content(5 * MIB));
    let digest = mirror.upstream.add("a/b", content.clone());
    mirror.upstream.hold_blobs_at(MIB);
    let (mut clients, mut seen) = (Vec::new(), Vec::new());
    for _ in 0..8 {
        let mut client = mirror.blob("a/b", &digest).await.unwrap();
        // All that has arrived.
        seen.push(read(&mut client, MIB).await.unwrap());
        clients.push(client);
    }
    mirror.upstream.hold_blobs_at(usize::MAX);
    for (mut client, mut seen) in clients.into_iter().zip(seen) {
        seen.extend(read(&mut client, usize::MAX).await.unwrap());
        assert!(seen == content);
    }
    assert_eq!(mirror.upstream.requests(), ["GET blob from 0"]);
    assert!(mirror.stores_blob("a/b", &digest).await);
}

#[tokio::test]
async fn ranges_are_read_while_the_blob_arrives() {
    let (mirror, content) = (TestMirror::proxy().await, content(5 * MIB));
    let digest = mirror.upstream.add("a/b", content.clone());
    mirror.upstream.hold_blobs_at(MIB);
    let repository = mirror.repository("a/b");
    let mut ranges = Vec::new();
    for range in [1000..2000, 4 * MIB..4 * MIB + 100, 5 * MIB - 10..5 * MIB] {
        let found = repository.blob(&digest).await.unwrap();
        let opened = mirror
            .registry
            .blobs
            .open(&repository.name, found)
            .await
            .unwrap();
        let stream = opened.object.read(range.start as u64..range.end as u64);
        ranges.push((range, stream));
    }
    let (range, early) = &mut ranges[0];
    assert!(read(early, usize::MAX).await.unwrap() == content[range.clone()]);
    mirror.upstream.hold_blobs_at(usize::MAX);
    for (range, late) in &mut ranges[1..] {
        assert!(read(late, usize::MAX).await.unwrap() == content[range.clone()]);
    }
}

#[tokio::test]
async fn small_and_empty_blobs_arrive_at_once() {
    let mirror = TestMirror::proxy().await;
    for length in [0, 1, 100, 32 * 1024, MIB, MIB + 1, 2 * MIB + 7] {
        let content = content(length);
        let digest = mirror.upstream.add("a/b", content.clone());
        for _ in 0..2 {
            let mut client = mirror.blob("a/b", &digest).await.unwrap();
            assert!(
                read(&mut client, usize::MAX).await.unwrap() == content,
                "{length}"
            );
        }
        assert_eq!(mirror.upstream.requests(), ["GET blob from 0"], "{length}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_broken_download_continues() {
    let (mirror, content) = (TestMirror::proxy().await, content(4 * MIB));
    let digest = mirror.upstream.add("a/b", content.clone());
    mirror.upstream.break_next_at(2 * MIB);
    let mut client = mirror.blob("a/b", &digest).await.unwrap();
    assert!(read(&mut client, usize::MAX).await.unwrap() == content);
    let requests = [
        "GET blob from 0".to_owned(),
        format!("GET blob from {}", 2 * MIB),
    ];
    assert_eq!(mirror.upstream.requests(), requests);
}

#[tokio::test(start_paused = true)]
async fn wrong_bytes_are_not_stored_and_end_early() {
    let (mirror, content) = (TestMirror::proxy().await, content(4 * MIB));
    let digest = mirror.upstream.add("a/b", content.clone());
    mirror.upstream.send_wrong_bytes(true);
    let mut client = mirror.blob("a/b", &digest).await.unwrap();
    let (mut seen, mut failed) = (0, false);
    while !failed {
        match client.try_next().await {
            Ok(Some(piece)) => seen += piece.len(),
            Ok(None) => panic!("complete after {seen} bytes"),
            Err(_short) => failed = true,
        }
    }
    assert!(seen <= 4 * MIB - 32 * 1024, "{seen}");
    assert!(!mirror.stores_blob("a/b", &digest).await);
    mirror.upstream.send_wrong_bytes(false);
    let mut client = mirror.blob("a/b", &digest).await.unwrap();
    assert!(read(&mut client, usize::MAX).await.unwrap() == content);
}

#[tokio::test]
async fn a_small_blob_with_wrong_bytes_is_an_error_and_not_hammered() {
    let mirror = TestMirror::proxy().await;
    let digest = mirror.upstream.add("a/b", content(100));
    mirror.upstream.send_wrong_bytes(true);
    for _ in 0..10 {
        let refused = mirror.blob("a/b", &digest).await;
        assert!(matches!(
            refused,
            Err(MirrorError::Upstream(PullError::Invalid(_)))
        ));
    }
    assert_eq!(mirror.upstream.requests().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn two_repositories_share_a_download_that_both_have() {
    let (mirror, content) = (TestMirror::proxy().await, content(3 * MIB));
    let digest = mirror.upstream.add("a/b", content.clone());
    mirror.upstream.hold_blobs_at(MIB);
    let mut first = mirror.blob("a/b", &digest).await.unwrap();
    let refused = mirror.blob("a/c", &digest).await;
    assert!(matches!(
        refused,
        Err(MirrorError::Registry(RegistryError::BlobUnknown { .. }))
    ));
    mirror.upstream.add("a/d", content.clone());
    let mut second = mirror.blob("a/d", &digest).await.unwrap();
    mirror.upstream.hold_blobs_at(usize::MAX);
    for client in [&mut first, &mut second] {
        assert!(read(client, usize::MAX).await.unwrap() == content);
    }
    let expected = ["GET blob from 0", "HEAD blob", "HEAD blob"];
    assert_eq!(mirror.upstream.requests(), expected);
    tokio::time::sleep(MINUTE).await;
    for name in ["a/b", "a/d"] {
        assert!(mirror.stores_blob(name, &digest).await, "{name}");
    }
    // Bytes in the store are confirmed, not fetched.
    mirror.upstream.add("a/e", content.clone());
    let mut third = mirror.blob("a/e", &digest).await.unwrap();
    assert!(read(&mut third, usize::MAX).await.unwrap() == content);
    assert_eq!(mirror.upstream.requests(), ["HEAD blob"]);
}

#[tokio::test]
async fn a_download_goes_on_without_its_client_for_some_time() {
    let yaml = "proxy: {remoteurl: 'https://upstream.example', cachewritetimeout: 50ms}";
    for (timeout, is_stored) in [("5m", true), ("50ms", false)] {
        let mirror = TestMirror::new(&yaml.replace("50ms", timeout)).await;
        let digest = mirror.upstream.add("a/b", content(8 * MIB));
        mirror.upstream.hold_blobs_at(MIB);
        let mut client = mirror.blob("a/b", &digest).await.unwrap();
        read(&mut client, 1).await.unwrap();
        drop(client);
        tokio::time::sleep(Duration::from_millis(100)).await;
        mirror.upstream.hold_blobs_at(usize::MAX);
        assert_eq!(
            mirror.stores_blob("a/b", &digest).await,
            is_stored,
            "{timeout}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_only_registry_passes_verified_blobs_on() {
    let (mirror, content) = (TestMirror::proxy().await, content(3 * MIB));
    mirror.registry.backend.storage.set_read_only(true);
    let digest = mirror.upstream.add("a/b", content.clone());
    mirror.upstream.break_next_at(MIB);
    let mut client = mirror.blob("a/b", &digest).await.unwrap();
    assert!(read(&mut client, usize::MAX).await.unwrap() == content);
    assert!(!mirror.stores_blob("a/b", &digest).await);

    mirror.upstream.send_wrong_bytes(true);
    let mut client = mirror.blob("a/b", &digest).await.unwrap();
    let seen = read(&mut client, 3 * MIB - 32 * 1024).await.unwrap();
    assert!(seen == content[..seen.len()] && seen.len() == 3 * MIB - 32 * 1024);
    assert!(read(&mut client, usize::MAX).await.is_err());
}

#[tokio::test]
async fn clients_share_a_download_that_is_not_stored() {
    let (mirror, content) = (TestMirror::proxy().await, content(3 * MIB));
    mirror.registry.backend.storage.set_read_only(true);
    let digest = mirror.upstream.add("a/b", content.clone());
    let mut stalled = mirror.blob("a/b", &digest).await.unwrap();
    for _ in 0..5 {
        let mut client = mirror.blob("a/b", &digest).await.unwrap();
        assert!(read(&mut client, usize::MAX).await.unwrap() == content);
    }
    assert_eq!(mirror.upstream.requests().len(), 1);
    assert!(mirror.blob("a/c", &digest).await.is_err());
    assert!(read(&mut stalled, usize::MAX).await.unwrap() == content);
}

#[tokio::test]
async fn wrong_bytes_that_are_not_stored_fail_all_their_clients_and_no_later_one() {
    let (mirror, content) = (TestMirror::proxy().await, content(MIB));
    mirror.registry.backend.storage.set_read_only(true);
    let digest = mirror.upstream.add("a/b", content.clone());
    mirror.upstream.send_wrong_bytes(true);
    let mut first = mirror.blob("a/b", &digest).await.unwrap();
    let mut second = mirror.blob("a/b", &digest).await.unwrap();
    assert!(read(&mut first, usize::MAX).await.is_err());
    mirror.upstream.send_wrong_bytes(false);
    let mut later = mirror.blob("a/b", &digest).await.unwrap();
    assert!(read(&mut later, usize::MAX).await.unwrap() == content);
    assert!(read(&mut second, usize::MAX).await.is_err());
}

fn proxy() -> Config {
    let yaml = "version: 0.1\nstorage: inmemory\nproxy: {remoteurl: 'https://upstream.example'}\n";
    Config::load(yaml, []).unwrap().config
}

/// A store that takes no bytes while it is full.
#[derive(Debug, Default)]
struct FullStore(Arc<AtomicBool>);

impl Interceptor for FullStore {
    async fn before(&self, call: &DriverCall<'_>) -> Result<(), StoreError> {
        let takes_bytes = matches!(call.operation, Operation::Stage | Operation::StageWhole);
        if takes_bytes && self.0.load(Ordering::Relaxed) {
            return Err(StoreError::Full(std::io::Error::other("no space")));
        }
        Ok(())
    }
}

#[tokio::test]
async fn a_download_goes_on_when_the_store_is_full() {
    let (is_full, upstream) = (
        Arc::<AtomicBool>::default(),
        Arc::new(FakeUpstream::empty()),
    );
    let full = FullStore(Arc::clone(&is_full));
    let store: Arc<dyn Driver> = Arc::new(Intercepted::with(store(), full));
    let mirror = TestMirror::over(store, upstream, proxy()).await;
    let content = content(5 * MIB);
    let digest = mirror.upstream.add("a/b", content.clone());
    mirror.upstream.hold_blobs_at(MIB);
    let mut clients = Vec::new();
    for _ in 0..3 {
        let mut client = mirror.blob("a/b", &digest).await.unwrap();
        let seen = read(&mut client, MIB / 2).await.unwrap();
        clients.push((client, seen));
    }
    is_full.store(true, Ordering::Relaxed);
    mirror.upstream.hold_blobs_at(usize::MAX);
    for (client, seen) in &mut clients {
        seen.extend(read(client, usize::MAX).await.unwrap());
        assert!(*seen == content);
    }
    assert!(!mirror.stores_blob("a/b", &digest).await);
    let mut late = mirror.blob("a/b", &digest).await.unwrap();
    assert!(read(&mut late, usize::MAX).await.unwrap() == content);
}

#[tokio::test]
async fn a_full_mirror_passes_blobs_on_without_storing_them() {
    let limited = "proxy: {remoteurl: 'https://upstream.example', maxsize: 4MiB}";
    let mirror = TestMirror::new(limited).await;
    for (length, is_stored) in [
        (4 * MIB + 1, false),
        (3 * MIB, true),
        (2 * MIB, true),
        (MIB, false),
    ] {
        let content = content(length);
        let digest = mirror.upstream.add("a/b", content.clone());
        let mut client = mirror.blob("a/b", &digest).await.unwrap();
        assert!(read(&mut client, usize::MAX).await.unwrap() == content);
        assert_eq!(
            mirror.stores_blob("a/b", &digest).await,
            is_stored,
            "{length}"
        );
    }
}

/// A store whose publications wait.
#[derive(Debug)]
struct SlowStore(tokio::sync::watch::Receiver<bool>);

impl Interceptor for SlowStore {
    async fn before(&self, call: &DriverCall<'_>) -> Result<(), StoreError> {
        if call.operation == Operation::Publish {
            let mut released = self.0.clone();
            released.wait_for(|is_released| *is_released).await.unwrap();
        }
        Ok(())
    }
}

#[tokio::test]
async fn clients_do_not_wait_for_the_publication_of_a_large_blob() {
    let (release, released) = tokio::sync::watch::channel(false);
    let store = Intercepted::with(store(), SlowStore(released));
    let upstream = Arc::new(FakeUpstream::empty());
    let mirror = TestMirror::over(Arc::new(store), upstream, proxy()).await;
    let mut digests = Vec::new();
    for length in [100, 5 * MIB] {
        let content = content(length);
        let digest = mirror.upstream.add("a/b", content.clone());
        let mut client = mirror.blob("a/b", &digest).await.unwrap();
        assert!(read(&mut client, usize::MAX).await.unwrap() == content);
        digests.push(digest);
    }
    assert!(
        mirror
            .repository("a/b")
            .mirror
            .shared
            .downloads
            .transfers
            .is_busy()
    );
    release.send_replace(true);
    for digest in digests {
        assert!(mirror.stores_blob("a/b", &digest).await);
    }
}

/// A directory that renames a segment to its blob, and then takes a minute for the syncs.
#[derive(Debug, Default)]
struct SlowSyncs {
    is_renamed: AtomicBool,
}

impl Interceptor for SlowSyncs {
    async fn before(&self, call: &DriverCall<'_>) -> Result<(), StoreError> {
        match call.operation {
            Operation::Publish => {
                self.is_renamed.store(true, Ordering::Relaxed);
                tokio::time::sleep(MINUTE).await;
            }
            Operation::OpenStaged if self.is_renamed.load(Ordering::Relaxed) => {
                return Err(StoreError::Damaged);
            }
            _other => {}
        }
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_that_misses_the_segment_waits_for_a_slow_publication() {
    let store = Intercepted::with(store(), SlowSyncs::default());
    let mirror = TestMirror::over(Arc::new(store), Arc::new(FakeUpstream::empty()), proxy()).await;
    let content = content(100);
    let digest = mirror.upstream.add("a/b", content.clone());
    let mut client = mirror.blob("a/b", &digest).await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(read(&mut client, usize::MAX).await.unwrap() == content);
}
