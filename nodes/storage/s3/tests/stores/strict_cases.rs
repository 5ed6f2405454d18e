//! The driver against the strict store.

use std::time::Duration;

use roadstead_config::S3Settings;
use roadstead_storage_driver::{
    FencedWrites as _, FileStore as _, PublishAttempt, PublishOutcome, StoreError, UploadStore as _,
};

use roadstead_mock_http::{MockServer, Response};

use crate::cases::{self, connect, far, killed, path, pattern, publishing, read, stage};
use crate::names;
use crate::strict::{Refuse, Strict, rules};

const MIB: usize = 1 << 20;
/// Generous, for busy machines.
const SOON: Duration = Duration::from_secs(30);

fn under(options: &S3Settings) -> impl Fn(&str) -> S3Settings {
    |root| S3Settings {
        root: root.to_owned(),
        ..options.clone()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_contract_is_kept() {
    let (_, options) = Strict::start().await;
    cases::contract(&under(&options), true).await;
}

/// A page may be shorter than requested, and names come in another order than keys.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_contract_holds_with_small_pages() {
    for keys in [1, 2, 3] {
        let (strict, options) = Strict::start().await;
        strict.pages_of(keys);
        cases::contract(&under(&options), true).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_directories_are_listed_in_the_order_of_names() {
    let (_, options) = Strict::start().await;
    cases::large_directories(&under(&options)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn parts_are_equal_and_requests_few() {
    let (_, options) = Strict::start().await;
    cases::keys(&under(&options)).await;
    assert!(cases::requests_of_a_push(&under(&options)).await);
    cases::joining(&under(&options)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_that_ignores_the_condition_of_a_copy_is_asked_for_the_blob_first() {
    let (_, options) = Strict::with(rules::GARAGE).await;
    assert!(!cases::requests_of_a_push(&under(&options)).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn names_are_encoded() {
    let (_, options) = Strict::start().await;
    names::encoded(&under(&options)).await;
}

/// The store completes the upload, and the answer is lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_completion_without_an_answer_counts() {
    let (strict, options) = Strict::start().await;
    let driver = connect(options).await;
    strict.lose_completions(1);
    let staged = stage(&driver, pattern(0, 11 * MIB)).await;
    strict.lose_completions(1);
    let target = path("/lost/data");
    let published = driver
        .publish(&[staged], &target, PublishAttempt::First)
        .await;
    assert_eq!(published.expect("published"), PublishOutcome::New);
    let read = read(driver.open(&target).await.expect("there")).await;
    assert!(read.expect("read") == pattern(0, 11 * MIB));
}

/// A dropped upload removes its unfinished parts, at any point.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropped_uploads_are_aborted() {
    let (strict, options) = Strict::start().await;
    let driver = connect(options).await;
    let mut abandoned = driver.stage("case").await.expect("a stage");
    let content = vec![pattern(0, 11 * MIB)];
    abandoned.write(content).await.expect("written");
    assert_eq!(strict.uploads(), 1);
    drop(abandoned);
    none_left(&strict).await;
    let first = stage(&driver, pattern(0, 6 * MIB)).await;
    let second = stage(&driver, pattern(0, 6 * MIB)).await;
    // Another client removed the staging key: the driver still remembers it, and notices when it copies.
    let key = path(&format!("/roadstead/uploads/{}", second.staging_key));
    driver.remove(&key).await.expect("removed");
    let target = path("/docker/registry/v2/blobs/damaged/data");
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
    assert_eq!(driver.sweep(far()).await.expect("swept"), 1);
}

/// The process ends after this many parts were requested, and this many copied.
async fn lost_at<T: std::fmt::Debug + Send + 'static>(
    strict: &Strict,
    (asked, copied): (usize, usize),
    publish: impl Future<Output = T> + Send + 'static,
) {
    killed(publish, async {
        tokio::join!(strict.asked(asked), strict.copied(copied));
    })
    .await;
}

/// Six parts, of which three are copied when the process ends.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_publication_is_continued() {
    let (strict, options) = Strict::start().await;
    let (first, last) = (connect(options.clone()).await, connect(options).await);
    let staged = [stage(&first, pattern(0, 30 * MIB)).await];
    let target = path("/lost/data");
    strict.hold(4..100);
    for (asked, attempt) in [(6, PublishAttempt::First), (9, PublishAttempt::Again)] {
        let publish = publishing(&first, &staged, &target, attempt);
        lost_at(&strict, (asked, 3), publish).await;
        assert_eq!((strict.copies(), strict.uploads()), (3, 1));
    }
    strict.lose_held();
    let published = last.publish(&staged, &target, PublishAttempt::Again).await;
    assert_eq!(published.expect("published"), PublishOutcome::New);
    let looks = "head, segment, uploads, two pages of parts, three copies, segment, complete";
    assert_eq!(last.requests(), 10, "{looks}");
    assert_eq!((strict.copies(), strict.uploads()), (6, 0));
    let read = read(last.open(&target).await.expect("there")).await;
    assert!(read.expect("read") == pattern(0, 30 * MIB));
}

/// One request is paused while it copies; another continues its upload, or begins its own. Both find the blob published.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_publications_of_one_blob_succeed() {
    let (strict, options) = Strict::start().await;
    let (first, second) = (connect(options.clone()).await, connect(options).await);
    let mut asked = 0;
    for (n, held, theirs, ours) in [(0, 4, 6, 3), (1, 1, 4, 4)] {
        let staged = [stage(&first, pattern(n, 30 * MIB)).await];
        let target = path(&format!("/paused/{n}/data"));
        strict.hold(held..100);
        let mut all = Vec::new();
        for (driver, attempt, parts) in [
            (first.clone(), PublishAttempt::First, theirs),
            (second.clone(), PublishAttempt::Again, ours),
        ] {
            let (target, staged) = (target.clone(), staged.clone());
            let publish = async move { driver.publish(&staged, &target, attempt).await };
            all.push(tokio::spawn(publish));
            asked += parts;
            strict.asked(asked).await;
        }
        strict.hold(0..0);
        for published in all {
            let published = published.await.expect("no panic");
            assert_eq!(published.expect("published"), PublishOutcome::New);
        }
        let read = read(second.open(&target).await.expect("there")).await;
        assert!(read.expect("read") == pattern(n, 30 * MIB));
        asked = strict.all_asked();
    }
}

/// The second of 10 and 5 MiB is as long as the second of three of 5 MiB, and has other bytes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upload_with_another_part_size_is_not_continued() {
    let (strict, options) = Strict::start().await;
    let mut larger = options.clone();
    larger.parts.copy_chunk = 10 << 20;
    let (theirs, ours) = (connect(larger).await, connect(options).await);
    let staged = [stage(&ours, pattern(0, 15 * MIB)).await];
    for held in [1..2, 2..3] {
        let target = path(&format!("/cut/{}/data", held.start));
        strict.hold(held);
        let (asked, copies) = (strict.all_asked(), strict.copies());
        let publish = publishing(&theirs, &staged, &target, PublishAttempt::First);
        lost_at(&strict, (asked + 2, copies + 1), publish).await;
        let left = strict.uploads();
        strict.lose_held();
        let published = ours.publish(&staged, &target, PublishAttempt::Again).await;
        assert_eq!(published.expect("published"), PublishOutcome::New);
        let read = read(ours.open(&target).await.expect("there")).await;
        assert!(read.expect("read") == pattern(0, 15 * MIB));
        assert_eq!(strict.uploads(), left, "theirs is left alone");
    }
}

/// An upload that cannot be completed is not continued forever.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upload_that_cannot_be_completed_is_begun_again() {
    let (strict, options) = Strict::start().await;
    let driver = connect(options).await;
    let staged = [stage(&driver, pattern(0, 15 * MIB)).await];
    let target = path("/refused/data");
    strict.hold(2..100);
    let publish = publishing(&driver, &staged, &target, PublishAttempt::First);
    lost_at(&strict, (3, 1), publish).await;
    strict.lose_held();
    for refuse in [Refuse::Unknown, Refuse::Broken] {
        let uploads = strict.uploads();
        strict.refuse_completions_of_all_begun(refuse);
        let published = driver
            .publish(&staged, &target, PublishAttempt::Again)
            .await;
        assert_eq!(
            published.expect("published"),
            PublishOutcome::New,
            "{refuse:?}"
        );
        assert_eq!(strict.uploads(), uploads, "the bad one is left, no other");
        let read = read(driver.open(&target).await.expect("there")).await;
        assert!(read.expect("read") == pattern(0, 15 * MIB));
        driver.remove(&target).await.expect("removed");
    }
}

async fn none_left(strict: &Strict) {
    let gone = tokio::time::timeout(SOON, async {
        while strict.uploads() > 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
    gone.await
        .expect("the store is told that nothing will come");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fences_hold() {
    let (_, options) = Strict::start().await;
    cases::fences(&under(&options)).await;
}

/// A store that accepts every request cannot fence late writes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_that_accepts_expired_requests_is_detected() {
    let store = accepts_everything();
    let (_, options) = Strict::start().await;
    let options = S3Settings {
        endpoint: Some(store.url()),
        ..options
    };
    let proved = connect(options).await.prove_fences().await;
    let error = proved.expect_err("nothing is refused").to_string();
    assert!(error.contains("have expired"), "{error}");
}

fn accepts_everything() -> MockServer {
    MockServer::start(|_| {
        Response::new(200)
            .header("Date", "Sat, 21 Nov 2026 20:00:00 GMT")
            .body("<ListBucketResult></ListBucketResult>")
    })
}
