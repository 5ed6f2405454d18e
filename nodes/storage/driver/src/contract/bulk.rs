//! Bulk reads: the same file in many directories, and many files at once.

use super::{get, path, put};
use crate::StoreError;
use crate::driver::{Driver, ScanContent, ScannedEntry};

pub(super) async fn of_directories(driver: &dyn Driver) {
    for count in 0..140 {
        let text = b"sixteen letters!";
        put(driver, &format!("/l/{count:04}/in/link"), text).await;
    }
    put(driver, "/l/other/in/else", b"x").await;
    put(driver, "/l/none/link", b"x").await;
    put(driver, "/l/long/in/link", &[b'x'; 300]).await;
    put(driver, "/l/file", b"x").await;
    put(driver, "/l/deeper/in/link/link", b"x").await;
    let directory = path("/l");
    for read in [ScanContent::Nothing, ScanContent::All(256)] {
        let leaves = driver.scan(&directory, "in/link", read).await;
        let mut leaves = leaves.expect("a directory is scanned");
        leaves.sort_by(|one, other| one.name.cmp(&other.name));
        let named = |name: &str| -> &ScannedEntry {
            let at = leaves.binary_search_by(|leaf| leaf.name.as_str().cmp(name));
            &leaves[at.unwrap_or_else(|_| panic!("{name} is listed with {read:?}"))]
        };
        assert_eq!(leaves.len(), 145, "each name is listed once");
        assert!(!named("file").is_directory);
        for without in ["file", "other", "none", "deeper"] {
            assert_eq!(named(without).file, None, "{without} holds no such file");
        }
        let content = |name: &str| {
            let file = named(name).file.as_ref().expect("the file is listed");
            (file.size, file.content.clone())
        };
        let text = (!matches!(read, ScanContent::Nothing)).then(|| "sixteen letters!".into());
        for name in ["0000", "0007", "0139"] {
            assert_eq!(content(name), (16, text.clone()), "{name} with {read:?}");
        }
        assert_eq!(content("long"), (300, None), "a long file is not read");
    }
    let absent = driver
        .scan(&path("/absent"), "link", ScanContent::Nothing)
        .await;
    assert_eq!(absent.expect("an absent directory"), []);
    holding(driver).await;
    many_at_once(driver).await;
}

/// Uses the files of [`of_directories`].
async fn holding(driver: &dyn Driver) {
    for (directory, after, limit, expected) in [
        ("/l", None, 2, &["0000", "0001"][..]),
        ("/l", Some("deeper"), 9, &["long"]),
        ("/absent", None, 1, &[]),
    ] {
        let directory = path(directory);
        let listed = driver.list_holding(&directory, "in/link", after, limit);
        let listed = listed.await.expect("a listing").into_iter();
        let holding: Vec<_> = listed.filter(|it| it.1).map(|it| it.0).collect();
        assert_eq!(holding, expected, "{directory} after {after:?}");
    }
}

/// Uses the files of [`of_directories`].
async fn many_at_once(driver: &dyn Driver) {
    let paths = [
        path("/l/none/link"),
        path("/absent"),
        path("/l/long/in/link"),
    ];
    let got = driver.get_each(&paths, 256).await;
    let got = got.expect("each file is requested");
    assert!(
        matches!(
            got.as_slice(),
            [Ok(one), Err(StoreError::NotFound(_)), Err(StoreError::TooLarge { .. })] if one == "x"
        ),
        "one result per path: {got:?}"
    );
    let far = path("/absent/for/long");
    let asked = [&paths[..], &[far, path("/l/none"), path("/")]].concat();
    let there = driver.which_exist(&asked).await;
    assert_eq!(
        there.expect("existence is checked"),
        [true, false, true, false, true, true],
        "files and directories are there or not"
    );
    let below = [path("/l/file/below"), path("/l/none/link/below")];
    let below = driver.which_exist(&below);
    assert_eq!(
        below.await.expect("a file has nothing below it"),
        [false; 2]
    );
    let nothing = driver.which_exist(&[]).await;
    assert!(nothing.expect("an empty request").is_empty());
    let directories = [
        path("/l/none"),
        path("/absent"),
        path("/l"),
        path("/l/deeper"),
    ];
    let lists = driver.list_each(&directories, 2).await;
    let lists = lists.expect("directories are listed");
    let names: Vec<Vec<&str>> = lists
        .iter()
        .map(|list| list.iter().map(|entry| entry.name.as_str()).collect())
        .collect();
    assert_eq!(
        names,
        [vec!["link"], vec![], vec!["0000", "0001"], vec!["in"]],
        "one list per directory"
    );
    assert_eq!(get(driver, "/l/none/link").await, "x");
}
