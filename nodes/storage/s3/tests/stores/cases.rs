//! Cases that run against every store.

use std::sync::Mutex;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures::TryStreamExt as _;
use roadstead_config::{S3Parts, S3Settings};
use roadstead_objects::ObjectDriver;
use roadstead_storage_driver::contract::{self, Promises, Removed};
use roadstead_storage_driver::{
    BulkReads as _, Driver, FencedWrites as _, FileStore as _, OpenFile, PublishAttempt,
    PublishOutcome, Put, RemovalOutcome, ScanContent, StagedUpload, StoreError, StorePath,
    UploadStore as _, UrlMethod,
};

use crate::server::Seaweed;

const MIB: usize = 1 << 20;
/// Generous, for busy machines.
const SOON: Duration = Duration::from_secs(30);

pub(crate) fn path(text: &str) -> StorePath {
    text.parse().expect("a path")
}

/// Bytes that depend on their position.
pub(crate) fn pattern(from: usize, length: usize) -> Bytes {
    let byte = |at: usize| (at.wrapping_mul(31) ^ (at >> 8) ^ (at >> 16)).to_le_bytes()[0];
    (from..from + length).map(byte).collect()
}

pub(crate) async fn read(opened: OpenFile) -> Result<Vec<u8>, StoreError> {
    let size = opened.size;
    let mut all = Vec::new();
    let mut stream = opened.object.read(0..size);
    while let Some(piece) = stream.try_next().await? {
        all.extend_from_slice(&piece);
    }
    Ok(all)
}

/// Settings for one root in a bucket.
pub(crate) type Make<'a> = &'a (dyn Fn(&str) -> S3Settings + Sync);

/// The smallest parts that S3 allows, so that small uploads have several.
fn small_parts(make: Make<'_>, root: &str) -> S3Settings {
    S3Settings {
        parts: S3Parts {
            chunk: 5 << 20,
            copy_chunk: 5 << 20,
            copy_threshold: 5 << 20,
            copy_concurrency: 4,
        },
        ..make(root)
    }
}

pub(crate) async fn connect(options: S3Settings) -> ObjectDriver {
    roadstead_s3::connect(&options, None)
        .await
        .expect("a driver")
}

pub(crate) async fn put(driver: &ObjectDriver, at: &str, content: Bytes) {
    let write = Put {
        path: path(at),
        content,
    };
    driver.put(vec![write]).await.expect("written");
}

pub(crate) async fn stage(driver: &ObjectDriver, content: Bytes) -> StagedUpload {
    let mut stage = driver.stage("case").await.expect("a stage");
    for piece in content.chunks(300_000) {
        let piece = content.slice_ref(piece);
        stage.write(vec![piece]).await.expect("written");
    }
    stage.finish().await.expect("finished")
}

pub(crate) fn far() -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_hours(24 * 365 * 200)
}

/// More than the suite asks for.
const STORES: usize = 26;

/// Stores as strict as Amazon's keep more promises than others.
pub(crate) async fn contract(make: Make<'_>, is_strict: bool) {
    contract_with(make, is_strict, true).await;
}

pub(crate) async fn contract_with(make: Make<'_>, is_strict: bool, has_conditions: bool) {
    let mut drivers = Vec::new();
    for n in 0..STORES {
        drivers.push(connect(make(&format!("contract/{n}"))).await);
    }
    let drivers = Mutex::new(drivers);
    let next = || -> Box<dyn Driver> {
        let driver = drivers.lock().expect("not poisoned").pop();
        Box::new(driver.expect("enough"))
    };
    let promises = Promises {
        removed: Removed::MayBreak,
        has_conditions,
        removes_only_what_was_seen: is_strict,
        forgets_empty_directories: is_strict,
        fenced: contract::Fenced::ByExpiry,
        fences_removals: contract::Fenced::ByExpiry,
    };
    contract::check_with(&next, promises).await;
}

/// The store refuses expired requests, and a removal costs a listing and a request per file.
pub(crate) async fn fences(make: Make<'_>) {
    let driver = connect(make("fences")).await;
    driver
        .prove_fences()
        .await
        .expect("expired requests are refused");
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
    // Some stores list a directory for a while after its files are gone.
    let left = driver.scan(&path("/f"), "link", ScanContent::Nothing).await;
    let left = left.expect("listed");
    assert!(left.iter().all(|leaf| leaf.file.is_none()), "{left:?}");
}

/// Both registries use the same keys, so that each finds the other's files.
pub(crate) async fn keys(make: Make<'_>) {
    let (bucket, driver) = (connect(make("")).await, connect(make("/some/where/")).await);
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
    let seen = bucket.list(&path("/some"), None, 10).await;
    assert_eq!(seen.expect("a listing").len(), 1);
}

/// The requests of a push: none for facts that the driver remembers. Returns whether a blob is copied without a lookup.
pub(crate) async fn requests_of_a_push(make: Make<'_>) -> bool {
    let driver = connect(small_parts(make, "requests")).await;
    let push = async |name: &str, length: usize| {
        let before = driver.requests();
        let staged = stage(&driver, pattern(0, length)).await;
        let published = driver
            .publish(
                &[staged],
                &path(&format!("/{name}/data")),
                PublishAttempt::First,
            )
            .await;
        assert_eq!(published.expect("published"), PublishOutcome::New);
        put(&driver, &format!("/{name}/link"), "sha256:0".into()).await;
        driver.requests() - before
    };
    assert_eq!(push("empty", 0).await, 4, "put, head, put, link");
    assert_eq!(
        push("first", MIB).await,
        5,
        "put, head, copy, a test of the copy's condition, link"
    );
    let small = push("small", MIB).await;
    assert!(
        small == 3 || small == 4,
        "put, maybe head, copy, link: {small}"
    );
    assert_eq!(
        push("a-part", 5 * MIB).await,
        small,
        "as much as one part holds is one object"
    );
    let (parts, copies) = (3, 3);
    assert_eq!(
        push("large", 11 * MIB).await - parts - copies,
        6,
        "create, complete, head, create, complete, link"
    );

    let staged = [stage(&driver, pattern(0, MIB)).await];
    let target = path("/small/data");
    let again = driver
        .publish(&staged, &target, PublishAttempt::First)
        .await;
    assert!(
        matches!(
            again,
            Ok(PublishOutcome::Identical | PublishOutcome::Existed)
        ),
        "{again:?}"
    );

    small == 3
}

/// Several segments become one blob in equal parts: copied where a part lies within one segment, joined elsewhere.
pub(crate) async fn joining(make: Make<'_>) {
    let driver = connect(small_parts(make, "joining")).await;
    for (n, lengths) in [
        vec![12 * MIB, 7 * MIB, 3, 0, 5 * MIB],
        vec![5 * MIB, 5 * MIB],
        vec![100, 200],
        vec![0, 9 * MIB],
        vec![1, 6 * MIB],
    ]
    .iter()
    .enumerate()
    {
        let (mut segments, mut total) = (Vec::new(), 0);
        for length in lengths {
            segments.push(stage(&driver, pattern(total, *length)).await);
            total += length;
        }
        // Another node, which did not write the segments.
        let elsewhere = connect(small_parts(make, "joining")).await;
        let target = path(&format!("/{n}/data"));
        let published = elsewhere
            .publish(&segments, &target, PublishAttempt::First)
            .await;
        assert_eq!(published.expect("published"), PublishOutcome::New);
        let read = read(driver.open(&target).await.expect("there")).await;
        assert!(read.expect("read") == pattern(0, total), "{lengths:?}");
        let again = elsewhere
            .publish(&segments, &target, PublishAttempt::First)
            .await;
        assert_eq!(again.expect("again"), PublishOutcome::Existed);
    }
    let (first, second) = (
        stage(&driver, pattern(0, 6 * MIB)).await,
        stage(&driver, pattern(0, 6 * MIB)).await,
    );
    // Another client removed the staged object: the driver still remembers it, and notices when it copies.
    let elsewhere = connect(small_parts(make, "joining")).await;
    let gone = [second.staging_key.clone()];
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
        "nothing half made"
    );
}

/// Publishes in a separate process, which is killed after `until`.
pub(crate) async fn killed<T: std::fmt::Debug + Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
    until: impl Future<Output = ()>,
) {
    let process = tokio::runtime::Builder::new_multi_thread();
    let process = { process }.worker_threads(1).enable_all().build();
    let process = process.expect("a runtime");
    let work = process.spawn(work);
    tokio::select! {
        done = work => panic!("too soon: {done:?}"),
        () = until => {}
    }
    let killed = tokio::task::spawn_blocking(move || process.shutdown_timeout(SOON));
    killed.await.expect("the runtime stops");
}

pub(crate) fn publishing(
    driver: &ObjectDriver,
    segments: &[StagedUpload],
    target: &StorePath,
    attempt: PublishAttempt,
) -> impl Future<Output = Result<PublishOutcome, StoreError>> + Send + use<> {
    let (driver, segments, target) = (driver.clone(), segments.to_vec(), target.clone());
    async move { driver.publish(&segments, &target, attempt).await }
}

/// Each publication is lost while the store copies, and the next one has less to do.
pub(crate) async fn joining_goes_on(make: Make<'_>) {
    let options = |copy_concurrency| {
        let mut options = small_parts(make, "goes-on");
        options.parts.copy_concurrency = copy_concurrency;
        options
    };
    let driver = connect(options(4)).await;
    let (mut segments, mut total) = (Vec::new(), 0);
    for length in [25 * MIB, 25 * MIB, 12 * MIB, 9 * MIB] {
        segments.push(stage(&driver, pattern(total, length)).await);
        total += length;
    }
    let target = path("/goes-on/data");
    for attempt in [PublishAttempt::First, PublishAttempt::Again] {
        let lost = connect(options(1)).await;
        let looks = if attempt == PublishAttempt::First {
            6
        } else {
            7
        };
        killed(publishing(&lost, &segments, &target, attempt), async {
            while lost.requests() < looks + 5 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        })
        .await;
    }
    let last = connect(options(4)).await;
    let published = last
        .publish(&segments, &target, PublishAttempt::Again)
        .await;
    assert_eq!(published.expect("published"), PublishOutcome::New);
    let requests = last.requests();
    assert!(requests < 15 + 8, "{requests} are as many as for all of it");
    let read = read(driver.open(&target).await.expect("there")).await;
    assert!(read.expect("read") == pattern(0, total));
    assert_eq!(driver.sweep(far()).await.expect("swept"), 0);
}

/// A dropped upload removes its parts; a killed process leaves an incomplete segment.
pub(crate) async fn abandoned_uploads(make: Make<'_>) {
    let driver = connect(small_parts(make, "abandoned")).await;
    let begin = async || {
        let mut stage = driver.stage("case").await.expect("a stage");
        let written = stage.write(vec![pattern(0, 11 * MIB)]).await;
        written.expect("written");
        stage
    };
    let left = async || {
        let segments = driver.staged(far(), None, 10).await;
        segments.expect("a listing")
    };
    drop(begin().await);
    let aborted = tokio::time::timeout(SOON, async {
        while !left().await.is_empty() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });
    aborted.await.expect("a dropped stage aborts its upload");
    let killed = Box::leak(begin().await);
    let old = driver.staged(SystemTime::UNIX_EPOCH, None, 10).await;
    assert_eq!(old.expect("a listing"), [""; 0], "none is that old");
    let swept = driver.sweep(far()).await;
    assert_eq!(swept.expect("swept"), 0, "an upload may need the segment");
    let segments = left().await;
    assert_eq!(segments.len(), 1);
    driver.discard(&segments).await.expect("given up");
    assert_eq!(left().await, [""; 0]);
    // More than fits into the window, so that the driver waits for some.
    let late = killed.write(vec![pattern(0, 33 * MIB)]).await;
    assert!(late.is_err(), "a discarded stage refuses writes");
    assert_eq!(left().await, [""; 0]);
}

/// More names than one answer has.
pub(crate) async fn large_directories(make: Make<'_>) {
    let driver = connect(make("many")).await;
    let name = |n: usize| format!("1.{}.{}-x", n / 50, n % 50);
    let writes = (0..1150).map(|n| Put {
        path: path(&format!("/tags/{}/link", name(n))),
        content: "x".into(),
    });
    driver.put(writes.collect()).await.expect("written");
    put(&driver, "/tags/1.3/link", "x".into()).await;
    put(&driver, "/tags/1/link", "x".into()).await;
    let mut expected: Vec<String> = (0..1150).map(name).collect();
    expected.extend(["1.3".to_owned(), "1".to_owned()]);
    expected.sort();
    for limit in [97, 5000] {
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

/// A client reads from the store directly, by a signed URL.
pub(crate) async fn presigned(seaweed: &Seaweed) {
    let driver = seaweed.driver("presigned").await;
    put(&driver, "/a/data", "content".into()).await;
    let (at, valid) = (path("/a/data"), Duration::from_mins(5));
    let url = driver
        .redirect(&at, UrlMethod::Get, valid)
        .await
        .expect("signed")
        .expect("a URL");
    let head = driver
        .redirect(&at, UrlMethod::Head, valid)
        .await
        .expect("signed")
        .expect("a URL");
    let forged = url.replace("/a/data", "/b/data");
    let (got, known, refused) = tokio::task::spawn_blocking(move || {
        (
            ureq::get(&url)
                .call()
                .map(|mut got| got.body_mut().read_to_string()),
            ureq::head(&head).call().map(|got| got.status().as_u16()),
            ureq::get(&forged).call().err(),
        )
    })
    .await
    .expect("asked");
    assert_eq!(got.expect("answered").expect("read"), "content");
    assert_eq!(known.expect("answered"), 200);
    assert!(
        matches!(refused, Some(ureq::Error::StatusCode(403))),
        "good for one file alone: {refused:?}"
    );
    let outside = connect(S3Settings {
        redirect_endpoint: Some("https://images.example.com".to_owned()),
        ..seaweed.options("presigned")
    });
    let url = outside.await.redirect(&at, UrlMethod::Get, valid).await;
    let url = url.expect("signed").expect("a URL");
    assert!(
        url.starts_with(&format!(
            "https://images.example.com/{}/presigned/a/data?",
            roadstead_tests::seaweed::bucket()
        )),
        "{url}"
    );
}
