//! Removals, and conditional removals.

use super::{get, is_absent, path, put};
use crate::StoreError;
use crate::driver::{Driver, Expected, Put};

/// Rounds of a race between a conditional removal and a new write, which must never be undone.
const RACES: usize = 50;

pub(super) async fn conditional_removal(driver: &dyn Driver) {
    let file = path("/a/t/current/link");
    let removed = driver.remove_if(&file, Expected::Content(b"old")).await;
    assert!(!removed.expect("no error"), "an absent file is skipped");
    put(driver, "/a/t/current/link", b"new").await;
    for other in [b"old".as_slice(), b"new and more", b"ne", b""] {
        let removed = driver.remove_if(&file, Expected::Content(other)).await;
        assert!(
            !removed.expect("no error"),
            "a file with other content stays"
        );
    }
    assert_eq!(get(driver, "/a/t/current/link").await, "new");
    let removed = driver.remove_if(&file, Expected::Content(b"new")).await;
    assert!(removed.expect("no error"), "a matching file is removed");
    is_absent(driver.stat(&file)).await;
}

pub(super) async fn removal_of_files(driver: &dyn Driver) {
    for file in ["/files/a", "/files/ab", "/files/b"] {
        put(driver, file, b"record").await;
    }

    let files = ["/files/a", "/files/absent", "/files/b"].map(path);
    for some in [&files[..], &files[..1], &[]] {
        driver
            .remove_files(some)
            .await
            .expect("an absent file is no error");
    }

    for file in &files {
        is_absent(driver.stat(file)).await;
    }
    assert_eq!(get(driver, "/files/ab").await, "record");
}

/// Like the tags of a deleted manifest.
pub(super) async fn removal_of_many(driver: &dyn Driver) {
    let directory = |name: &str| path(&format!("/many/{name}"));
    for (name, content) in [("a", "old"), ("b", "new"), ("c", "old"), ("d", "older")] {
        for file in ["current/link", "index/x/link"] {
            put(driver, &format!("/many/{name}/{file}"), content.as_bytes()).await;
        }
    }
    put(driver, "/many/e/index/x/link", b"old").await;
    let all = ["a", "b", "c", "d", "e", "f"].map(directory);
    let mut removed = [false; 6];
    let removal = driver.remove_each_if(
        &all,
        "current/link",
        b"old",
        "index",
        &|| false,
        &mut removed,
    );
    assert!(
        matches!(removal.await, Err(StoreError::Fenced)),
        "a removal needs its lease"
    );
    assert_eq!(get(driver, "/many/a/current/link").await, "old");

    let removal = driver.remove_each_if(
        &all,
        "current/link",
        b"old",
        "index",
        &|| true,
        &mut removed,
    );
    removal.await.expect("remove_each_if succeeds");
    assert_eq!(removed, [true, false, true, false, false, false]);
    for name in ["a", "c"] {
        for file in ["current/link", "index/x/link"] {
            is_absent(driver.stat(&path(&format!("/many/{name}/{file}")))).await;
        }
    }
    assert_eq!(get(driver, "/many/b/current/link").await, "new");
    assert_eq!(get(driver, "/many/d/index/x/link").await, "older");
    assert_eq!(get(driver, "/many/e/index/x/link").await, "old");
}

pub(super) async fn empty_directories(driver: &dyn Driver) {
    put(driver, "/a/t/current/link", b"one").await;
    put(driver, "/a/u/link", b"two").await;
    driver.prune(&path("/a/t")).await.expect("no error");
    assert_eq!(get(driver, "/a/t/current/link").await, "one");
    let removed = driver
        .remove_if(&path("/a/t/current/link"), Expected::Content(b"one"))
        .await;
    assert!(removed.expect("the link is removed"));
    driver.prune(&path("/a/t")).await.expect("a pruning");
    driver.prune(&path("/a/t")).await.expect("a repetition");
    let left = driver.list(&path("/a"), None, 10).await;
    let left: Vec<String> = left
        .expect("a directory")
        .into_iter()
        .map(|entry| entry.name)
        .collect();
    assert_eq!(left, ["u"]);
}

pub(super) async fn racing_replacements(driver: &dyn Driver) {
    let file = path("/r/link");
    for race in 0..RACES {
        put(driver, "/r/link", b"old").await;
        let (removed, ()) = futures::future::join(
            driver.remove_if(&file, Expected::Content(b"old")),
            put(driver, "/r/link", b"new"),
        )
        .await;
        removed.expect("no error");
        assert_eq!(get(driver, "/r/link").await, "new", "race {race}");
        put(driver, "/r/link", b"old").await;
        let directory = [path("/r")];
        let (removed, ()) = futures::future::join(
            driver.remove_each_if(&directory, "link", b"old", "index", &|| true, &mut [false]),
            put(driver, "/r/link", b"new"),
        )
        .await;
        removed.expect("no error");
        assert_eq!(get(driver, "/r/link").await, "new", "race {race} of many");
    }
}

pub(super) async fn removal(driver: &dyn Driver) {
    put(driver, "/r/one", b"1").await;
    put(driver, "/r/tree/x/y", b"2").await;
    put(driver, "/r/tree/z", b"3").await;
    put(driver, "/r/tree-beside", b"4").await;
    driver
        .remove(&path("/r/tree"))
        .await
        .expect("a tree is removed");
    is_absent(driver.stat(&path("/r/tree"))).await;
    is_absent(driver.get(&path("/r/tree/x/y"), 10)).await;
    assert_eq!(get(driver, "/r/tree-beside").await, "4", "neighbours stay");
    driver
        .remove(&path("/r/one"))
        .await
        .expect("a file is removed");
    is_absent(driver.get(&path("/r/one"), 10)).await;
    put(driver, "/r/tree/x/y", b"5").await;
    assert_eq!(
        get(driver, "/r/tree/x/y").await,
        "5",
        "a removed path can be written again"
    );
}

/// An acknowledged write stays until a later removal.
pub(super) async fn racing_removals(driver: Box<dyn Driver>) {
    let driver: std::sync::Arc<dyn Driver> = driver.into();
    let (tree, leaf) = (path("/race/tree"), path("/race/tree/sub/leaf"));
    let remover = {
        let (driver, tree) = (std::sync::Arc::clone(&driver), tree.clone());
        tokio::spawn(async move {
            for _ in 0..100 {
                match driver.remove(&tree).await {
                    Ok(()) | Err(StoreError::NotFound(_)) => tokio::task::yield_now().await,
                    Err(error) => panic!("a removal failed: {error}"),
                }
            }
        })
    };
    for _ in 0..100 {
        driver
            .put(vec![Put {
                path: leaf.clone(),
                content: "x".into(),
            }])
            .await
            .expect("written into a vanishing tree");
    }
    remover.await.expect("no removal failed");
    driver
        .put(vec![Put {
            path: leaf.clone(),
            content: "last".into(),
        }])
        .await
        .expect("written");
    assert_eq!(
        driver
            .get(&leaf, 10)
            .await
            .expect("nothing was removed since"),
        "last"
    );
}
