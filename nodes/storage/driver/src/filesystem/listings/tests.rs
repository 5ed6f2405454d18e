//! Directories that change while their listings are cached.

use std::fs::File;
use std::path::Path;

use super::*;

/// Waits until the directory's last change is old enough.
fn settled(path: &Path) -> OwnedFd {
    let opened: OwnedFd = File::open(path).unwrap().into();
    let deadline = Instant::now() + Duration::from_mins(1);
    while !DirectoryVersion::of(&opened).unwrap().is_settled() {
        assert!(Instant::now() < deadline, "the clock stands still");
        std::thread::yield_now();
    }
    opened
}

fn names(listed: Result<Option<Vec<DirectoryEntry>>, Errno>) -> Vec<String> {
    let listed = listed.unwrap().expect("a listing");
    listed.into_iter().map(|entry| entry.name).collect()
}

#[test]
fn cached_pages_follow_changes_of_the_directory() {
    let root = tempfile::tempdir().unwrap();
    for number in 0..2 * LARGE {
        File::create(root.path().join(format!("{number:04}"))).unwrap();
    }
    let listings = Listings::default();
    let opened = settled(root.path());
    for _from_the_disk_then_from_memory in 0..2 {
        assert_eq!(names(listings.list(&opened, None, 2)), ["0000", "0001"]);
        assert_eq!(
            names(listings.list(&opened, Some("0010"), 2)),
            ["0011", "0012"]
        );
        assert_eq!(names(listings.list(&opened, Some("0510x"), 5)), ["0511"]);
    }
    assert_eq!(listings.lock().kept.len(), 1);
    File::create(root.path().join("00005")).unwrap();
    let just_changed = listings.list(&opened, None, 2).unwrap();
    assert_eq!(just_changed, None, "may change again within a tick");
    let opened = settled(root.path());
    assert_eq!(names(listings.list(&opened, None, 2)), ["0000", "00005"]);
    std::fs::rename(root.path().join("0001"), root.path().join("x")).unwrap();
    let opened = settled(root.path());
    assert_eq!(names(listings.list(&opened, Some("00005"), 1)), ["0002"]);
    assert_eq!(listings.lock().kept.len(), 1, "the latest alone is kept");
}

#[tokio::test(start_paused = true)]
async fn the_presence_of_files_is_cached_briefly() {
    const FILE: &str = "current/link";
    let root = tempfile::tempdir().unwrap();
    for number in 0..LARGE {
        std::fs::create_dir(root.path().join(format!("{number:04}"))).unwrap();
    }
    let listings = Listings::default();
    let asked = ["0003", "0005", "none"].map(str::to_owned);
    let held = |opened| listings.held(opened, FILE, &asked);
    let opened = settled(root.path());
    assert!(listings.begin_lookup(&opened).is_none(), "no name is kept");
    listings.list(&opened, None, 1).unwrap();
    let before = listings.begin_lookup(&opened).expect("names are kept");
    assert_eq!(held(&opened), None);
    listings.hold(&opened, before, FILE, &asked, &[true, false, true]);
    assert_eq!(held(&opened), Some(vec![true, false, false]));
    assert_eq!(listings.held(&opened, "another", &asked), None);
    listings.hold(&opened, before, FILE, &asked[1..2], &[true]);
    assert_eq!(held(&opened), Some(vec![true, true, false]));
    tokio::time::advance(BELIEVED).await;
    assert_eq!(held(&opened), None, "the cached answer has expired");
    listings.hold(&opened, before, FILE, &asked, &[true, true, false]);
    assert_eq!(held(&opened), Some(vec![true, true, false]));
    listings.forget_files();
    listings.hold(&opened, before, FILE, &asked, &[true, true, false]);
    assert_eq!(held(&opened), None, "the read may predate the removal");
    let before = listings.begin_lookup(&opened).unwrap();
    listings.hold(&opened, before, FILE, &asked, &[true, true, false]);
    assert_eq!(held(&opened), Some(vec![true, true, false]));

    std::fs::remove_dir(root.path().join("0005")).unwrap();
    listings.hold(&opened, before, FILE, &asked, &[true, true, false]);
    assert_eq!(held(&opened), None, "may change again within a tick");
    let opened = settled(root.path());
    listings.list(&opened, None, 1).unwrap();
    assert_eq!(held(&opened), None, "the directory has changed");
    listings.hold(&opened, before, FILE, &asked, &[true, true, false]);
    assert_eq!(held(&opened), None, "an earlier read is not cached");
}

#[test]
fn directories_with_links_are_not_cached() {
    let root = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink("elsewhere", root.path().join("link")).unwrap();
    let opened = settled(root.path());
    assert_eq!(Listings::default().list(&opened, None, 2), Ok(None));
}

fn entries(names: impl Iterator<Item = usize>) -> Vec<DirectoryEntry> {
    let entry = |number| DirectoryEntry {
        name: format!("{number:06}"),
        is_directory: false,
    };
    names.map(entry).collect()
}

const STAMP: DirectoryVersion = DirectoryVersion {
    identity: (0, 0),
    changed: Duration::ZERO,
    size: 0,
};

#[test]
fn the_cache_is_bounded() {
    let listings = Listings::default();
    let of = |inode| DirectoryVersion {
        identity: (0, inode),
        ..STAMP
    };
    for inode in 0..20 {
        let entries = entries(0..NAMES / 10);
        listings.keep(
            of(inode),
            None,
            Listed {
                entries,
                is_end: true,
            },
        );
    }
    let held = |inode| listings.known(&of(inode), None, 1).is_some();
    assert_eq!((0..20).filter(|inode| held(*inode)).count(), 10);
    assert!(held(19) && !held(0));
}

#[test]
fn a_very_large_directory_is_cached_in_parts() {
    let listings = Listings::default();
    let page = |after: usize, limit| listings.known(&STAMP, Some(&format!("{after:06}")), limit);
    let keep = |from, to, is_end| {
        let after = format!("{:06}", from - 1);
        let entries = entries(from..to);
        listings.keep(STAMP, Some(&after), Listed { entries, is_end });
    };
    keep(1000, 2000, false);
    assert_eq!(page(999, 2), Some(entries(1000..1002)));
    assert_eq!(page(1989, 10), Some(entries(1990..2000)));
    assert_eq!(page(1989, 11), None, "later entries are unknown");
    assert_eq!(page(998, 2), None, "earlier entries are unknown");
    keep(1990, 2500, true);
    assert_eq!(page(1989, 11), Some(entries(1990..2001)));
    assert_eq!(page(2400, 1000), Some(entries(2401..2500)), "the end");
    assert_eq!(page(999, 2), Some(entries(1000..1002)), "both are held");
}

/// On ext4 with inodes of 128 bytes, changes within the same second leave no trace.
#[test]
fn times_in_whole_seconds_count_once_they_cannot_repeat() {
    let changed = |changed| DirectoryVersion { changed, ..STAMP };
    let at = |seconds: u64, millis| Duration::from_millis(seconds * 1000 + millis);
    for (time, now, is_settled) in [
        (at(10, 500), at(10, 550), false),
        (at(10, 500), at(10, 700), true),
        (at(10, 0), at(10, 700), false),
        // FAT: every other second.
        (at(10, 0), at(11, 999), false),
        (at(10, 0), at(13, 100), true),
        (at(10, 500), at(9, 0), false),
    ] {
        let told = changed(time).is_settled_at(now);
        assert_eq!(told, is_settled, "{time:?} at {now:?}");
    }
}

#[test]
fn the_cache_is_cleared_when_the_clock_is_set_back() {
    let listings = Listings::default();
    let at = Duration::from_secs;
    listings.check_clocks(at(1000), at(10));
    let entries = entries(0..LARGE);
    listings.keep(
        STAMP,
        None,
        Listed {
            entries,
            is_end: true,
        },
    );
    listings.check_clocks(at(2000), at(1010));
    assert!(listings.known(&STAMP, None, 1).is_some(), "time passed");
    listings.check_clocks(at(1995), at(1010));
    assert!(listings.known(&STAMP, None, 1).is_none());
}
