//! Replacing a file only if it is not newer than the version seen.

use std::sync::Arc;

use futures::future::{join_all, try_join};

use super::{Fenced, get, is_absent, path, put};
use crate::driver::{Driver, Put};
use crate::{Existing, Expected, FencedPut, FencingToken, FileVersion, StoreError};

const EPOCH: u64 = 7;

fn held(epoch: u64) -> FencingToken<'static> {
    let is_held = &|| true;
    FencingToken { epoch, is_held }
}

fn replacement(put: Put, seen: FileVersion) -> FencedPut {
    let existing = Existing::KeepNewer(seen);
    FencedPut { put, existing }
}

async fn seen(driver: &dyn Driver, at: &str) -> FileVersion {
    let seen = driver.versions(&[path(at)]).await;
    let mut seen = seen.expect("each path has a version");
    seen.pop().expect("one version per path")
}

async fn replace(driver: &dyn Driver, at: &str, seen: FileVersion, content: &str) {
    let put = Put {
        path: path(at),
        content: content.to_owned().into(),
    };
    let replaced = driver.put_fenced(held(EPOCH), vec![replacement(put, seen)]);
    let replaced = replaced.await;
    replaced.expect("a late write is no error");
}

pub(super) async fn conditional_replacement(driver: &dyn Driver, fenced: Fenced) {
    driver.begin_epoch(EPOCH).await.expect("an epoch begins");
    let before = seen(driver, "/t/link").await;
    let written = |at: &str, content: &'static str| Put {
        path: path(at),
        content: content.into(),
    };
    let first = replacement(written("/t/link", "1"), before.clone());
    let both = vec![first, written("/t/index/link", "1").into()];
    let replaced = driver.put_fenced(held(EPOCH), both);
    replaced.await.expect("an absent file is created");
    assert_eq!(get(driver, "/t/link").await, "1");
    assert_eq!(get(driver, "/t/index/link").await, "1");
    replace(driver, "/t/link", before, "0").await;
    assert_eq!(get(driver, "/t/link").await, "1", "a new file stays");

    let one = seen(driver, "/t/link").await;
    replace(driver, "/t/link", one.clone(), "2").await;
    assert_eq!(get(driver, "/t/link").await, "2");
    replace(driver, "/t/link", one.clone(), "late").await;
    assert_eq!(get(driver, "/t/link").await, "2", "a newer file stays");
    put(driver, "/t/link", b"1").await;
    if fenced == Fenced::AtOnce {
        replace(driver, "/t/link", one.clone(), "late").await;
        assert_eq!(get(driver, "/t/link").await, "1", "a revert is newer");
    }
    driver.remove(&path("/t/link")).await.expect("removed");
    replace(driver, "/t/link", one, "3").await;
    assert_eq!(get(driver, "/t/link").await, "3", "created again");
    removal(driver, fenced).await;
    if fenced == Fenced::AtOnce {
        the_later_look_wins(driver).await;
        is_fenced(driver).await;
    }
}

/// Even if the earlier writer writes while the later one is under way.
async fn the_later_look_wins(driver: &dyn Driver) {
    for is_earlier_first in [true, false] {
        let earlier = seen(driver, "/t/both").await;
        let mut later = seen(driver, "/t/both").await;
        // The clock of a file system ticks in steps.
        while later.at() == earlier.at() {
            later = seen(driver, "/t/both").await;
        }
        let mut both = [("earlier", earlier), ("later", later)];
        if !is_earlier_first {
            both.reverse();
        }
        for (content, seen) in both {
            replace(driver, "/t/both", seen, content).await;
        }
        assert_eq!(get(driver, "/t/both").await, "later");
        put(driver, "/t/both", b"as it was").await;
    }
}

async fn removal(driver: &dyn Driver, fenced: Fenced) {
    let link = path("/t/link");
    let before = seen(driver, "/t/link").await;
    if fenced == Fenced::AtOnce {
        put(driver, "/t/link", b"3").await;
        let removed = driver.remove_if(&link, Expected::Version(&before)).await;
        assert!(!removed.expect("no error"), "a rewritten file stays");
    }
    put(driver, "/t/link", b"4").await;
    let removed = driver.remove_if(&link, Expected::Version(&before)).await;
    assert!(!removed.expect("no error"), "a different file stays");
    assert_eq!(get(driver, "/t/link").await, "4");
    let now = seen(driver, "/t/link").await;
    let removed = driver
        .remove_if_held(&link, Expected::Version(&now), &|| false)
        .await;
    assert!(
        matches!(removed, Err(StoreError::Fenced)),
        "a removal needs its lease"
    );
    for is_there in [true, false] {
        let removed = driver.remove_if(&link, Expected::Version(&now)).await;
        assert_eq!(removed.expect("no error"), is_there);
    }
    is_absent(driver.stat(&link)).await;
}

async fn is_fenced(driver: &dyn Driver) {
    let seen = seen(driver, "/t/late").await;
    let put = Put {
        path: path("/t/late"),
        content: "x".into(),
    };
    let late = vec![replacement(put, seen)];
    let late = driver.put_fenced(held(99), late).await;
    assert!(
        matches!(late, Err(StoreError::Fenced)),
        "the epoch is over: {late:?}"
    );
    is_absent(driver.stat(&path("/t/late"))).await;
}

/// Late writers race with one that replaces the file twice.
pub(super) async fn races(driver: Arc<dyn Driver>) {
    const ROUNDS: usize = 10;
    const LATE: usize = 6;
    driver.begin_epoch(EPOCH).await.expect("an epoch begins");
    for round in 0..ROUNDS {
        let mut late = Vec::new();
        for writer in 0..LATE {
            let (driver, before) = (Arc::clone(&driver), seen(&*driver, "/race/link").await);
            let content = format!("late {round} {writer}");
            late.push(async move { replace(&*driver, "/race/link", before, &content).await });
        }
        let late = tokio::spawn(join_all(late));
        let next = Arc::clone(&driver);
        let moved = tokio::spawn(async move {
            let before = seen(&*next, "/race/link").await;
            replace(&*next, "/race/link", before, "first").await;
            let before = seen(&*next, "/race/link").await;
            let last = format!("last {round}");
            replace(&*next, "/race/link", before, &last).await;
        });
        let both = try_join(late, moved).await;
        both.expect("no writer panics");
        let left = get(&*driver, "/race/link").await;
        assert_eq!(left, format!("last {round}"), "the last write stays");
    }
}
