use std::ops::Range;

use roadstead_storage_driver::FileContent;

use super::*;

const SIZE: usize = 8_000_000;

/// A blob of which a megabyte arrives.
async fn held(mirror: &TestMirror) -> Box<dyn FileContent> {
    let digest = mirror.upstream.add("a/b", content(SIZE));
    mirror.upstream.hold_blobs_at(1_000_000);
    let repository = mirror.repository("a/b");
    let found = repository.blob(&digest).await.unwrap();
    let opened = mirror.registry.blobs.open(&repository.name, found).await;
    mirror.upstream.requests();
    opened.unwrap().object
}

async fn assert_reads(blob: &dyn FileContent, range: Range<usize>) {
    let blob = blob.duplicate().unwrap();
    let mut stream = blob.read(range.start as u64..range.end as u64);
    assert!(read(&mut stream, usize::MAX).await.unwrap() == content(range.end)[range]);
}

/// Whether the range arrives within ten seconds of a paused clock, which does not wait for the record of a segment.
async fn arrives(blob: &dyn FileContent, range: Range<usize>) -> bool {
    tokio::time::timeout(MINUTE / 6, assert_reads(blob, range))
        .await
        .is_ok()
}

#[tokio::test]
async fn only_ranges_that_the_download_does_not_reach_soon_are_fetched() {
    let mirror = TestMirror::proxy().await;
    let blob = held(&mirror).await;
    assert_reads(&*blob, 0..1_000_000).await;
    tokio::time::pause();
    mirror.upstream.break_next_at(7_000_050);
    for range in [900_000..900_100, 7_000_000..7_000_100, 2_000_000..2_000_100] {
        assert!(arrives(&*blob, range).await);
    }
    assert!(
        !arrives(&*blob, 2_000_000..SIZE).await,
        "a resumed download"
    );
    let fetched = ["7000000..7000100", "7000050..7000100", "2000000..2000100"];
    assert_eq!(
        mirror.upstream.requests(),
        fetched.map(|it| format!("GET blob {it}"))
    );
}

#[tokio::test]
async fn ranges_wait_for_the_download_if_the_upstream_fails_or_ignores_them() {
    for failure in [None, Some(PullError::RateLimited { retry_after: None })] {
        let mirror = TestMirror::proxy().await;
        let blob = held(&mirror).await;
        mirror.upstream.ignore_ranges();
        mirror.upstream.fail(failure);
        tokio::time::pause();
        for _ in 0..2 {
            assert!(!arrives(&*blob, SIZE - 100..SIZE).await);
        }
        assert_eq!(mirror.upstream.requests().len(), 1);
        tokio::time::resume();
        let release = async { mirror.upstream.hold_blobs_at(usize::MAX) };
        tokio::join!(assert_reads(&*blob, SIZE - 100..SIZE), release);
    }
}

#[tokio::test(start_paused = true)]
async fn a_blob_that_is_not_stored_has_several_ranges_if_the_upstream_has() {
    let mirror =
        TestMirror::new("proxy: {remoteurl: 'https://upstream.example', maxsize: 4MiB}").await;
    let blob = held(&mirror).await;
    // The upstream also holds back a range that ends with the blob.
    for range in [0..100, SIZE - 100..SIZE - 1, 0..50] {
        assert!(arrives(&*blob, range).await);
    }
    mirror.upstream.hold_blobs_at(usize::MAX);
    assert_reads(&*blob, SIZE - 100..SIZE).await;
    // Otherwise the next client shares its download.
    drop(blob);
    mirror.upstream.ignore_ranges();
    assert!(held(&mirror).await.duplicate().is_none());
}
