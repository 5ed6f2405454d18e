//! Writes under epochs, and fenced removals.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::{Fenced, get, is_absent, path, put};
use crate::driver::{Driver, Put};
use crate::{Existing, FencedPut, FencingToken, RemovalOutcome, StoreError};

fn held(epoch: u64) -> FencingToken<'static> {
    let is_held = &|| true;
    FencingToken { epoch, is_held }
}

fn link(at: &str, content: &'static str, existing: Existing) -> FencedPut {
    let (path, content) = (path(at), content.into());
    let put = Put { path, content };
    FencedPut { put, existing }
}

pub(super) async fn writes(driver: &dyn Driver, fenced: Fenced) {
    for epoch in [7, 8, 8] {
        driver.begin_epoch(epoch).await.expect("an epoch begins");
    }
    let both = vec![
        link("/f/one", "1", Existing::Replace),
        link("/f/g/two", "2", Existing::Replace),
    ];
    let written = driver.put_fenced(held(7), both).await;
    written.expect("a write under an epoch succeeds");
    assert_eq!(
        (get(driver, "/f/one").await, get(driver, "/f/g/two").await),
        ("1".into(), "2".into())
    );
    let ensured = driver
        .put_fenced(held(7), vec![link("/f/one", "1", Existing::KeepEqual)])
        .await;
    ensured.expect("an equal file may stay");
    let ensured = driver
        .put_fenced(held(7), vec![link("/f/one", "3", Existing::KeepEqual)])
        .await;
    ensured.expect("a different file is replaced");
    assert_eq!(get(driver, "/f/one").await, "3");
    if fenced == Fenced::ByExpiry {
        return by_expiry(driver).await;
    }
    let mut epochs = driver.epochs().await.expect("epochs are listed");
    epochs.sort_unstable();
    assert_eq!(epochs, [7, 8]);
    let wait = driver.end_epochs(&[7, 99]).await;
    assert_eq!(wait.expect("epochs end"), Duration::ZERO);
    assert_eq!(driver.epochs().await.expect("epochs are listed"), [8]);
    for epoch in [7, 9] {
        for existing in [Existing::Replace, Existing::KeepEqual] {
            for at in ["/f/late", "/f/one"] {
                let write = vec![link(at, "x", existing.clone())];
                let late = driver.put_fenced(held(epoch), write).await;
                assert!(
                    matches!(late, Err(StoreError::Fenced)),
                    "epoch {epoch} is over: {late:?}"
                );
            }
        }
    }
    is_absent(driver.stat(&path("/f/late"))).await;
    assert_eq!(get(driver, "/f/one").await, "3");
    let write = vec![link("/f/late", "8", Existing::Replace)];
    let others = driver.put_fenced(held(8), write).await;
    others.expect("other epochs go on");
}

async fn by_expiry(driver: &dyn Driver) {
    let is_held = &|| false;
    let lost = FencingToken { epoch: 7, is_held };
    for existing in [Existing::Replace, Existing::KeepEqual] {
        let write = vec![link("/f/late", "x", existing)];
        let late = driver.put_fenced(lost, write).await;
        assert!(
            matches!(late, Err(StoreError::Fenced)),
            "the lease is over: {late:?}"
        );
    }
    is_absent(driver.stat(&path("/f/late"))).await;
    let wait = driver
        .end_epochs(&[])
        .await
        .expect("signed requests expire");
    assert!(
        !wait.is_zero(),
        "requests that were signed before may still come"
    );
}

pub(super) async fn removals(driver: Arc<dyn Driver>, fenced: Fenced) {
    let all = ["/r/a", "/r/absent", "/r/b"].map(path);
    for at in ["/r/a/data", "/r/b/deep/er/link", "/r/b/link", "/r/c/link"] {
        put(&*driver, at, b"old").await;
    }
    let no = || std::future::ready(false).boxed();
    let fenced_off = driver.remove_fenced(&all, &no).await;
    assert!(
        matches!(fenced_off, Err(StoreError::Fenced)),
        "the caller may not remove: {fenced_off:?}"
    );
    assert_eq!(get(&*driver, "/r/a/data").await, "old");
    let yes = || std::future::ready(true).boxed();
    let gone = driver.remove_fenced(&all, &yes).await;
    assert_eq!(
        gone.expect("directories are removed"),
        [RemovalOutcome::Removed; 3]
    );
    for at in ["/r/a/data", "/r/b/deep/er/link", "/r/b/link"] {
        is_absent(driver.stat(&path(at))).await;
    }
    assert_eq!(get(&*driver, "/r/c/link").await, "old", "a neighbour stays");
    if fenced == Fenced::ByExpiry {
        return;
    }
    // A remover is paused after its check. Meanwhile its successor removes the same directories, and a push writes to one
    // again.
    put(&*driver, "/r/a/data", b"old").await;
    put(&*driver, "/r/b/link", b"old").await;
    let meanwhile = Arc::clone(&driver);
    let paused = move || -> BoxFuture<'static, bool> {
        let driver = Arc::clone(&meanwhile);
        async move {
            let yes = || std::future::ready(true).boxed();
            let gone = driver
                .remove_fenced(&["/r/a", "/r/b"].map(path), &yes)
                .await;
            assert_eq!(
                gone.expect("the successor removes"),
                [RemovalOutcome::Removed; 2]
            );
            put(&*driver, "/r/a/data", b"new").await;
            true
        }
        .boxed()
    };
    let gone = driver.remove_fenced(&all, &paused).await;
    let left = [
        RemovalOutcome::NotEmpty,
        RemovalOutcome::Removed,
        RemovalOutcome::Removed,
    ];
    assert_eq!(gone.expect("the old files are gone"), left);
    assert_eq!(
        get(&*driver, "/r/a/data").await,
        "new",
        "a rewritten file stays"
    );
}
