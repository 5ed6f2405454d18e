//! The names of the cache's files, and the proof that they are its own. All calls block.
//!
//! ```text
//! <dir>/roadstead-cache/CACHEDIR.TAG              locked by the process that uses the cache
//!                       blobs/<algorithm>.<hex>
//!                       blobs/<uuid>.part         unfinished
//!                       pinned                    a digest and a size on each line
//!                       notes/
//! ```

use std::collections::HashMap;
use std::fmt::Write as _;
use std::fs::{self, DirBuilder, File, Metadata, OpenOptions, Permissions, TryLockError};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::unix::fs::{
    DirBuilderExt as _, FileExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _,
};
use std::path::{Path, PathBuf};

use roadstead_oci::Digest;
use rustix::fs::OFlags;
use uuid::Uuid;

const ROOT: &str = "roadstead-cache";
const TAG: &str = "CACHEDIR.TAG";
const BLOBS: &str = "blobs";
const PINNED: &str = "pinned";
const LAST_KNOWN: &str = "notes";
const PART: &str = ".part";

/// The first line tells backup programs to skip the directory.
const TAG_TEXT: &str = "Signature: 8a477f597d28d172789f06886806bc55\n# The disk cache of Roadstead. It may be removed at any time.\n";
/// Above the longest list of pinned blobs.
const LONGEST_LIST: u64 = 64 << 20;
/// The cache leaves a twentieth of a file system free, up to this: the logs of uploads and events may lie on it.
const MOST_LEFT_FREE: u64 = 256 << 20;

/// The metadata of a file that changes whenever the file is written or replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Stamp {
    pub(crate) size: u64,
    inode: u64,
    times: [i64; 4],
}

impl Stamp {
    pub(crate) fn of(file: &File) -> io::Result<Self> {
        let it = file.metadata()?;
        Ok(Self {
            size: it.len(),
            inode: it.ino(),
            times: [it.mtime(), it.mtime_nsec(), it.ctime(), it.ctime_nsec()],
        })
    }
}

/// The cache's subdirectory of `dir`.
#[derive(Debug)]
pub(crate) struct Directory(PathBuf);

/// The lock by which this process owns the directory.
#[derive(Debug)]
pub(crate) struct DirectoryLock(File);

/// A file of the cache that an earlier process has left.
#[derive(Debug)]
pub(crate) struct FoundFile {
    pub(crate) path: PathBuf,
    /// `None` for an unfinished file.
    pub(crate) digest: Option<Digest>,
    pub(crate) metadata: Metadata,
}

impl Directory {
    pub(crate) fn below(dir: &Path) -> Self {
        Self(dir.join(ROOT))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    pub(crate) fn last_known(&self) -> PathBuf {
        self.0.join(LAST_KNOWN)
    }

    pub(crate) fn blob(&self, digest: &Digest) -> PathBuf {
        self.0.join(BLOBS).join(digest.as_str().replace(':', "."))
    }

    /// Creates the directories if necessary, and locks them.
    pub(crate) fn lock(&self) -> io::Result<DirectoryLock> {
        create_private(&self.0)?;
        self.refuse_foreign()?;
        let mut tag = private().create(true).open(self.0.join(TAG))?;
        tag.try_lock().map_err(|error| match error {
            TryLockError::Error(error) => error,
            TryLockError::WouldBlock => io::Error::other(
                "another process uses the directory; give each its own storage.cache.disk.dir",
            ),
        })?;
        if tag.metadata()?.len() == 0 {
            // A full disk has room again only after an eviction, which needs no text.
            let _only_for_backups = tag.write_all(TAG_TEXT.as_bytes());
        }
        if fs::metadata(&self.0)?.mode() & 0o777 != 0o700 {
            fs::set_permissions(&self.0, Permissions::from_mode(0o700))?;
        }
        create_private(&self.0.join(BLOBS))?;
        create_private(&self.last_known())?;
        Ok(DirectoryLock(tag))
    }

    fn refuse_foreign(&self) -> io::Result<()> {
        if self.0.join(TAG).try_exists()? {
            return Ok(());
        }
        for entry in fs::read_dir(&self.0)? {
            let name = entry?.file_name();
            if ![TAG, BLOBS, PINNED, LAST_KNOWN]
                .iter()
                .any(|own| name == *own)
            {
                return Err(io::Error::other(format!(
                    "the directory is no cache: it contains {}; set another storage.cache.disk.dir",
                    name.display()
                )));
            }
        }
        Ok(())
    }

    /// Fails if the paths no longer lead to the directory that was locked.
    pub(crate) fn check(&self, lock: &DirectoryLock) -> io::Result<()> {
        let locked = lock.0.metadata()?;
        let is_locked = |it: Metadata| (it.dev(), it.ino()) == (locked.dev(), locked.ino());
        let is_directory =
            |name| examine(&self.0.join(name)).map(|it| it.is_some_and(|it| it.is_dir()));
        if examine(&self.0.join(TAG))?.is_some_and(is_locked)
            && is_directory(BLOBS)?
            && is_directory(LAST_KNOWN)?
        {
            return Ok(());
        }
        Err(io::Error::other("the directory was removed or replaced"))
    }

    /// The cache's own files, the least recently used first. Anything else is left alone.
    pub(crate) fn scan(&self) -> io::Result<Vec<FoundFile>> {
        let mut found = Vec::new();
        for entry in fs::read_dir(self.0.join(BLOBS))? {
            let path = entry?.path();
            let name = path.file_name().and_then(|name| name.to_str());
            let name = name.unwrap_or_default();
            let digest = name.replace('.', ":").parse::<Digest>().ok();
            let digest = digest.filter(|digest| self.blob(digest) == path);
            let is_part = name
                .strip_suffix(PART)
                .is_some_and(|id| Uuid::try_parse(id).is_ok());
            if (is_part || digest.is_some())
                && let Some(metadata) = examine(&path)?.filter(Metadata::is_file)
            {
                found.push(FoundFile {
                    path,
                    digest,
                    metadata,
                });
            }
        }
        found.sort_by_key(|it| it.metadata.accessed().ok());
        Ok(found)
    }

    pub(crate) fn create_part(&self) -> io::Result<(PathBuf, File)> {
        let path = self.0.join(BLOBS).join(format!("{}{PART}", Uuid::new_v4()));
        let file = private().create_new(true).open(&path)?;
        Ok((path, file))
    }

    /// How many bytes must be freed before the file system can take `bytes` more and keep its margin.
    pub(crate) fn lacking_on_disk(&self, bytes: u64) -> io::Result<u64> {
        let disk = rustix::fs::statvfs(&self.0)?;
        if disk.f_blocks == 0 {
            // It does not tell.
            return Ok(0);
        }
        let left_free = (disk.f_blocks.saturating_mul(disk.f_frsize) / 20).min(MOST_LEFT_FREE);
        let available = disk.f_bavail.saturating_mul(disk.f_frsize);
        Ok(bytes.saturating_add(left_free).saturating_sub(available))
    }

    /// Reads the pinned blobs. A missing or truncated list yields fewer, and no error.
    pub(crate) fn read_pinned(&self) -> HashMap<Digest, u64> {
        let mut text = String::new();
        let _as_far_as_it_goes = open(&self.0.join(PINNED))
            .and_then(|file| file.take(LONGEST_LIST).read_to_string(&mut text));
        let parse = |line: &str| {
            let (digest, size) = line.split_once(' ')?;
            Some((digest.parse::<Digest>().ok()?, size.parse::<u64>().ok()?))
        };
        text.lines().filter_map(parse).collect()
    }

    pub(crate) fn write_pinned(&self, pinned: &[(Digest, u64)]) -> io::Result<()> {
        let mut text = String::new();
        for (digest, size) in pinned {
            let _infallible = writeln!(text, "{digest} {size}");
        }
        let mut file = private()
            .create(true)
            .truncate(true)
            .open(self.0.join(PINNED))?;
        file.write_all(text.as_bytes())
    }
}

/// Opens a file, and reads a byte of it: a disk that fails or hangs then does so before a response has begun.
pub(crate) fn open(path: &Path) -> io::Result<File> {
    let file = private().write(false).open(path)?;
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("is not a regular file"));
    }
    file.read_at(&mut [0], 0)?;
    Ok(file)
}

/// Removes a file. The cache makes nothing but regular files, so anything else stays.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    if !examine(path)?.is_some_and(|it| it.is_file()) {
        return Ok(());
    }
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Follows no symbolic link, and does not wait for a pipe.
fn private() -> OpenOptions {
    let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed();
    let mut options = File::options();
    options
        .read(true)
        .write(true)
        .mode(0o600)
        .custom_flags(flags);
    options
}

fn create_private(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    if fs::symlink_metadata(path)?.is_dir() {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "{} is a symbolic link; remove it, and set storage.cache.disk.dir to its target",
        path.display()
    )))
}

fn examine(path: &Path) -> io::Result<Option<Metadata>> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        found => found.map(Some),
    }
}
