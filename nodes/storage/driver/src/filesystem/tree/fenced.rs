//! Fenced removal: by handles on the opened directories, so that later content at the same path stays.

use std::os::fd::OwnedFd;

use rustix::fs::{AtFlags, Dir, Mode, OFlags, openat, unlinkat};
use rustix::io::Errno;

use super::{Tree, parent, relative, write_error};
use crate::driver::RemovalOutcome;
use crate::{StoreError, StorePath};

/// Opens a directory, but no symbolic link to one.
const NO_LINK: OFlags = OFlags::RDONLY
    .union(OFlags::DIRECTORY)
    .union(OFlags::NOFOLLOW)
    .union(OFlags::CLOEXEC);

/// A directory to remove, opened; `None` if it did not exist.
#[derive(Debug)]
pub(in super::super) struct OpenedForRemoval {
    path: StorePath,
    found: Option<OwnedFd>,
}

impl Tree {
    pub(in super::super) fn open_for_removal(
        &self,
        directories: &[StorePath],
    ) -> Result<Vec<OpenedForRemoval>, StoreError> {
        self.check_root()?;
        let open = |path: &StorePath| {
            // Of a symbolic link, only the link goes: other programs may use its target.
            let found = match openat(&self.root, relative(path), NO_LINK, Mode::empty()) {
                Ok(found) => Some(found),
                Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => None,
                Err(errno) => return Err(write_error("removing", errno.into())),
            };
            let path = path.clone();
            Ok(OpenedForRemoval { path, found })
        };
        directories.iter().map(open).collect()
    }

    /// Files that are written at such a path again lie in a newer directory. If they were written before the old one was
    /// removed, they stay in it, and the result is `NotEmpty`.
    pub(in super::super) fn remove_opened(
        &self,
        to_remove: &[OpenedForRemoval],
    ) -> Result<Vec<RemovalOutcome>, StoreError> {
        let mut gone = Vec::with_capacity(to_remove.len());
        for OpenedForRemoval { path, found } in to_remove {
            if let Some(found) = found {
                empty(found).map_err(|errno| write_error("removing", errno.into()))?;
            }
            gone.push(
                match unlinkat(&self.root, relative(path), AtFlags::REMOVEDIR) {
                    Ok(()) | Err(Errno::NOENT) => RemovalOutcome::Removed,
                    Err(Errno::NOTEMPTY | Errno::EXIST) => RemovalOutcome::NotEmpty,
                    // A file, or a link to another directory: not created by a registry.
                    Err(Errno::NOTDIR) => self
                        .unlink(relative(path))
                        .map(|()| RemovalOutcome::Removed)?,
                    Err(errno) => return Err(write_error("removing", errno.into())),
                },
            );
        }
        let _with_the_freed_space = self.reserve().refill();
        let mut parents: Vec<&str> = to_remove
            .iter()
            .map(|it| parent(relative(&it.path)))
            .collect();
        parents.sort_unstable();
        parents.dedup();
        for parent in parents {
            match self.open_directory(parent) {
                Ok(parent) => self.sync_directory(&parent)?,
                // Another request removed the parent, and syncs that.
                Err(Errno::NOENT) => {}
                Err(errno) => return Err(write_error("syncing a directory", errno.into())),
            }
        }
        Ok(gone)
    }
}

/// Works by handles alone: a path could lead elsewhere by now.
pub(super) fn empty(directory: &OwnedFd) -> Result<(), Errno> {
    for item in Dir::read_from(directory)? {
        let item = item?;
        let name = item.file_name();
        if matches!(name.to_bytes(), b"." | b"..") {
            continue;
        }
        match unlinkat(directory, name, AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => continue,
            Err(Errno::ISDIR | Errno::PERM) => {}
            Err(errno) => return Err(errno),
        }
        match openat(directory, name, NO_LINK, Mode::empty()) {
            Ok(inner) => empty(&inner)?,
            Err(Errno::NOENT) => continue,
            Err(errno) => return Err(errno),
        }
        match unlinkat(directory, name, AtFlags::REMOVEDIR) {
            Ok(()) | Err(Errno::NOENT | Errno::NOTEMPTY | Errno::EXIST) => {}
            Err(errno) => return Err(errno),
        }
    }
    Ok(())
}
