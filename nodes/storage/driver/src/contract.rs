//! The contract of all drivers, as one test suite. Panics with an explanation where a driver breaks it.

#![expect(
    clippy::panic,
    reason = "a suite of assertions, which only tests compile"
)]

mod bulk;
mod creating;
mod ensured;
mod fencing;
mod removing;
mod replacing;
mod uploads;

use std::future::Future;

use bytes::Bytes;

use crate::driver::{DirectoryEntry, Driver, Put};
use crate::{StoreError, StorePath};

/// How a reader sees a file that is removed while it reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Removed {
    /// The reader gets all of it.
    Stays,
    /// The reader gets all of it, or an error.
    MayBreak,
}

/// Promises that only some stores make.
#[derive(Debug, Clone, Copy)]
pub struct Promises {
    pub removed: Removed,
    /// Conditions on writes work: of several concurrent `put_new`, for example, exactly one returns true.
    pub has_conditions: bool,
    /// A conditional removal never removes a newer file that a concurrent writer put there.
    pub removes_only_what_was_seen: bool,
    /// A directory without files is not listed.
    pub forgets_empty_directories: bool,
    /// Late writes.
    pub fenced: Fenced,
    /// Late removals.
    pub fences_removals: Fenced,
}

/// How the store fences late writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fenced {
    /// By the store's content.
    AtOnce,
    /// By the expiry of requests.
    ByExpiry,
}

/// Runs the whole suite; `make` returns an empty store each time.
pub async fn check(make: &(dyn Fn() -> Box<dyn Driver> + Sync)) {
    let all = Promises {
        removed: Removed::Stays,
        has_conditions: true,
        removes_only_what_was_seen: true,
        forgets_empty_directories: true,
        fenced: Fenced::AtOnce,
        fences_removals: Fenced::AtOnce,
    };
    check_with(make, all).await;
}

/// Runs the whole suite against a store with these promises.
pub async fn check_with(make: &(dyn Fn() -> Box<dyn Driver> + Sync), promises: Promises) {
    small_files(&*make()).await;
    ensured::small_files(&*make()).await;
    if promises.has_conditions {
        creating::small_files(&*make()).await;
        creating::races(&*make()).await;
        creating::races_under_an_epoch(&*make()).await;
        creating::under_an_epoch(&*make(), promises.fenced).await;
        replacing::conditional_replacement(&*make(), promises.fenced).await;
        replacing::races(make().into()).await;
    }
    absence(&*make()).await;
    listing(&*make()).await;
    removing::removal(&*make()).await;
    uploads::staging(&*make()).await;
    uploads::publishing(&*make()).await;
    uploads::publishing_damaged_segments(&*make()).await;
    uploads::replacing_damage(&*make()).await;
    uploads::reading(&*make(), promises.removed).await;
    atomicity(make()).await;
    removing::racing_removals(make()).await;
    removing::conditional_removal(&*make()).await;
    removing::removal_of_files(&*make()).await;
    removing::removal_of_many(&*make()).await;
    bulk::of_directories(&*make()).await;
    fencing::writes(&*make(), promises.fenced).await;
    fencing::removals(make().into(), promises.fences_removals).await;
    if promises.forgets_empty_directories {
        removing::empty_directories(&*make()).await;
    }
    if promises.removes_only_what_was_seen {
        removing::racing_replacements(&*make()).await;
    }
}

fn path(text: &str) -> StorePath {
    text.parse().expect("a path")
}

async fn put(driver: &dyn Driver, at: &str, content: &'static [u8]) {
    driver
        .put(vec![Put {
            path: path(at),
            content: content.into(),
        }])
        .await
        .expect("a small file is written");
}

async fn get(driver: &dyn Driver, at: &str) -> Bytes {
    driver
        .get(&path(at), 1 << 20)
        .await
        .expect("a small file is read")
}

async fn is_absent<T>(what: impl Future<Output = Result<T, StoreError>>) {
    assert!(
        matches!(what.await, Err(StoreError::NotFound(_))),
        "an absent path is NotFound"
    );
}

async fn small_files(driver: &dyn Driver) {
    put(driver, "/a/b/c", b"one").await;
    assert_eq!(get(driver, "/a/b/c").await, "one");
    put(driver, "/a/b/c", b"another").await;
    assert_eq!(
        get(driver, "/a/b/c").await,
        "another",
        "a second put replaces the first"
    );
    put(driver, "/a/empty", b"").await;
    assert_eq!(get(driver, "/a/empty").await, "");
    let stat = driver.stat(&path("/a/b/c")).await.expect("stat of a file");
    assert_eq!((stat.size, stat.is_directory), (7, false));
    assert!(
        driver
            .stat(&path("/a/b"))
            .await
            .expect("stat of a directory")
            .is_directory
    );
    let limited = driver.get(&path("/a/b/c"), 6).await;
    assert!(
        matches!(limited, Err(StoreError::TooLarge { limit: 6, .. })),
        "a limit is kept"
    );
    assert_eq!(
        driver
            .get(&path("/a/b/c"), 7)
            .await
            .expect("just as large as the limit"),
        "another"
    );
    driver
        .settle(&[path("/a/b/c"), path("/a/empty")])
        .await
        .expect("existing files can be settled");
    let many = (0..20)
        .map(|n| Put {
            path: path(&format!("/many/{n}/x")),
            content: "x".into(),
        })
        .collect();
    driver.put(many).await.expect("many at once");
    assert_eq!(get(driver, "/many/19/x").await, "x");
}

async fn absence(driver: &dyn Driver) {
    let nowhere = path("/no/where");
    is_absent(driver.stat(&nowhere)).await;
    is_absent(driver.get(&nowhere, 10)).await;
    is_absent(driver.open(&nowhere)).await;
    is_absent(driver.remove(&nowhere)).await;
    is_absent(driver.settle(std::slice::from_ref(&nowhere))).await;
    is_absent(driver.list(&nowhere, None, 10)).await;
    put(driver, "/file", b"x").await;
    is_absent(driver.get(&path("/file/below"), 10)).await;
    is_absent(driver.get(&path("/fil"), 10)).await;
    put(driver, "/dir/file", b"x").await;
    is_absent(driver.get(&path("/dir"), 10)).await;
    assert!(driver.open_staged("nothing").await.is_err());
    driver
        .discard(&["nothing".to_owned()])
        .await
        .expect("discarding an absent stage is no error");
}

async fn listing(driver: &dyn Driver) {
    for name in ["b", "a-b", "a/x", "a.b", "a0", "c/d/e"] {
        put(driver, &format!("/l/{name}"), b"").await;
    }
    let all = driver
        .list(&path("/l"), None, 100)
        .await
        .expect("a listing");
    let entry = |name: &str, is_directory| DirectoryEntry {
        name: name.to_owned(),
        is_directory,
    };
    let expected = [
        entry("a", true),
        entry("a-b", false),
        entry("a.b", false),
        entry("a0", false),
        entry("b", false),
        entry("c", true),
    ];
    assert_eq!(all, expected, "names in byte order, each once");
    for limit in 1..7 {
        let mut pages = Vec::new();
        let mut after: Option<String> = None;
        loop {
            let page = driver
                .list(&path("/l"), after.as_deref(), limit)
                .await
                .expect("a page");
            let Some(last) = page.last() else { break };
            assert!(page.len() <= limit, "a page is no longer than asked for");
            after = Some(last.name.clone());
            pages.extend(page);
        }
        assert_eq!(pages, expected, "pages of {limit} add up");
    }
    assert_eq!(
        driver
            .list(&path("/l"), Some("zzz"), 5)
            .await
            .expect("behind the end"),
        []
    );
    assert_eq!(
        driver
            .list(&path("/l"), None, 0)
            .await
            .expect("a page of size 0"),
        []
    );
}

/// A reader always sees the complete content of one writer.
async fn atomicity(driver: Box<dyn Driver>) {
    let driver: std::sync::Arc<dyn Driver> = driver.into();
    let target = path("/atomic/x");
    driver
        .put(vec![Put {
            path: target.clone(),
            content: vec![b'0'; 5000].into(),
        }])
        .await
        .expect("first");
    let writers = (0..4_u8).map(|n| {
        let (driver, target) = (std::sync::Arc::clone(&driver), target.clone());
        tokio::spawn(async move {
            for _ in 0..50 {
                let content = vec![b'a' + n; 5000].into();
                driver
                    .put(vec![Put {
                        path: target.clone(),
                        content,
                    }])
                    .await
                    .expect("written");
            }
        })
    });
    let writers: Vec<_> = writers.collect();
    while !writers.iter().all(tokio::task::JoinHandle::is_finished) {
        let read = driver
            .get(&target, 1 << 20)
            .await
            .expect("the file always exists");
        assert_eq!(read.len(), 5000, "never half a file");
        assert!(read.iter().all(|b| *b == read[0]), "never a mix of two");
        tokio::task::yield_now().await;
    }
    for writer in writers {
        writer.await.expect("no writer failed");
    }
}
