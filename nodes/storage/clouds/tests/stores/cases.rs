//! Cases that run against every store.

use std::sync::Mutex;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use bytes::Bytes;
use futures::TryStreamExt as _;
use roadstead_objects::ObjectDriver;
use roadstead_storage_driver::contract::{self, Promises, Removed};
use roadstead_storage_driver::{
    BulkReads as _, Driver, FencedWrites as _, FileStore as _, OpenFile, PublishAttempt,
    PublishOutcome, Put, RemovalOutcome, ScanContent, StagedUpload, StoreError, StorePath,
    UploadStore as _, UrlMethod,
};

const MIB: usize = 1 << 20;

/// A running store.
#[async_trait]
pub(crate) trait Store: Sync {
    /// A driver for one root in the bucket.
    async fn driver(&self, root: &str) -> ObjectDriver;
}

pub(crate) fn path(text: &str) -> StorePath {
    text.parse().expect("a path")
}

/// Bytes that depend on their position.
fn pattern(from: usize, length: usize) -> Bytes {
    let byte = |at: usize| (at.wrapping_mul(31) ^ (at >> 8) ^ (at >> 16)).to_le_bytes()[0];
    (from..from + length).map(byte).collect()
}

async fn read(opened: OpenFile) -> Result<Vec<u8>, StoreError> {
    let size = opened.size;
    let mut all = Vec::new();
    let mut stream = opened.object.read(0..size);
    while let Some(piece) = stream.try_next().await? {
        all.extend_from_slice(&piece);
    }
    Ok(all)
}

pub(crate) async fn put(driver: &ObjectDriver, at: &str, content: Bytes) {
    let write = Put {
        path: path(at),
        content,
    };
    driver.put(vec![write]).await.expect("written");
}

async fn stage(driver: &ObjectDriver, content: Bytes) -> StagedUpload {
    let mut stage = driver.stage("case").await.expect("a stage");
    for piece in content.chunks(300_000) {
        let piece = content.slice_ref(piece);
        stage.write(vec![piece]).await.expect("written");
    }
    stage.finish().await.expect("finished")
}

fn far() -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_hours(24 * 365 * 200)
}

/// More than the suite asks for.
const STORES: usize = 26;

pub(crate) async fn contract(store: &dyn Store) {
    let mut drivers = Vec::new();
    for n in 0..STORES {
        drivers.push(store.driver(&format!("contract/{n}")).await);
    }
    let drivers = Mutex::new(drivers);
    let next = || -> Box<dyn Driver> {
        let driver = drivers.lock().expect("not poisoned").pop();
        Box::new(driver.expect("enough"))
    };
    let promises = Promises {
        removed: Removed::MayBreak,
        has_conditions: true,
        removes_only_what_was_seen: true,
        forgets_empty_directories: true,
        fenced: contract::Fenced::ByExpiry,
        fences_removals: contract::Fenced::AtOnce,
    };
    contract::check_with(&next, promises).await;
}

/// The store refuses expired requests, and a removal costs a listing and a request per file.
pub(crate) async fn fences(store: &dyn Store) {
    let driver = store.driver("fences").await;
    let proved = driver.prove_fences().await;
    proved.expect("late requests are refused");
    let gone = driver.stat(&path("/roadstead/fence")).await;
    assert!(matches!(gone, Err(StoreError::NotFound(_))), "{gone:?}");
    let all: Vec<StorePath> = (0..20).map(|n| path(&format!("/f/{n}"))).collect();
    for directory in &all {
        put(&driver, &format!("{directory}/link"), "x".into()).await;
    }
    let before = driver.requests();
    let yes = || futures::FutureExt::boxed(std::future::ready(true));
    let gone = driver.remove_fenced(&all, &yes).await.expect("removed");
    assert_eq!(gone, [RemovalOutcome::Removed; 20]);
    assert_eq!(driver.requests() - before, 40);
    let left = driver.scan(&path("/f"), "link", ScanContent::Nothing).await;
    assert_eq!(left.expect("listed"), []);
}

/// Both registries use the same keys, so that each finds the other's files.
pub(crate) async fn keys(store: &dyn Store) {
    let (bucket, driver) = (store.driver("x").await, store.driver("x/some/where").await);
    let link = "/docker/registry/v2/repositories/a/_layers/sha256/00/link";
    put(&driver, link, "x".into()).await;
    let key = path(&format!("/some/where{link}"));
    assert_eq!(bucket.get(&key, 10).await.expect("its key"), "x");
    let staged = stage(&driver, "y".into()).await;
    let key = path(&format!(
        "/some/where/roadstead/uploads/{}",
        staged.staging_key
    ));
    assert_eq!(bucket.get(&key, 10).await.expect("its key"), "y");
}

/// A `rootdirectory` with characters that URLs, headers and XML encode.
const ROOT: &str = "a b+c/é&=(1)'s <x>~";

pub(crate) async fn names(store: &dyn Store) {
    let driver = store.driver(ROOT).await;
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
    }
    put(&driver, "/blobs/link", "content".into()).await;
    assert_eq!(get(&driver, "/blobs/link", UrlMethod::Get).await, "content");
    let names = driver.list(&path("/blobs"), None, 10).await;
    assert_eq!(names.expect("listed").len(), 3);
    driver.remove(&path("/blobs")).await.expect("removed");
    let gone = driver.stat(&path("/blobs")).await;
    assert!(matches!(gone, Err(StoreError::NotFound(_))), "{gone:?}");
}

/// The answer to a client that reads from the store.
async fn get(driver: &ObjectDriver, at: &str, method: UrlMethod) -> String {
    let url = driver
        .redirect(&path(at), method, Duration::from_mins(5))
        .await;
    let url = url.expect("signed").expect("a URL");
    let got = tokio::task::spawn_blocking(move || match method {
        UrlMethod::Get => ureq::get(&url).call()?.body_mut().read_to_string(),
        UrlMethod::Head => {
            let head = ureq::head(&url).call()?;
            let length = head.headers().get("content-length");
            let length = length.and_then(|length| length.to_str().ok());
            Ok(length.unwrap_or_default().to_owned())
        }
    });
    got.await.expect("asked").expect("the store takes the URL")
}

/// A client reads from the store directly, by a signed URL.
pub(crate) async fn signed_urls(store: &dyn Store) {
    let driver = store.driver("signed").await;
    put(&driver, "/a/data", "content".into()).await;
    put(&driver, "/b/data", "other".into()).await;
    assert_eq!(get(&driver, "/a/data", UrlMethod::Get).await, "content");
    assert_eq!(get(&driver, "/a/data", UrlMethod::Head).await, "7");
    let url = driver
        .redirect(&path("/a/data"), UrlMethod::Get, Duration::from_mins(5))
        .await;
    let forged = url.expect("signed").expect("a URL");
    let forged = forged.replace("/a/data", "/b/data");
    let refused = tokio::task::spawn_blocking(move || ureq::get(&forged).call().err());
    let refused = refused.await.expect("asked");
    assert!(
        matches!(refused, Some(ureq::Error::StatusCode(403))),
        "good for one file alone: {refused:?}"
    );
}

/// More names than one answer has.
pub(crate) async fn large_directories(store: &dyn Store) {
    let driver = store.driver("many").await;
    let name = |n: usize| format!("1.{}.{}-x", n / 50, n % 50);
    let writes = (0..300).map(|n| Put {
        path: path(&format!("/tags/{}/link", name(n))),
        content: "x".into(),
    });
    driver.put(writes.collect()).await.expect("written");
    put(&driver, "/tags/1.3/link", "x".into()).await;
    put(&driver, "/tags/1/link", "x".into()).await;
    let mut expected: Vec<String> = (0..300).map(name).collect();
    expected.extend(["1.3".to_owned(), "1".to_owned()]);
    expected.sort();
    for limit in [27, 5000] {
        let (mut all, mut after) = (Vec::<String>::new(), None);
        loop {
            let page = driver.list(&path("/tags"), after.as_deref(), limit).await;
            let page = page.expect("a page");
            let Some(last) = page.last() else { break };
            after = Some(last.name.clone());
            assert!(page.iter().all(|entry| entry.is_directory));
            all.extend(page.into_iter().map(|entry| entry.name));
        }
        assert!(all == expected, "pages of {limit} add up, in byte order");
    }
    driver.remove(&path("/tags")).await.expect("removed");
    let gone = driver.stat(&path("/tags")).await;
    assert!(matches!(gone, Err(StoreError::NotFound(_))));
}

/// Blobs of one segment and of many, small and in parts; and segments that another client removed.
pub(crate) async fn publishing(store: &dyn Store) {
    let driver = store.driver("publishing").await;
    for (n, lengths) in [
        vec![33 * MIB + 1],
        vec![1, 0, 11 * MIB, 7],
        vec![3; 40],
        vec![0],
    ]
    .iter()
    .enumerate()
    {
        let (mut segments, mut total) = (Vec::new(), 0);
        for length in lengths {
            segments.push(stage(&driver, pattern(total, *length)).await);
            total += length;
        }
        // Another node knows nothing of the segments.
        let elsewhere = store.driver("publishing").await;
        let target = path(&format!("/blobs/{n}/data"));
        let published = elsewhere
            .publish(&segments, &target, PublishAttempt::First)
            .await;
        assert_eq!(published.expect("published"), PublishOutcome::New);
        let read = read(driver.open(&target).await.expect("there")).await;
        assert!(read.expect("read") == pattern(0, total), "{lengths:?}");
        let names: Vec<String> = segments
            .into_iter()
            .map(|staged| staged.staging_key)
            .collect();
        driver.discard(&names).await.expect("given up");
    }
    let (first, second) = (
        stage(&driver, pattern(0, 6 * MIB)).await,
        stage(&driver, pattern(0, 6 * MIB)).await,
    );
    let gone = [second.staging_key.clone()];
    let elsewhere = store.driver("publishing").await;
    elsewhere.discard(&gone).await.expect("discarded");
    let target = path("/lost/data");
    let published = driver
        .publish(&[first, second], &target, PublishAttempt::First)
        .await;
    assert!(
        matches!(published, Err(StoreError::Damaged)),
        "{published:?}"
    );
    let there = driver.stat(&target).await;
    assert!(
        matches!(there, Err(StoreError::NotFound(_))),
        "nothing half made: {there:?}"
    );
    abandoned(&driver).await;
}

/// A dropped upload removes its parts.
async fn abandoned(driver: &ObjectDriver) {
    let left = async || {
        let segments = driver.staged(far(), None, 10).await;
        segments.expect("a listing").len()
    };
    let before = left().await;
    let mut stage = driver.stage("case").await.expect("a stage");
    let written = stage.write(vec![pattern(0, 21 * MIB)]).await;
    written.expect("written");
    drop(stage);
    for _ in 0..20 {
        tokio::time::sleep(Duration::from_millis(500)).await;
        if left().await == before {
            return;
        }
    }
    assert_eq!(left().await, before);
}
