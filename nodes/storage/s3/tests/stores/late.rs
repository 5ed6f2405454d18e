//! A store that takes longer to complete an upload than clients wait for an answer.

use std::time::Duration;

use roadstead_storage_driver::{FileStore as _, PublishAttempt, PublishOutcome, UploadStore as _};

use crate::cases::{connect, far, killed, path, pattern, publishing, read, stage};
use crate::strict::Strict;
use crate::strict::rules::{Rules, SLOW};

const MIB: usize = 1 << 20;
/// Longer than the driver waits for a completion.
const SLOWLY: Duration = Duration::from_secs(8);
const RULES: Rules = Rules {
    completes_in: SLOWLY,
    ..SLOW
};

/// Each attempt of the client times out; the store gets one completion per object.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_finds_its_earlier_upload() {
    let (strict, options) = Strict::with(RULES).await;
    let driver = connect(options).await;
    let staged = [stage(&driver, pattern(0, 11 * MIB)).await];
    assert_eq!(strict.uploads(), 1, "the store is not done");
    let target = path("/slow/data");
    let mut tries = 0;
    let published = loop {
        let publish = driver.publish(&staged, &target, PublishAttempt::Again);
        if let Ok(published) = tokio::time::timeout(SLOWLY / 4, publish).await {
            break published;
        }
        tries += 1;
    };
    assert_eq!(published.expect("published"), PublishOutcome::Existed);
    assert!(tries > 2, "{tries}");
    assert_eq!(strict.completions(), 2);
    let read = read(driver.open(&target).await.expect("there")).await;
    assert!(read.expect("read") == pattern(0, 11 * MIB));
}

/// The process ends after it answered its client, and before the store is done.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_incomplete_segment_is_completed_by_the_next_request_that_needs_it() {
    let (strict, options) = Strict::with(RULES).await;
    let (first, second) = (connect(options.clone()).await, connect(options).await);
    let (tell, told) = tokio::sync::oneshot::channel();
    let mut staged = Vec::new();
    killed(
        async move {
            let staged = [0, 1].map(|n| stage(&first, pattern(n, 11 * MIB)));
            drop(tell.send(futures::future::join_all(staged).await));
            std::future::pending::<()>().await;
        },
        async { staged = told.await.expect("staged") },
    )
    .await;
    assert_eq!(strict.uploads(), 2, "none was completed");
    let (needed, given_up) = (&staged[..1], staged[1].staging_key.clone());
    let target = path("/left/data");
    let published = publishing(&second, needed, &target, PublishAttempt::First).await;
    assert_eq!(published.expect("published"), PublishOutcome::New);
    let read = read(second.open(&target).await.expect("there")).await;
    assert!(read.expect("read") == pattern(0, 11 * MIB));
    let segments = second.staged(far(), None, 10).await.expect("listed");
    assert_eq!(segments.len(), 2, "{segments:?}");
    second.discard(&[given_up]).await.expect("given up");
    assert_eq!(strict.uploads(), 0);
}
