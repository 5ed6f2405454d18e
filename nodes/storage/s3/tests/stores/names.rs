//! Names that need encoding in URLs, signatures and listings.

use std::time::Duration;

use roadstead_storage_driver::{
    FileStore as _, PublishAttempt, PublishOutcome, StoreError, UploadStore as _, UrlMethod,
};

use crate::cases::{Make, connect, path, pattern, put, read, stage};

const MIB: usize = 1 << 20;

/// A `rootdirectory` with characters that URLs, headers and XML encode.
const ROOT: &str = "a b+c/é&=(1)'s <x>~";

pub(crate) async fn encoded(make: Make<'_>) {
    let driver = connect(make(ROOT)).await;
    for (n, lengths) in [vec![100], vec![6 * MIB, 6 * MIB]].iter().enumerate() {
        let mut segments = Vec::new();
        for length in lengths {
            segments.push(stage(&driver, pattern(0, *length)).await);
        }
        let target = path(&format!("/blobs/{n}/data"));
        let published = driver
            .publish(&segments, &target, PublishAttempt::First)
            .await;
        assert_eq!(published.expect("published"), PublishOutcome::New);
        let read = read(driver.open(&target).await.expect("there")).await;
        assert_eq!(read.expect("read").len(), lengths.iter().sum::<usize>());
        let segments: Vec<String> = segments
            .into_iter()
            .map(|staged| staged.staging_key)
            .collect();
        driver.discard(&segments).await.expect("given up");
    }
    put(&driver, "/blobs/link", "content".into()).await;
    let valid = Duration::from_mins(5);
    let url = driver
        .redirect(&path("/blobs/link"), UrlMethod::Get, valid)
        .await;
    let url = url.expect("signed").expect("a URL");
    let got = tokio::task::spawn_blocking(move || {
        let mut got = ureq::get(&url).call()?;
        got.body_mut().read_to_string()
    });
    let got = got.await.expect("asked");
    assert_eq!(got.expect("the store takes the URL"), "content");
    let names = driver.list(&path("/blobs"), None, 10).await;
    assert_eq!(names.expect("listed").len(), 3);
    driver.remove(&path("/blobs")).await.expect("removed");
    let gone = driver.stat(&path("/blobs")).await;
    assert!(matches!(gone, Err(StoreError::NotFound(_))), "{gone:?}");
}
