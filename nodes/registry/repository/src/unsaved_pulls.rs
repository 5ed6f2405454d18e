//! Keeps pull records on the server's own disk while the storage refuses to store them.
//!
//! ```text
//! <directory>/<id>.pulls
//!   "roadstead unsaved pulls 1\n"
//!   then for each manifest: <key, eight bytes> <1 after a pull by digest, or 0>
//! ```
//! Entries have no times: a reader assumes "now", which only keeps images longer. As in the store, a process writes all
//! that it knows to a new file, and removes only files that it has read: so nodes may share the directory.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};

use crate::ManifestKey;

const HEADER: &[u8] = b"roadstead unsaved pulls 1\n";
const EXTENSION: &str = "pulls";

/// A manifest, and whether it was pulled by digest.
type UnsavedPull = (ManifestKey, bool);

/// The files whose pulls this process knows. All calls block.
#[derive(Debug)]
pub struct UnsavedPulls {
    directory: PathBuf,
    files: Vec<PathBuf>,
}

impl UnsavedPulls {
    pub fn read(directory: &Path) -> io::Result<(Self, Vec<UnsavedPull>)> {
        let is_absent =
            |it: &io::Error| matches!(it.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory);
        let (mut files, mut pulls) = (Vec::new(), Vec::new());
        let entries = match fs::read_dir(directory) {
            Err(error)
                if is_absent(&error)
                    || (error.kind() == ErrorKind::PermissionDenied
                        && fs::metadata(directory).is_err()) =>
            {
                Vec::new()
            }
            entries => entries?.collect::<io::Result<_>>()?,
        };
        for file in entries.iter().map(fs::DirEntry::path) {
            if file.extension().is_none_or(|it| it != EXTENSION) {
                continue;
            }
            let bytes = match fs::read(&file) {
                // Another node has just removed the file, so that node still runs, and knows these pulls.
                Err(error) if is_absent(&error) => continue,
                bytes => bytes?,
            };
            let Some((entries, [])) = bytes.strip_prefix(HEADER).map(<[u8]>::as_chunks::<9>) else {
                return Err(ErrorKind::InvalidData.into());
            };
            let entries = entries.iter().copied();
            pulls.extend(
                entries.map(|[key @ .., pins]| (ManifestKey(u64::from_be_bytes(key)), pins > 0)),
            );
            files.push(file);
        }
        let directory = directory.to_owned();
        Ok((Self { directory, files }, pulls))
    }

    /// Replaces the known files by one with these pulls, or by none.
    pub fn replace(&mut self, pulls: &[UnsavedPull]) -> io::Result<()> {
        let written = (!pulls.is_empty()).then(|| self.write(pulls)).transpose()?;
        for file in std::mem::replace(&mut self.files, Vec::from_iter(written)) {
            let _or_keeps_more = fs::remove_file(file);
        }
        Ok(())
    }

    fn write(&self, pulls: &[UnsavedPull]) -> io::Result<PathBuf> {
        let mut bytes = HEADER.to_vec();
        for (key, pins) in pulls {
            bytes.extend(key.0.to_be_bytes());
            bytes.push(u8::from(*pins));
        }
        match fs::create_dir(&self.directory) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            created => created?,
        }
        let staged = self
            .directory
            .join(uuid::Uuid::new_v4().simple().to_string());
        let path = staged.with_extension(EXTENSION);
        let written = File::create(&staged).and_then(|mut file| {
            file.write_all(&bytes)?;
            file.sync_all()?;
            fs::rename(&staged, &path)
        });
        written.inspect_err(|_| drop(fs::remove_file(&staged)))?;
        File::open(&self.directory)?.sync_all()?;
        Ok(path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_frozen() {
        let directory = std::env::temp_dir().join(uuid::Uuid::new_v4().to_string());
        let pulls = [(ManifestKey(1), true), (ManifestKey(2 << 56), false)];
        let (mut files, _none) = UnsavedPulls::read(&directory).unwrap();
        files.replace(&pulls).unwrap();
        let golden = include_bytes!("../tests/golden/unsaved-1.pulls");
        assert_eq!(fs::read(&files.files[0]).unwrap(), golden);
        assert_eq!(UnsavedPulls::read(&directory).unwrap().1, pulls);
        fs::remove_dir_all(directory).unwrap();
    }
}
