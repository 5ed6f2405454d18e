//! Writing a layout. A blob appears when it is whole and checked, and the index when all blobs are on the disk.

use std::collections::HashSet;
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};

use roadstead_oci::Digest;

use super::docker::LIST;
use super::index::INDEX;
use super::{Extent, MARKER, blob_path};
use crate::error::{ArchiveError, refuse};

const VERSION: &[u8] = br#"{"imageLayoutVersion":"1.0.0"}"#;

/// The file that is being written: in the directory, or after the name of the tar file.
const PARTIAL: &str = ".partial";

/// The unit of tar files.
const BLOCK: u64 = 512;

/// Its methods block.
#[derive(Debug)]
pub(crate) struct LayoutWriter {
    path: PathBuf,
    is_tar: bool,
    /// The file that is being written.
    partial: PathBuf,
    /// The unfinished tar file, or the marker of the directory. Locked against another export.
    locked: File,
    /// The length of the tar file up to its last whole member.
    length: u64,
    written: HashSet<Digest>,
}

/// A file of the layout. It is discarded unless it is committed.
#[derive(Debug)]
pub(crate) struct NewFile<'a> {
    writer: &'a mut LayoutWriter,
    name: String,
    file: File,
}

impl LayoutWriter {
    /// A name that ends in `.tar` gets a tar file.
    pub(crate) fn create(path: &Path, overwrites: bool) -> Result<Self, ArchiveError> {
        let ending = path.extension().and_then(|it| it.to_str());
        let ending = ending.unwrap_or_default().to_ascii_lowercase();
        let (shown, is_tar) = (path.display(), ending == "tar" && !path.is_dir());
        if path == Path::new("-") || ["gz", "tgz", "zst", "xz", "bz2", "zip"].contains(&&*ending) {
            return refuse(format!(
                "{shown}: an export is neither compressed nor streamed; name a directory, or a file that ends in .tar"
            ));
        }
        let (finished, partial) = if is_tar {
            (path.to_owned(), partial_of(path))
        } else {
            (path.join(INDEX), path.join(PARTIAL))
        };
        let lock = if is_tar {
            partial.clone()
        } else {
            prepare_directory(path)?
        };
        if !overwrites && finished.symlink_metadata().is_ok() {
            return refuse(format!(
                "{} exists; name a new directory or file, or replace it with --overwrite",
                finished.display()
            ));
        }
        let mut writer = Self {
            path: path.to_owned(),
            is_tar,
            partial,
            locked: open_locked(&lock)?,
            length: 0,
            written: HashSet::new(),
        };
        if is_tar {
            writer.add(MARKER, VERSION)?;
        } else {
            let mut marker = &writer.locked;
            let written = marker
                .write_all(VERSION)
                .and_then(|()| marker.set_len(VERSION.len() as u64));
            written.map_err(failed(&lock))?;
        }
        Ok(writer)
    }

    /// Whether the layout has this blob. A directory keeps the sound ones of an earlier attempt.
    pub(crate) fn has(&mut self, digest: &Digest) -> bool {
        if self.written.contains(digest) {
            return true;
        }
        let path = self.path.join(blob_path(digest));
        let is_sound = |file: Extent| {
            file.digest(digest.algorithm())
                .is_ok_and(|it| it == *digest)
        };
        let is_kept = !self.is_tar
            && path.symlink_metadata().is_ok_and(|it| it.is_file())
            && Extent::of_file("", &path).is_ok_and(is_sound);
        is_kept && self.written.insert(digest.clone())
    }

    pub(crate) fn begin_blob(
        &mut self,
        digest: &Digest,
        size: u64,
    ) -> Result<NewFile<'_>, ArchiveError> {
        self.begin(blob_path(digest), size)
    }

    fn begin(&mut self, name: String, size: u64) -> Result<NewFile<'_>, ArchiveError> {
        let opened = if self.is_tar {
            self.begin_member(&name, size)
        } else {
            let _absent_or_reported_below = fs::remove_file(&self.partial);
            File::create_new(&self.partial)
        };
        Ok(NewFile {
            file: opened.map_err(failed(&self.path))?,
            writer: self,
            name,
        })
    }

    /// Cuts off a member that was not committed, and writes the header.
    fn begin_member(&self, name: &str, size: u64) -> io::Result<File> {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(tar::EntryType::Regular);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        header.set_size(size);
        // The name of a SHA-512 blob takes further blocks.
        let mut headers = tar::Builder::new(Vec::new());
        headers.append_data(&mut header, name, io::empty())?;
        let mut file = self.locked.try_clone()?;
        file.set_len(self.length)?;
        file.seek(SeekFrom::Start(self.length))?;
        file.write_all(headers.get_ref())?;
        Ok(file)
    }

    fn add(&mut self, name: &str, bytes: &[u8]) -> Result<(), ArchiveError> {
        let mut file = self.begin(name.to_owned(), bytes.len() as u64)?;
        file.write(bytes)?;
        file.commit()
    }

    /// When this returns, the medium may be removed.
    pub(crate) fn finish(mut self, index: &[u8], docker_list: &[u8]) -> Result<(), ArchiveError> {
        self.add(LIST, docker_list)?;
        let path = self.path.clone();
        if !self.is_tar {
            for directory in BLOB_DIRECTORIES {
                sync_directory(&path.join(directory));
            }
        }
        self.add(INDEX, index)?;
        if self.is_tar {
            // Two empty blocks end a tar file.
            let ended = self.locked.set_len(self.length + 2 * BLOCK);
            let synced = ended.and_then(|()| self.locked.sync_all());
            let renamed = synced.and_then(|()| fs::rename(&self.partial, &path));
            renamed.map_err(failed(&path))?;
        } else {
            self.locked.sync_all().map_err(failed(&path))?;
            sync_directory(&path);
        }
        sync_directory(&Path::new(".").join(&path).with_file_name(""));
        Ok(())
    }
}

/// The rest of a failed export is of no use to the next one.
impl Drop for LayoutWriter {
    fn drop(&mut self) {
        let _gone_after_success = fs::remove_file(&self.partial);
    }
}

impl NewFile<'_> {
    pub(crate) fn write(&mut self, bytes: &[u8]) -> Result<(), ArchiveError> {
        self.file
            .write_all(bytes)
            .map_err(failed(&self.writer.path))
    }

    pub(crate) fn commit_blob(self, digest: &Digest) -> Result<(), ArchiveError> {
        self.writer.written.insert(digest.clone());
        self.commit()
    }

    fn commit(mut self) -> Result<(), ArchiveError> {
        let root = &self.writer.path;
        if self.writer.is_tar {
            // The next member fills the rest of the block with zeros.
            let end = self.file.stream_position().map_err(failed(root))?;
            self.writer.length = end.next_multiple_of(BLOCK);
            return Ok(());
        }
        let path = root.join(&self.name);
        let made = path.parent().map_or(Ok(()), fs::create_dir_all);
        let synced = made.and_then(|()| self.file.sync_all());
        synced
            .and_then(|()| fs::rename(&self.writer.partial, &path))
            .map_err(failed(&path))
    }
}

const BLOB_DIRECTORIES: [&str; 3] = ["blobs/sha256", "blobs/sha512", "blobs"];

/// Returns the path of the marker.
fn prepare_directory(path: &Path) -> Result<PathBuf, ArchiveError> {
    let (shown, marker) = (path.display(), path.join(MARKER));
    if path.metadata().is_ok_and(|it| !it.is_dir()) {
        return refuse(format!(
            "{shown} is a file; name a directory, or a file that ends in .tar"
        ));
    }
    fs::create_dir_all(path).map_err(failed(path))?;
    let mut entries = fs::read_dir(path).map_err(failed(path))?.flatten();
    let is_foreign = |name: &std::ffi::OsStr| name != "lost+found" && name != "blobs";
    if !marker.is_file() && entries.any(|it| is_foreign(&it.file_name())) {
        return refuse(format!(
            "{shown} has other files, and is not an OCI layout; name a new or empty directory"
        ));
    }
    if let Some(link) = BLOB_DIRECTORIES
        .iter()
        .find(|it| path.join(it).is_symlink())
    {
        return refuse(format!(
            "{shown}/{link} is a symbolic link; name a new or empty directory"
        ));
    }
    // The specification requires it also in a layout without blobs.
    fs::create_dir_all(path.join("blobs")).map_err(failed(path))?;
    Ok(marker)
}

fn open_locked(path: &Path) -> Result<File, ArchiveError> {
    if path.symlink_metadata().is_ok_and(|it| !it.is_file()) {
        return refuse(format!(
            "{} is not a regular file; remove it",
            path.display()
        ));
    }
    let mut options = File::options();
    let options = options.write(true).create(true).truncate(false);
    let file = options.open(path).map_err(failed(path))?;
    match file.try_lock() {
        Err(TryLockError::WouldBlock) => refuse(format!(
            "another export holds {}; wait for its end",
            path.display()
        )),
        // Some media have no locks.
        Ok(()) | Err(TryLockError::Error(_)) => Ok(file),
    }
}

fn partial_of(tar: &Path) -> PathBuf {
    let mut name = tar.as_os_str().to_owned();
    name.push(PARTIAL);
    name.into()
}

/// Some file systems of removable media cannot sync a directory.
fn sync_directory(path: &Path) {
    match File::open(path).and_then(|it| it.sync_all()) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            tracing::debug!(%error, path = %path.display(), "could not sync a directory of the export");
        }
        _ => {}
    }
}

fn failed(path: &Path) -> impl Fn(io::Error) -> ArchiveError {
    move |source| ArchiveError::Write {
        path: path.to_owned(),
        source,
    }
}
