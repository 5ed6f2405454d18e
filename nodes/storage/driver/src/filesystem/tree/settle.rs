//! Syncs: of content, of names, and of the names of the directories above.

use std::os::fd::OwnedFd;
use std::sync::atomic::Ordering;

use rustix::fs::{fdatasync, fsync};
use rustix::io::Errno;

use super::super::durable::InodeId;
use super::{Tree, parent, relative, write_error};
use crate::driver::Put;
use crate::{StoreError, StorePath};

impl Tree {
    /// Returns the size.
    pub(in super::super) fn settle(&self, path: &StorePath) -> Result<u64, StoreError> {
        let file = self.open_file(path)?;
        if !InodeId::of(&file).is_some_and(|identity| self.durable.contains(&identity)) {
            fdatasync(&file).map_err(|errno| write_error("syncing", errno.into()))?;
            self.settle_names(&[path])?;
        }
        Ok(file
            .metadata()
            .map_err(|error| write_error("syncing", error))?
            .len())
    }

    /// The size of a file that is known to be durable, if that needs no disk.
    pub(in super::super) fn size_if_durable(&self, path: &StorePath) -> Option<u64> {
        let (file, metadata) = self.open_cached(path)?;
        self.durable
            .contains(&InodeId::of(file)?)
            .then_some(metadata.len())
    }

    /// The files that do not exist with this content. The others are made durable.
    pub(in super::super) fn absent(&self, writes: Vec<Put>) -> Result<Vec<Put>, StoreError> {
        let mut absent = Vec::new();
        for write in writes {
            let there = self.get(&write.path, write.content.len());
            let there = there.and_then(|content| self.settle(&write.path).map(|_size| content));
            match there {
                Ok(content) if content == write.content => {}
                Ok(_) | Err(StoreError::NotFound(_) | StoreError::TooLarge { .. }) => {
                    absent.push(write);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(absent)
    }

    /// Makes the names of synced files durable. Each directory is synced once.
    pub(super) fn settle_names(&self, paths: &[&StorePath]) -> Result<(), StoreError> {
        let mut directories: Vec<&str> = paths.iter().map(|path| parent(relative(path))).collect();
        directories.sort_unstable();
        directories.dedup();
        // Opened before the sync, which does not cover a later replacement.
        let files: Vec<(InodeId, OwnedFd)> = paths
            .iter()
            .filter_map(|path| self.open_file(path).ok())
            .filter_map(|file| Some((InodeId::of(&file)?, file.into())))
            .collect();
        for directory in directories {
            let opened = match self.settle_directory(directory) {
                // Another request removed it after this write: a valid order.
                Err(StoreError::NotFound(_)) => continue,
                opened => opened?,
            };
            self.sync_directory(&opened)?;
        }
        for (identity, file) in files {
            self.durable.insert(identity, file);
        }
        Ok(())
    }

    /// Makes the names in a directory durable, where its file system can: Windows shares and some FUSE file systems refuse
    /// it, and are used all the same.
    pub(super) fn sync_directory(&self, directory: &OwnedFd) -> Result<(), StoreError> {
        match fsync(directory) {
            Err(Errno::INVAL | Errno::OPNOTSUPP | Errno::NOSYS) => {
                if !self.is_unsynced_told.swap(true, Ordering::Relaxed) {
                    tracing::warn!(
                        root = %self.path.display(),
                        "the storage lies on a file system that cannot sync directories: if its machine loses power, images \
                         that were pushed in the last seconds can be missing, though their pushes were acknowledged"
                    );
                }
                Ok(())
            }
            synced => synced.map_err(|errno| write_error("syncing a directory", errno.into())),
        }
    }

    /// Makes a directory's name durable, and the names of all directories above it.
    pub(super) fn settle_directory(&self, directory: &str) -> Result<OwnedFd, StoreError> {
        let not_found = || StoreError::NotFound(StorePath::of(format_args!("/{directory}")));
        let opened = match self.open_directory(directory) {
            Ok(opened) => opened,
            Err(Errno::NOENT) => return self.check_root().and_then(|()| Err(not_found())),
            Err(errno) => return Err(write_error("syncing a directory", errno.into())),
        };
        let identity = InodeId::of(&opened);
        if directory == "." || identity.is_some_and(|identity| self.durable.contains(&identity)) {
            return Ok(opened);
        }
        let above = self.settle_directory(parent(directory))?;
        self.sync_directory(&above)?;
        if let (Some(identity), Ok(handle)) = (identity, opened.try_clone()) {
            self.durable.insert(identity, handle);
        }
        Ok(opened)
    }
}
