//! Writing small files, renaming files into place, and removing.

use std::fs::File;
use std::io::{ErrorKind, Write as _};

use roadstead_util::Reserve;
use rustix::fs::{AtFlags, OFlags, mkdirat, openat, renameat, statat, unlinkat};
use rustix::io::Errno;
use uuid::Uuid;

use super::epochs::is_of_epoch;
use super::fenced::empty;
use super::permissions::write_error_at;
use super::volumes::{Staging, Volume, is_apart};
use super::{DIRECTORY_MODE, FILE_MODE, Tree, parent, relative, write_error};
use crate::driver::Put;
use crate::layout::own;
use crate::{Optional as _, StoreError, StorePath};

/// How often a write tries again while other requests remove its directory.
pub(super) const ATTEMPTS: usize = 32;

/// The temporary path of a removed directory that is not empty yet.
#[derive(Debug)]
pub(in super::super) struct Trash(pub(super) String);

impl Tree {
    pub(super) fn reserve(&self) -> Reserve {
        Reserve::beside(&self.path.join(self.home).join("tmp"))
    }

    pub(super) fn lend<T>(
        &self,
        bytes: usize,
        work: impl FnMut() -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        self.reserve().lend(bytes, StoreError::is_full, work)
    }

    /// Writes a file on its volume. Records may use the reserve, and links half of it, so that a mistake can be undone on
    /// a full disk. Content and the referrers index fail unless the reserve is complete.
    pub(super) fn with_room<T>(
        &self,
        Put { path, content }: &Put,
        work: impl Fn(&Volume) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let name = relative(path);
        if name.ends_with("/link") {
            self.reserve().refill_half().map_err(StoreError::Full)?;
        } else if !name.starts_with("roadstead/") || name.starts_with(own::REFERRERS.relative()) {
            self.reserve().refill().map_err(StoreError::Full)?;
            return self.on_volume_of(name, work);
        }
        self.lend(content.len(), || self.on_volume_of(name, &work))
    }

    pub(in super::super) fn put(&self, writes: &[Put]) -> Result<(), StoreError> {
        let installed = self.install(Staging::Temporary, writes)?;
        self.settle_names(&installed)
    }

    /// Writes each file in a staging directory and renames it to its path. The names may not survive a power cut yet.
    pub(super) fn install<'a>(
        &self,
        staging: Staging,
        writes: &'a [Put],
    ) -> Result<Vec<&'a StorePath>, StoreError> {
        let mut installed = Vec::new();
        for write @ Put { path, content } in writes {
            self.with_room(write, |volume| {
                let temporary = self.write_in(&volume.at(staging), content)?;
                self.rename(&temporary, path).inspect_err(|_| {
                    let _swept_later = self.unlink(&temporary);
                })
            })?;
            installed.push(path);
        }
        Ok(installed)
    }

    /// Removes a file or a directory, durably. The content of a directory goes to a temporary path, which is returned for
    /// [`Tree::empty`]: emptying may take long.
    pub(in super::super) fn remove(&self, path: &StorePath) -> Result<Option<Trash>, StoreError> {
        self.check_root()?;
        let (name, mut trash) = (relative(path), None);
        match unlinkat(&self.root, name, AtFlags::empty()) {
            Ok(()) => {}
            Err(Errno::ISDIR | Errno::PERM) => trash = self.move_away(path)?,
            Err(errno @ (Errno::NOENT | Errno::NOTDIR)) => return Err(self.read_error(path, errno)),
            Err(errno) => return Err(write_error("removing", errno.into())),
        }
        self.listings.forget_files();
        let _with_the_freed_space = self.reserve().refill();
        match self.open_directory(parent(name)) {
            Ok(parent) => self.sync_directory(&parent)?,
            // Another request removed the parent as well, and syncs that.
            Err(Errno::NOENT) => {}
            Err(errno) => return Err(write_error("syncing a directory", errno.into())),
        }
        Ok(trash)
    }

    /// Moves the directory away in one step, so that no reader sees half of it. A directory that cannot be moved is emptied
    /// in place: one in a lower layer of a container's image, the top of a file system, or any on a full disk.
    fn move_away(&self, path: &StorePath) -> Result<Option<Trash>, StoreError> {
        match self.set_aside(path) {
            Ok(aside) => Ok(Some(Trash(aside))),
            Err(error) if is_apart(&error) || error.is_full() => {
                let removing = |errno: Errno| write_error("removing", errno.into());
                let found = self.open_directory(relative(path)).map_err(removing)?;
                empty(&found).map_err(removing)?;
                unlinkat(&self.root, relative(path), AtFlags::REMOVEDIR).map_err(removing)?;
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Moves a file or a directory to a temporary path on its file system.
    pub(super) fn set_aside(&self, path: &StorePath) -> Result<String, StoreError> {
        self.on_volume_of(relative(path), |volume| {
            let directory = volume.at(Staging::Temporary);
            let aside = format!("{directory}/{}", Uuid::new_v4().simple());
            let moved = || renameat(&self.root, relative(path), &self.root, &aside);
            let moved = match moved() {
                Err(Errno::NOENT) => {
                    self.make_staging(&directory)?;
                    moved()
                }
                moved => moved,
            };
            match moved {
                Ok(()) => Ok(aside),
                Err(errno @ (Errno::NOENT | Errno::NOTDIR)) => Err(self.read_error(path, errno)),
                Err(errno) => Err(write_error("removing", errno.into())),
            }
        })
    }

    /// The same for a file. If the temporary directory has no room, it gets another name in its own.
    pub(super) fn set_file_aside(&self, path: &StorePath) -> Result<String, StoreError> {
        if let Some(aside) = self.lend(0, || self.set_aside(path)).unless_full()? {
            return Ok(aside);
        }
        let aside = format!("{}/_{}", parent(relative(path)), Uuid::new_v4().simple());
        let moved = renameat(&self.root, relative(path), &self.root, &aside);
        moved.map_err(|errno| self.read_error(path, errno))?;
        Ok(aside)
    }

    /// Deletes a removed directory's content.
    pub(in super::super) fn empty(&self, Trash(trash): &Trash) {
        if let Err(error) = std::fs::remove_dir_all(self.path.join(trash))
            && error.kind() != ErrorKind::NotFound
        {
            tracing::warn!(%error, trash, "could not delete removed content; the periodic sweep deletes it");
        }
        let _with_the_freed_space = self.reserve().refill();
    }

    pub(super) fn create_in(&self, directory: &str) -> Result<(String, File), StoreError> {
        let name = format!("{directory}/{}", Uuid::new_v4().simple());
        let file = self.create(&name)?;
        Ok((name, file))
    }

    /// Creates a file. Its staging directory is created again if the root was emptied, but an epoch's never is.
    pub(super) fn create(&self, name: &str) -> Result<File, StoreError> {
        self.check_root()?;
        let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let create = || openat(&self.root, name, flags, FILE_MODE);
        let created = match create() {
            Err(Errno::NOENT) if !is_of_epoch(parent(name)) => {
                self.make_staging(parent(name))?;
                create()
            }
            created => created,
        };
        let file = created.map_err(|errno| write_error("writing", errno.into()))?;
        Ok(file.into())
    }

    /// Creates one of Roadstead's own directories, durably.
    pub(super) fn make_staging(&self, directory: &str) -> Result<(), StoreError> {
        self.make_directories(directory)?;
        self.settle_directory(directory).map(drop)
    }

    /// Creates a file with this content, and syncs it. Its directory is not synced.
    pub(super) fn write_in(&self, directory: &str, content: &[u8]) -> Result<String, StoreError> {
        let (name, mut file) = self.create_in(directory)?;
        let written = file
            .write_all(content)
            .and_then(|()| self.stamp(&file))
            .and_then(|()| file.sync_data());
        if let Err(error) = written {
            let _swept_later = self.unlink(&name);
            return Err(write_error("writing", error));
        }
        Ok(name)
    }

    pub(super) fn unlink(&self, name: &str) -> Result<(), StoreError> {
        unlinkat(&self.root, name, AtFlags::empty())
            .map_err(|errno| write_error("removing", errno.into()))
    }

    /// Moves a synced file to its path, and creates directories as needed.
    pub(super) fn rename(&self, from: &str, to: &StorePath) -> Result<(), StoreError> {
        let target = relative(to);
        for _attempt in 0..ATTEMPTS {
            match self.rename_over_readers(from, target) {
                Ok(()) => return Ok(()),
                Err(Errno::NOENT) => {
                    if let Err(Errno::NOENT) = statat(&self.root, from, AtFlags::empty()) {
                        return self.check_root().and(Err(StoreError::Damaged));
                    }
                    self.make_directories(parent(target))?;
                }
                Err(errno) => return Err(write_error_at(target, "publishing", errno)),
            }
        }
        Err(StoreError::io(format!("publishing {to}"), Errno::NOENT))
    }

    pub(super) fn make_directories(&self, directory: &str) -> Result<(), StoreError> {
        self.check_root()?;
        self.make_directory(directory)
    }

    /// Starts at the innermost directory: usually only that is missing, and creating an existing one locks its parent.
    fn make_directory(&self, directory: &str) -> Result<(), StoreError> {
        let failed = |errno| write_error_at(directory, "making a directory", errno);
        match mkdirat(&self.root, directory, DIRECTORY_MODE) {
            Ok(()) | Err(Errno::EXIST) => return Ok(()),
            Err(Errno::NOENT) => {}
            Err(errno) => return Err(failed(errno)),
        }
        if let Some((above, _)) = directory.rsplit_once('/') {
            self.make_directory(above)?;
        }
        match mkdirat(&self.root, directory, DIRECTORY_MODE) {
            // If it is missing again, another request removes it at the same time, and the caller retries.
            Ok(()) | Err(Errno::EXIST | Errno::NOENT) => Ok(()),
            Err(errno) => Err(failed(errno)),
        }
    }
}
