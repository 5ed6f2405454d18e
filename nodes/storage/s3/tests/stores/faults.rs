//! Faults of the store, and of the connection to it.

use futures::TryStreamExt as _;
use roadstead_config::{S3Credentials, S3Settings};
use roadstead_objects::ObjectDriver;
use roadstead_storage_driver::{FileStore as _, PublishAttempt, Put, StoreError, UploadStore as _};
use roadstead_tests::{FaultProxy, ProxyFault};

use crate::cases::{connect, path, pattern, put, read, stage};
use crate::server::{ADMIN, READER, Seaweed, credentials};

const LENGTH: usize = 3 << 20;

fn proxy_to(seaweed: &Seaweed) -> FaultProxy {
    let addr = seaweed.endpoint().trim_start_matches("http://");
    FaultProxy::to(addr.parse().expect("an address"))
}

/// A driver behind a proxy, otherwise with the same options.
async fn behind(seaweed: &Seaweed, proxy: &FaultProxy, root: &str) -> ObjectDriver {
    let options = S3Settings {
        endpoint: Some(format!("http://{}", proxy.addr())),
        ..seaweed.options(root)
    };
    connect(options).await
}

/// Connections break repeatedly, and the reader sees one stream.
pub(crate) async fn downloads_go_on(seaweed: &Seaweed) {
    let driver = seaweed.driver("broken").await;
    let staged = stage(&driver, pattern(0, LENGTH)).await;
    let target = path("/broken/data");
    driver
        .publish(&[staged], &target, PublishAttempt::First)
        .await
        .expect("published");
    let proxy = proxy_to(seaweed);
    proxy.set(ProxyFault::CutAfter(700_000));
    let driver = behind(seaweed, &proxy, "broken").await;
    let opened = driver.open(&target).await.expect("opened");
    let all = read(opened).await.expect("read");
    assert!(all == pattern(0, LENGTH), "its bytes, each once");
    let broken = proxy.cut_responses();
    assert!(broken >= 4, "{broken} connections were broken");
    let whole = driver.get(&target, LENGTH).await;
    assert!(whole.is_err(), "less than the whole is an error");
    proxy.set(ProxyFault::CutAfter(100));
    let driver = behind(seaweed, &proxy, "broken").await;
    assert!(
        driver.open(&target).await.is_err(),
        "no answer is no absence"
    );
}

/// A resumed stream continues the same version, or ends with an error.
pub(crate) async fn replaced_while_read(seaweed: &Seaweed) {
    let target = path("/replaced/data");
    let at = "/replaced/data";
    let direct = seaweed.driver("replaced").await;
    put(&direct, at, pattern(0, LENGTH)).await;
    let proxy = proxy_to(seaweed);
    proxy.set(ProxyFault::CutAfter(700_000));
    let driver = behind(seaweed, &proxy, "replaced").await;
    let opened = driver.open(&target).await.expect("opened");
    put(&direct, at, pattern(1, LENGTH)).await;
    let read = read(opened).await;
    assert!(
        matches!(read, Err(StoreError::Io { .. })),
        "the object changed after opening"
    );
    let opened = direct.open(&target).await.expect("opened");
    let mut stream = opened.object.read(0..opened.size + 1);
    let mut last = stream.try_next().await;
    while let Ok(Some(_)) = last {
        last = stream.try_next().await;
    }
    assert!(last.is_err(), "a file that is shorter is an error");
}

/// A blob that is written again keeps its readers, unless its size changes. The content differs here only to change the
/// entity tag, as encryption does.
pub(crate) async fn blob_written_again_while_read(seaweed: &Seaweed) {
    let at = "/docker/registry/v2/blobs/sha256/ab/abcd/data";
    let driver = seaweed.driver("again").await;
    for length in [LENGTH, LENGTH + 1] {
        put(&driver, at, pattern(0, LENGTH)).await;
        let opened = driver.open(&path(at)).await.expect("opened");
        put(&driver, at, pattern(1, length)).await;
        assert_eq!(read(opened).await.is_ok(), length == LENGTH);
    }
}

/// Requests are retried later when the store asks to slow down.
pub(crate) async fn slow_down(seaweed: &Seaweed) {
    // The proxy counts its refusals for images.
    const BLOB: &str = "/docker/registry/v2/blobs/x";
    let direct = seaweed.driver("slow").await;
    put(&direct, BLOB, "content".into()).await;
    let proxy = proxy_to(seaweed);
    let driver = behind(seaweed, &proxy, "slow").await;
    proxy.set(ProxyFault::Refused(2, 503, "SlowDown"));
    let got = driver.get(&path(BLOB), 100).await;
    assert_eq!(got.expect("in the end"), "content");
    assert_eq!(driver.requests(), 3, "two were refused");
    proxy.set(ProxyFault::Refused(1000, 503, "SlowDown"));
    let driver = behind(seaweed, &proxy, "slow").await;
    let error = driver.get(&path(BLOB), 100).await.expect_err("never");
    let text = error.to_string();
    assert!(text.contains("503 SlowDown"), "{text}");
    assert_eq!(driver.requests(), 6, "six tries are enough");
}

/// The answer to a `HEAD` has no code, and a download may be throttled after its file was opened.
pub(crate) async fn throttled_with_400(seaweed: &Seaweed) {
    const BLOB: &str = "/docker/registry/v2/blobs/x";
    const THROTTLED: ProxyFault = ProxyFault::Refused(1, 400, "ThrottlingException");
    let proxy = proxy_to(seaweed);
    let driver = behind(seaweed, &proxy, "throttled").await;

    proxy.set(THROTTLED);
    put(&driver, BLOB, "content".into()).await;
    proxy.set(THROTTLED);
    let opened = driver.open(&path(BLOB)).await.expect("opened");
    proxy.set(THROTTLED);
    assert_eq!(read(opened).await.expect("read").len(), "content".len());
    assert_eq!(proxy.fault(), ProxyFault::None);
}

/// A refused request names the reason, and never the credentials.
pub(crate) async fn refusals(seaweed: &Seaweed) {
    let direct = seaweed.driver("refused").await;
    put(&direct, "/x", "content".into()).await;
    let driver = |credentials: S3Credentials, bucket: &str| S3Settings {
        bucket: bucket.to_owned(),
        credentials: Some(credentials),
        ..seaweed.options("refused")
    };
    let reader = connect(driver(
        credentials(READER),
        roadstead_tests::seaweed::bucket(),
    ))
    .await;
    let got = reader.get(&path("/x"), 100).await;
    assert_eq!(got.expect("may be read"), "content");
    let write = Put {
        path: path("/x"),
        content: "other".into(),
    };
    let error = reader
        .put(vec![write])
        .await
        .expect_err("may not be written");
    assert!(matches!(error, StoreError::ReadOnly(_)), "{error}");
    let options = driver(
        credentials((ADMIN.0, "wrong")),
        roadstead_tests::seaweed::bucket(),
    );
    let stranger = connect(options.clone()).await;
    let error = stranger
        .get(&path("/x"), 100)
        .await
        .expect_err("a stranger");
    assert!(
        !matches!(error, StoreError::NotFound(_)) && !error.is_write_refused(),
        "{error}"
    );
    let elsewhere = connect(driver(credentials(ADMIN), "no-such-bucket")).await;
    let error = elsewhere
        .get(&path("/x"), 100)
        .await
        .expect_err("no bucket");
    assert!(
        !matches!(error, StoreError::NotFound(_)),
        "a bucket is missing, not a file: {error}"
    );
    let all = format!("{options:?} {stranger:?} {reader:?} {error} {error:?}");
    for secret in [ADMIN.1, READER.1, "wrong"] {
        assert!(!all.contains(secret), "{all}");
    }
}

/// An unreachable store is reported within the time of the retries.
pub(crate) async fn unreachable() {
    let driver = connect(S3Settings {
        endpoint: Some("http://127.0.0.1:9".to_owned()),
        force_path_style: true,
        credentials: Some(credentials(ADMIN)),
        ..S3Settings::new("images")
    });
    let error = driver
        .await
        .get(&path("/x"), 100)
        .await
        .expect_err("no server listens");
    assert!(!matches!(error, StoreError::NotFound(_)), "{error}");
    assert!(error.to_string().contains("refused"), "{error}");
}
