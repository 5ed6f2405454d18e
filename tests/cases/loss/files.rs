//! What happens to the files of a storage: copies, and flipped bytes.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use crate::failures::rng::Rng;

/// Replaces the storage by a copy that was written in a random order, as by `rsync -r` or between buckets.
pub(super) fn copy_without_times(root: &Path, rng: &mut Rng) {
    let old = root.with_extension("old");
    fs::rename(root, &old).expect("the storage is moved");
    let (mut directories, mut files) = (vec![PathBuf::new()], Vec::new());
    while let Some(directory) = directories.pop() {
        fs::create_dir(root.join(&directory)).expect("a directory");
        for entry in fs::read_dir(old.join(&directory)).expect("a listing") {
            let entry = entry.expect("an entry");
            let kind = entry.file_type().expect("a type");
            if kind.is_dir() {
                directories.push(directory.join(entry.file_name()));
            } else if kind.is_file() {
                files.push(directory.join(entry.file_name()));
            }
        }
    }
    while !files.is_empty() {
        let file = files.swap_remove(rng.size(0, files.len()));
        fs::copy(old.join(&file), root.join(&file)).expect("a copy");
    }
    fs::remove_dir_all(old).expect("the original is removed");
}

/// A hexadecimal digit or another byte of a file has changed, and its time has not.
#[derive(Debug)]
pub(super) struct FlippedByte {
    file: PathBuf,
    at: u64,
    was: u8,
}

impl FlippedByte {
    pub(super) fn of(file: PathBuf) -> Self {
        let bytes = fs::read(&file).expect("a file of the image");

        // Most harmful within a digest: the file stays well-formed.
        let last_digest = bytes.windows(7).rposition(|text| text == b"sha256:");
        let at = last_digest.map_or(0, |prefix| prefix + 7);

        let (at, was) = (at as u64, bytes[at]);
        overwrite(&file, at, if was == b'0' { b'1' } else { b'0' });
        Self { file, at, was }
    }

    /// The operator takes this one file from a backup, if it is still there.
    pub(super) fn undo(self) {
        if self.file.is_file() {
            overwrite(&self.file, self.at, self.was);
        }
    }
}

fn overwrite(path: &Path, at: u64, byte: u8) {
    let file = File::options().write(true).open(path).expect("a file");
    let modified = file.metadata().and_then(|facts| facts.modified());
    file.write_all_at(&[byte], at).expect("a byte is written");
    file.set_modified(modified.expect("a time"))
        .expect("the time is set");
}
