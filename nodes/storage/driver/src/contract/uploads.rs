//! Staging, publishing and reading of blobs.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures::StreamExt as _;

use super::{Removed, is_absent, path, put};
use crate::StoreError;
use crate::driver::{Driver, OpenFile, PublishAttempt, PublishOutcome, StagedUpload};

/// Pieces of odd sizes, `length` bytes in all; each byte depends on its position.
fn pieces(from: usize, length: usize) -> Vec<Bytes> {
    let content: Vec<u8> = (from..from + length).map(byte).collect();
    content.chunks(977).map(Bytes::copy_from_slice).collect()
}

fn byte(at: usize) -> u8 {
    (at.wrapping_mul(31) ^ (at >> 8)).to_le_bytes()[0]
}

async fn stage(driver: &dyn Driver, from: usize, length: usize) -> StagedUpload {
    let mut stage = driver.stage("contract").await.expect("a stage");
    let pieces = pieces(from, length);
    let (first, second) = pieces.split_at(pieces.len() / 2);
    stage.write(first.to_vec()).await.expect("a write");
    stage.write(Vec::new()).await.expect("a write of nothing");
    stage.write(second.to_vec()).await.expect("a write");
    let staged = stage.finish().await.expect("finished");
    assert_eq!(staged.length, length as u64);
    staged
}

async fn content(opened: OpenFile, range: std::ops::Range<u64>) -> Vec<u8> {
    let mut stream = opened.object.read(range);
    let mut all = Vec::new();
    while let Some(piece) = stream.next().await {
        all.extend_from_slice(&piece.expect("a piece"));
    }
    all
}

/// Whether these are the bytes of [`pieces`] from this position.
fn is_pattern(bytes: &[u8], from: usize) -> bool {
    bytes
        .iter()
        .enumerate()
        .all(|(at, read)| *read == byte(from + at))
}

async fn staging_keys(driver: &dyn Driver) -> Vec<String> {
    let future = SystemTime::UNIX_EPOCH + Duration::from_hours(24 * 365 * 200);
    driver
        .staged(future, None, 100)
        .await
        .expect("a listing of staged uploads")
}

pub(super) async fn staging(driver: &dyn Driver) {
    let staged = stage(driver, 0, 100_000).await;
    let opened = driver
        .open_staged(&staged.staging_key)
        .await
        .expect("staged bytes can be read");
    assert_eq!(opened.size, 100_000);
    let read = content(opened, 0..100_000).await;
    assert!(is_pattern(&read, 0), "staged bytes come back");
    assert_eq!(staging_keys(driver).await, [staged.staging_key.as_str()]);
    assert_eq!(
        driver
            .staged(SystemTime::UNIX_EPOCH, None, 10)
            .await
            .expect("no stage is that old"),
        [""; 0]
    );
    let other = stage(driver, 0, 5).await;
    assert_ne!(
        other.staging_key, staged.staging_key,
        "each stage has a key of its own"
    );
    driver
        .discard(&[staged.staging_key, other.staging_key])
        .await
        .expect("discarded");
    assert_eq!(staging_keys(driver).await, [""; 0]);
    let mut abandoned = driver.stage("abandoned").await.expect("a stage");
    abandoned.write(pieces(0, 10)).await.expect("a write");
    drop(abandoned);
    for _ in 0..1000 {
        if staging_keys(driver).await.is_empty() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    panic!("an abandoned stage takes its bytes with it");
}

pub(super) async fn publishing(driver: &dyn Driver) {
    for parts in 0..4_usize {
        let target = path(&format!("/deep/er/{parts}/data"));
        let mut staged = Vec::new();
        for part in 0..parts {
            staged.push(stage(driver, part * 70_000, 70_000).await);
        }
        let published = driver
            .publish(&staged, &target, PublishAttempt::First)
            .await;
        assert_eq!(published.expect("published"), PublishOutcome::New);
        let opened = driver
            .open(&target)
            .await
            .expect("a published blob can be read");
        let size = opened.size;
        assert_eq!(size, parts as u64 * 70_000);
        let read = content(opened, 0..size).await;
        assert!(is_pattern(&read, 0), "{parts} parts in their order");
        let again: Vec<StagedUpload> = match parts {
            0 => Vec::new(),
            _ => vec![stage(driver, 0, parts * 70_000).await],
        };
        let published = driver.publish(&again, &target, PublishAttempt::First).await;
        let published = published.expect("published again");
        assert!(
            matches!(
                published,
                PublishOutcome::Existed | PublishOutcome::Identical
            ),
            "{published:?}"
        );
    }
}

pub(super) async fn publishing_damaged_segments(driver: &dyn Driver) {
    let target = path("/deep/lost/data");
    let lost = StagedUpload {
        staging_key: "contract.lost".to_owned(),
        length: 3,
    };
    let published = driver
        .publish(&[lost], &target, PublishAttempt::First)
        .await;
    assert!(
        matches!(published, Err(StoreError::Damaged)),
        "missing parts are damage"
    );
    is_absent(driver.stat(&target)).await;
    let short = StagedUpload {
        length: 9,
        ..stage(driver, 0, 5).await
    };
    let published = driver
        .publish(&[short], &target, PublishAttempt::First)
        .await;
    assert!(
        matches!(published, Err(StoreError::Damaged)),
        "short parts are damage"
    );
    is_absent(driver.stat(&target)).await;
    let torn = path("/torn/data");
    put(
        driver,
        torn.as_str(),
        b"what a crash of another registry left",
    )
    .await;
    let whole = stage(driver, 0, 70_000).await;
    assert_eq!(
        driver
            .publish(&[whole], &torn, PublishAttempt::First)
            .await
            .expect("replaced"),
        PublishOutcome::Replaced
    );
    assert_eq!(driver.stat(&torn).await.expect("there").size, 70_000);
}

/// A target of the right length with other bytes.
pub(super) async fn replacing_damage(driver: &dyn Driver) {
    for parts in 1..3_usize {
        let (target, length) = (path(&format!("/damaged/{parts}/data")), parts * 70_000);
        let wrong = [stage(driver, 1, length).await];
        let published = driver.publish(&wrong, &target, PublishAttempt::First);
        published.await.expect("published");
        let mut staged = Vec::new();
        for part in 0..parts {
            staged.push(stage(driver, part * 70_000, 70_000).await);
        }
        let kept = driver
            .publish(&staged, &target, PublishAttempt::First)
            .await;
        assert_eq!(
            kept.expect("kept"),
            PublishOutcome::Existed,
            "other bytes are not identical"
        );

        let lost = [StagedUpload {
            staging_key: "contract.lost".to_owned(),
            length: length as u64,
        }];
        let failed = driver
            .publish(&lost, &target, PublishAttempt::Replace)
            .await;
        assert!(matches!(failed, Err(StoreError::Damaged)), "{failed:?}");
        let sizes = driver.settle(std::slice::from_ref(&target)).await;
        assert_eq!(
            sizes.expect("a failed replacement removes nothing"),
            [length as u64]
        );

        let replaced = driver
            .publish(&staged, &target, PublishAttempt::Replace)
            .await;
        assert_eq!(replaced.expect("replaced"), PublishOutcome::Replaced);
        let opened = driver.open(&target).await.expect("there");
        let read = content(opened, 0..length as u64).await;
        assert!(is_pattern(&read, 0), "{parts} parts replace the damage");
    }
}

pub(super) async fn reading(driver: &dyn Driver, removed: Removed) {
    let length = 1_000_003_usize;
    let staged = stage(driver, 0, length).await;
    let target = path("/read/data");
    driver
        .publish(&[staged], &target, PublishAttempt::First)
        .await
        .expect("published");
    let end = length as u64;
    let piece = 256 * 1024;
    for range in [
        0..end,
        0..1,
        end - 1..end,
        piece - 1..piece + 1,
        12_345..987_654,
        5..5,
        piece..2 * piece,
    ] {
        let opened = driver.open(&target).await.expect("open");
        let read = content(opened, range.clone()).await;
        assert_eq!(
            read.len() as u64,
            range.end - range.start,
            "{range:?} has its length"
        );
        let first = usize::try_from(range.start).expect("small");
        assert!(is_pattern(&read, first), "{range:?} has its bytes");
    }
    let opened = driver.open(&target).await.expect("open");
    driver.remove(&target).await.expect("removed while open");
    let mut stream = opened.object.read(0..end);
    let mut read = Vec::new();
    while let Some(piece) = stream.next().await {
        match piece {
            Ok(piece) => read.extend_from_slice(&piece),
            Err(_) if removed == Removed::MayBreak => return,
            Err(error) => panic!("an open file stays readable: {error}"),
        }
    }
    assert_eq!(read.len(), length, "a stream without an error is whole");
    assert!(is_pattern(&read, 0), "the stream has the file's bytes");
}
