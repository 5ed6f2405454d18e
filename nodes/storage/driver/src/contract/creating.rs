//! Creating a file only if none exists: `put_new`, and `put_fenced` with `Existing::Keep`.

use futures::future::join_all;

use super::{Fenced, get, is_absent, path, put};
use crate::driver::{Driver, Put};
use crate::{Existing, FencedPut, FencingToken, StoreError};

const RACES: usize = 20;
const WRITERS: usize = 8;

pub(super) async fn small_files(driver: &dyn Driver) {
    let write = |content: &'static [u8]| Put {
        path: path("/new/in/a/directory"),
        content: content.into(),
    };
    let made = driver.put_new(write(b"first")).await;
    assert!(made.expect("put_new succeeds"), "the path was free");
    let made = driver.put_new(write(b"second")).await;
    assert!(!made.expect("put_new succeeds"), "the file exists");
    assert_eq!(get(driver, "/new/in/a/directory").await, "first");
    put(driver, "/new/in/a/directory", b"third").await;
    assert_eq!(get(driver, "/new/in/a/directory").await, "third");
}

pub(super) async fn races(driver: &dyn Driver) {
    for race in 0..RACES {
        let at = format!("/races/{race}");
        let write = |writer: usize| {
            let write = Put {
                path: path(&at),
                content: format!("writer {writer}").into(),
            };
            async move {
                let made = driver.put_new(write).await;
                made.expect("put_new succeeds").then_some(writer)
            }
        };
        let made = join_all((0..WRITERS).map(write)).await;
        let made: Vec<usize> = made.into_iter().flatten().collect();
        let [winner] = made.as_slice() else {
            panic!("race {race}: {made:?} each created the file");
        };
        assert_eq!(get(driver, &at).await, format!("writer {winner}"), "{at}");
    }
}

const EPOCH: u64 = 7;

async fn create_under(
    driver: &dyn Driver,
    epoch: u64,
    at: &str,
    content: &str,
) -> Result<(), StoreError> {
    let put = Put {
        path: path(at),
        content: content.to_owned().into(),
    };
    let existing = Existing::Keep;
    let is_held = &|| true;
    let token = FencingToken { epoch, is_held };
    driver
        .put_fenced(token, vec![FencedPut { put, existing }])
        .await
}

pub(super) async fn under_an_epoch(driver: &dyn Driver, fenced: Fenced) {
    driver.begin_epoch(EPOCH).await.expect("an epoch begins");
    for content in ["first", "second"] {
        let created = create_under(driver, EPOCH, "/t/once/link", content).await;
        created.expect("an existing file is no error");
        assert_eq!(get(driver, "/t/once/link").await, "first");
    }
    driver.remove(&path("/t/once")).await.expect("removed");
    let created = create_under(driver, EPOCH, "/t/once/link", "third").await;
    created.expect("the file is created again");
    assert_eq!(get(driver, "/t/once/link").await, "third");
    if fenced == Fenced::AtOnce {
        let late = create_under(driver, 99, "/t/late/link", "x").await;
        assert!(
            matches!(late, Err(StoreError::Fenced)),
            "the epoch is over: {late:?}"
        );
        is_absent(driver.stat(&path("/t/late/link"))).await;
    }
}

/// Each writer reads the file after its write, and all find the same.
pub(super) async fn races_under_an_epoch(driver: &dyn Driver) {
    let is_once = driver.creates_once().await;
    assert!(
        is_once.expect("the store is tested"),
        "creation is exclusive"
    );
    driver.begin_epoch(EPOCH).await.expect("an epoch begins");
    for race in 0..RACES {
        let at = &format!("/races-under/{race}/link");
        let write = |writer: usize| async move {
            let created = create_under(driver, EPOCH, at, &format!("writer {writer}")).await;
            created.expect("an existing file is no error");
            get(driver, at).await
        };
        let found = join_all((0..WRITERS).map(write)).await;
        assert!(found.iter().all(|one| *one == found[0]), "{found:?}");
    }
}
