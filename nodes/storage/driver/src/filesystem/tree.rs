//! The tree of files under the root: all blocking disk operations, with their syncs.
//!
//! This file opens and reads it; [`mod@write`], [`uploads`] and [`settle`] have the rest.
//!
//! Each operation resolves its path from a handle on the root. A write creates its directory again if another request
//! removed it, and fails if the root itself is gone.

mod conditional;
mod epochs;
pub(super) mod fenced;
mod lookups;
mod permissions;
mod renames;
mod replacing;
pub(super) mod scan;
mod settle;
mod uploads;
mod volumes;
mod write;

use std::cell::Cell;
use std::fs::{File, Metadata};
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use roadstead_oci::Digest;
use roadstead_util::{Clock, permission_remedy};
use rustix::fs::{AtFlags, FileType, Mode, OFlags, openat, statat};
use rustix::io::Errno;

use super::cached::Cached;
use super::durable::KnownDurable;
use super::listings::Listings;
use super::write_threads::WriteThreads;
use super::{directory, home};
use crate::driver::{DirectoryEntry, Stat};
use crate::{DiskSpace, Optional as _, StoreError, StorePath, layout};
pub use permissions::unwritable_directories;
use volumes::{Staging, Volumes};
pub(super) use write::Trash;

const FILE_MODE: Mode = Mode::from_raw_mode(0o666);
const DIRECTORY_MODE: Mode = Mode::from_raw_mode(0o777);

/// Why a root cannot be used. The text includes the cause.
#[derive(Debug, thiserror::Error)]
#[error("storage.filesystem.rootdirectory: {}: {reason}: {cause}{}", root.display(), .remedy.as_ref().map_or_default(|remedy| format!("; {remedy}")))]
pub struct OpenRootError {
    root: PathBuf,
    reason: &'static str,
    cause: io::Error,
    remedy: Option<String>,
}

impl OpenRootError {
    /// The refused write, if the root can be read, but is mounted read-only or belongs to another user.
    pub fn refusal(&self) -> Option<StoreError> {
        let cause: &StoreError = self.cause.get_ref()?.downcast_ref()?;
        cause.is_write_refused().then(|| cause.duplicate())
    }
}

#[derive(Debug)]
pub(super) struct Tree {
    root: OwnedFd,
    path: PathBuf,
    /// Device and inode of the root, to detect that the path leads elsewhere.
    identity: (u64, u64),
    durable: KnownDurable,
    cached: Cached,
    listings: Listings,
    /// Roadstead's own directory for the whole root.
    home: &'static str,
    volumes: Volumes,
    /// The log has the warning about unsynced directories.
    is_unsynced_told: AtomicBool,
    pub(super) writes: WriteThreads,
    /// In a simulation, it replaces the clock of the file system.
    simulated_clock: OnceLock<Clock>,
}

impl Tree {
    pub(super) fn disk_space(&self) -> Option<DiskSpace> {
        let paths = [StorePath::root(), layout::blobs(), layout::repositories()];
        let disks = paths.map(|it| DiskSpace::of(&self.path.join(relative(&it))));
        let known = disks.into_iter().flatten();
        known.min_by_key(|it| (!it.is_low(), it.free_bytes))
    }

    pub(super) fn simulate_time(&self, clock: Clock) {
        self.simulated_clock.get_or_init(|| clock);
        self.cached.give_up();
    }

    /// Gives a written file the time of a simulation.
    pub(super) fn stamp(&self, file: &File) -> io::Result<()> {
        match self.simulated_clock.get() {
            Some(clock) => file.set_modified(clock()),
            None => Ok(()),
        }
    }

    /// Returns when the file system has answered. NFS and FUSE answer this call from no cache.
    pub(super) fn probe(&self) {
        let _any_answer = rustix::fs::fstatvfs(&self.root);
    }

    pub(super) fn open(path: &Path, writable: bool) -> Result<Self, OpenRootError> {
        let failed = |reason| {
            move |cause: io::Error| OpenRootError {
                root: path.to_owned(),
                reason,
                remedy: permission_remedy(path, cause.kind()),
                cause,
            }
        };
        if writable {
            std::fs::create_dir_all(path).map_err(failed("cannot be made"))?;
            for ancestor in path
                .ancestors()
                .skip(1)
                .filter(|ancestor| !ancestor.as_os_str().is_empty())
            {
                // Ancestors that this process may not open existed before.
                let _not_ours = File::open(ancestor).and_then(|directory| directory.sync_all());
            }
        }
        let root = openat(
            rustix::fs::CWD,
            path,
            OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC,
            Mode::empty(),
        )
        .map_err(|errno| failed("cannot be opened")(errno.into()))?;
        let stat =
            rustix::fs::fstat(&root).map_err(|errno| failed("cannot be read")(errno.into()))?;
        let identity = (stat.st_dev, stat.st_ino);
        let mut tree = Self {
            root,
            path: path.to_owned(),
            identity,
            durable: KnownDurable::default(),
            cached: Cached::default(),
            listings: Listings::default(),
            home: home::in_use(path),
            volumes: Volumes::default(),
            is_unsynced_told: AtomicBool::new(false),
            writes: WriteThreads::default(),
            simulated_clock: OnceLock::new(),
        };
        if writable {
            tree.find_home();
        }
        tree.find_volumes()
            .map_err(|error| failed("cannot be looked through")(io::Error::other(error)))?;
        if writable {
            // Pulls and removals work without these directories, and a write creates them.
            tree.lend(0, || tree.prepare())
                .unless_full()
                .map_err(|error| OpenRootError {
                    remedy: permissions::write_remedy(path, &error),
                    ..failed("cannot be written")(io::Error::other(error))
                })?;
            tree.warn_of_unwritable_directories();
        }
        Ok(tree)
    }

    /// Uses an alternative directory where the usual one cannot be created; if none can, [`prepare`](Self::prepare) fails
    /// with the reason.
    fn find_home(&mut self) {
        let makes = |home: &str| {
            self.make_directories(home)
                .and_then(|()| Ok(self.create_in(home)?.0))
        };
        let try_usual = || makes(home::USUAL).and_then(|it| self.unlink(&it));
        if self.home != home::USUAL || try_usual().unless_full().is_ok() {
            return;
        }
        let marked = home::OTHERS.into_iter().find(|home| {
            let above = self.stat(&StorePath::of(format_args!("/{}", parent(home))));
            let marked = above.and_then(|_| makes(home)).and_then(|it| {
                let mark = StorePath::of(format_args!("/{home}/{}", home::MARK));
                self.rename(&it, &mark)
            });
            marked.is_ok()
        });
        if let Some(home) = marked {
            self.home = home;
            tracing::warn!(
                root = %self.path.display(),
                "the storage root is not writable, only directories below it: this registry keeps its own files in {home}; pushes work, but commands that keep records fail, such as `token create` and `mirror list`; give the directory roadstead in the root to this process's user"
            );
        }
    }

    fn prepare(&self) -> Result<(), StoreError> {
        self.make_staging(&self.uploads())?;
        for path in [layout::blobs(), layout::repositories()] {
            let directory = self.volume_of(relative(&path)).at(Staging::Temporary);
            self.make_staging(&directory)?;
            // On a read-only file system, creating an existing directory succeeds.
            let probe = self.create_in(&directory)?.0;
            self.unlink(&probe)?;
        }
        Ok(())
    }

    pub(super) fn stat(&self, path: &StorePath) -> Result<Stat, StoreError> {
        let name = relative(path);
        if name == "." {
            // The handle works even when the root is gone.
            self.check_root()?;
        }
        let stat = statat(&self.root, name, AtFlags::empty())
            .map_err(|errno| self.read_error(path, errno))?;
        Ok(stat_of(&stat))
    }

    /// Like [`stat`](Self::stat), if it needs no disk. Not for the root, which needs the check above.
    pub(super) fn stat_cached(&self, path: &StorePath) -> Option<Stat> {
        let name = path.relative();
        let stat = (!name.is_empty()).then(|| self.cached.stat(&self.root, name))??;
        Some(stat_of(&stat))
    }

    pub(super) fn get(&self, path: &StorePath, limit: usize) -> Result<Bytes, StoreError> {
        let file = self.open_file(path)?;
        // Checked first, so that a large file is not read, and the buffer fits.
        let length = file.metadata().map_or(0, |metadata| metadata.len());
        if length > limit as u64 {
            return Err(StoreError::TooLarge {
                path: path.clone(),
                limit,
            });
        }
        let mut content = Vec::with_capacity(usize::try_from(length).unwrap_or(0) + 1);
        let mut bounded = io::Read::take(file, limit as u64 + 1);
        io::Read::read_to_end(&mut bounded, &mut content)
            .map_err(|source| StoreError::io(format!("reading {path}"), source))?;
        if content.len() > limit {
            return Err(StoreError::TooLarge {
                path: path.clone(),
                limit,
            });
        }
        Ok(content.into())
    }

    /// Like [`get`](Self::get), if it needs no disk.
    pub(super) fn get_cached(&self, path: &StorePath, limit: usize) -> Option<Bytes> {
        self.cached.get(&self.root, relative(path), limit)
    }

    pub(super) fn link_cached(&self, link: &StorePath) -> Option<Digest> {
        // A pull by tag reads the same digest in two links, and parses it once.
        thread_local!(static LAST: Cell<Option<Digest>> = const { Cell::new(None) });
        let buffer = &mut [0; layout::LINK_LIMIT];
        let content = self.cached.get_into(&self.root, relative(link), buffer)?;
        let last = LAST.take().filter(|it| it.as_str().as_bytes() == content);
        let digest = last.or_else(|| layout::link_target(content));
        LAST.set(digest.clone());
        digest
    }

    /// Like [`open_file`](Self::open_file), if it needs no disk.
    pub(super) fn open_cached(&self, path: &StorePath) -> Option<(File, Metadata)> {
        let file = self.cached.open(&self.root, relative(path))?;
        let metadata = file.metadata().ok().filter(Metadata::is_file)?;
        Some((file, metadata))
    }

    pub(super) fn open_file(&self, path: &StorePath) -> Result<File, StoreError> {
        let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NOCTTY | OFlags::NONBLOCK;
        let file = openat(&self.root, relative(path), flags, Mode::empty());
        let file = File::from(file.map_err(|errno| self.read_error(path, errno))?);
        match file.metadata() {
            Ok(metadata) if metadata.is_file() => Ok(file),
            Ok(_directory) => Err(StoreError::NotFound(path.clone())),
            Err(source) => Err(StoreError::io(format!("stat {path}"), source)),
        }
    }

    pub(super) fn list(
        &self,
        path: &StorePath,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<DirectoryEntry>, StoreError> {
        let opened = self
            .open_directory(relative(path))
            .map_err(|errno| self.read_error(path, errno))?;
        // Complete listings always come from the disk: garbage collection would remove the blobs of an unlisted repository.
        let kept = if self.cached.is_of_use() && limit < usize::MAX {
            self.listings.list(&opened, after, limit)
        } else {
            Ok(None)
        };
        let listed = kept.and_then(|kept| match kept {
            Some(listed) => Ok(listed),
            None => directory::list(&opened, after, limit),
        });
        listed.map_err(|errno| StoreError::io(format!("listing {path}"), errno))
    }

    /// Whether this is a local file system, as far as is known.
    pub(super) fn is_local(&self) -> bool {
        self.cached.is_of_use()
    }

    fn open_directory(&self, name: &str) -> Result<OwnedFd, Errno> {
        openat(
            &self.root,
            name,
            OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC,
            Mode::empty(),
        )
    }

    /// Fails if the configured path does not lead to the opened root any more: writes to an unmounted disk or a moved
    /// directory would be lost.
    fn check_root(&self) -> Result<(), StoreError> {
        let there = statat(rustix::fs::CWD, &self.path, AtFlags::empty());
        match there {
            Ok(stat) if (stat.st_dev, stat.st_ino) == self.identity => self.check_volumes(),
            _ => Err(StoreError::Vanished),
        }
    }

    fn read_error(&self, path: &StorePath, errno: Errno) -> StoreError {
        match errno {
            Errno::NOENT | Errno::NOTDIR => match self.check_root() {
                Ok(()) => StoreError::NotFound(path.clone()),
                Err(vanished) => vanished,
            },
            other => StoreError::io(format!("reading {path}"), other),
        }
    }
}

/// Classifies a failed write by remedy.
pub(super) fn write_error(what: &str, source: io::Error) -> StoreError {
    match Errno::from_io_error(&source) {
        Some(Errno::NOSPC | Errno::DQUOT | Errno::FBIG) => StoreError::Full(source),
        Some(Errno::ROFS | Errno::ACCESS | Errno::PERM) => StoreError::ReadOnly(source),
        _ => StoreError::io(what, source),
    }
}

fn stat_of(stat: &rustix::fs::Stat) -> Stat {
    let is_directory = FileType::from_raw_mode(stat.st_mode) == FileType::Directory;
    let size = if is_directory {
        0
    } else {
        stat.st_size.cast_unsigned()
    };
    Stat {
        size,
        is_directory,
        modified: Some(modified(stat)),
    }
}

fn modified(stat: &rustix::fs::Stat) -> SystemTime {
    let since = Duration::new(
        u64::try_from(stat.st_mtime).unwrap_or(0),
        u32::try_from(stat.st_mtime_nsec).unwrap_or(0),
    );
    SystemTime::UNIX_EPOCH + since
}

fn relative(path: &StorePath) -> &str {
    match path.relative() {
        "" => ".",
        relative => relative,
    }
}

fn parent(relative: &str) -> &str {
    relative.rsplit_once('/').map_or(".", |(parent, _)| parent)
}
