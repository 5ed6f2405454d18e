//! Valid and invalid versions of a file.

use std::fs::{self, File};

use super::*;

fn parse(content: &[u8]) -> Result<String, Box<dyn std::error::Error + Send + Sync>> {
    let text = str::from_utf8(content)?.to_owned();
    if text == "bad" {
        return Err("it is bad".into());
    }
    Ok(text)
}

fn open(path: &Path) -> Result<WatchedFile<String>, WatchedFileError> {
    WatchedFile::open(path.to_owned(), parse)
}

#[tokio::test]
async fn valid_changes_take_effect_and_invalid_ones_do_not() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("file");
    fs::write(&path, "one").unwrap();
    let watched = open(&path).unwrap();
    assert_eq!(*watched.current().await, "one");
    // In place, with the same length, and likely within the same tick of the file system's clock.
    fs::write(&path, "two").unwrap();
    assert_eq!(*watched.current().await, "two");
    fs::write(&path, "bad").unwrap();
    assert_eq!(*watched.current().await, "two");
    assert_eq!(*watched.current().await, "two");
    let renamed = directory.path().join("renamed");
    fs::write(&renamed, "three").unwrap();
    fs::rename(&renamed, &path).unwrap();
    assert_eq!(*watched.current().await, "three");
    fs::remove_file(&path).unwrap();
    assert_eq!(*watched.current().await, "three");
    fs::create_dir(&path).unwrap();
    assert_eq!(*watched.current().await, "three");
    fs::remove_dir(&path).unwrap();
    fs::write(&path, "four").unwrap();
    assert_eq!(*watched.current().await, "four");
}

#[test]
fn the_first_version_must_be_valid() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("file");
    let message = open(&path).unwrap_err().to_string();
    assert_eq!(message.matches("No such file").count(), 1, "{message}");
    fs::write(&path, "bad").unwrap();
    let message = open(&path).unwrap_err().to_string();
    assert!(message.ends_with("file: it is bad"), "{message}");
    let message = open(directory.path()).unwrap_err().to_string();
    assert!(message.contains("is a directory"), "{message}");
    let large = File::create(directory.path().join("large")).unwrap();
    large.set_len(MAX_FILE + 1).unwrap();
    let message = open(&directory.path().join("large"))
        .unwrap_err()
        .to_string();
    assert!(
        message.ends_with("large is larger than 16 MiB"),
        "{message}"
    );
}

#[test]
fn a_version_is_cached_once_a_later_change_would_be_visible() {
    let stamp = FileStamp {
        device: 1,
        inode: 1,
        size: 1,
        modified: (0, 0),
        changed: (1000, 0),
    };
    let at = |seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
    assert!(stamp.settled(at(1001)).is_none() && stamp.settled(at(999)).is_none());
    assert!(stamp.settled(at(1003)).is_some() && stamp.settled(at(900)).is_some());
}
