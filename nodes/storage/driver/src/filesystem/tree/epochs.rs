//! Writing under an epoch, and ending epochs.
//!
//! A fenced write is staged in a directory of its epoch and renamed from there, each time by its path. Ending the epoch
//! moves that directory away and empties it: a process that was paused before a system call finds no directory, and a rename
//! that the kernel had begun finds no file.
//!
//! Each file system below the root has such a directory as well. The one in the root lists the others: the node that ends
//! the epoch may see other file systems than its holder. It goes first, so that the holder does not take the others for
//! missing.

use rustix::fs::{AtFlags, renameat, statat, unlinkat};
use rustix::io::Errno;
use uuid::Uuid;

use super::volumes::Staging;
use super::{Tree, parent, relative, write_error};
use crate::driver::DirectoryEntry;
use crate::{StoreError, StorePath};

/// Prefix of an ended epoch's directory that is not empty yet.
const ENDED: &str = "ended-";

/// Prefix of files that hold the path of the epoch's directory on another file system.
const OTHER_VOLUME: &str = "elsewhere-";

/// Longer than any path.
const PATH_LIMIT: usize = 4096;

/// How often a directory is emptied while writers still add files: each writer can only once.
const ATTEMPTS: usize = 1000;

impl Tree {
    pub(in super::super) fn begin_epoch(&self, epoch: u64) -> Result<(), StoreError> {
        self.find_volumes()?;
        let directory = self.epoch(epoch);
        let is_first = !self.is_there(&self.all_epochs())?;
        if let Err(error) = self.lend(0, || self.make_staging(&directory)) {
            // Its parent alone would tell later writes that the epoch has ended.
            if is_first {
                let _has_others = unlinkat(&self.root, self.all_epochs(), AtFlags::REMOVEDIR);
            }
            return Err(error);
        }
        for other in self.all_at(Staging::Epoch(epoch)) {
            if other != directory {
                self.record_other_volume(&directory, &other)?;
                match self.make_staging(&other) {
                    // No write goes to a read-only or full file system. Later, the first one begins the epoch again.
                    Ok(()) | Err(StoreError::ReadOnly(_) | StoreError::Full(_)) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(())
    }

    /// The parent of the epochs' directories in the root.
    fn all_epochs(&self) -> String {
        format!("{}/epochs", self.home)
    }

    fn epoch(&self, epoch: u64) -> String {
        format!("{}/{epoch}", self.all_epochs())
    }

    /// Records the epoch's directory on another file system, durable.
    fn record_other_volume(&self, directory: &str, other: &str) -> Result<(), StoreError> {
        let known = self.on_other_volumes(directory)?;
        if known.iter().any(|one| one == other) {
            return Ok(());
        }
        let written = self.write_in(directory, other.as_bytes())?;
        let name = format!("{directory}/{OTHER_VOLUME}{}", Uuid::new_v4().simple());
        let failed = |errno: Errno| write_error("beginning an epoch", errno.into());
        renameat(&self.root, written, &self.root, name).map_err(failed)?;
        self.sync_directory(&self.open_directory(directory).map_err(failed)?)
    }

    fn on_other_volumes(&self, directory: &str) -> Result<Vec<String>, StoreError> {
        let directory = StorePath::of(format_args!("/{directory}"));
        let mut found = Vec::new();
        for DirectoryEntry { name, .. } in self.list_if_there(&directory, usize::MAX)? {
            if name.starts_with(OTHER_VOLUME) {
                let file = StorePath::of(format_args!("{directory}/{name}"));
                let path = match self.get(&file, PATH_LIMIT) {
                    // Another process ends the epoch as well, and has removed the file.
                    Err(StoreError::NotFound(_)) => continue,
                    path => String::from_utf8_lossy(&path?).into_owned(),
                };
                // The path must not lead out of the store.
                if format!("/{path}").parse::<StorePath>().is_ok() {
                    found.push(path);
                }
            }
        }
        Ok(found)
    }

    /// Includes epochs whose end was interrupted.
    pub(in super::super) fn epochs(&self) -> Result<Vec<u64>, StoreError> {
        let epochs = StorePath::of(format_args!("/{}", self.all_epochs()));
        let entries = self.list_if_there(&epochs, usize::MAX)?;
        let mut epochs: Vec<u64> = entries.iter().filter_map(|it| epoch_of(&it.name)).collect();
        epochs.sort_unstable();
        epochs.dedup();
        Ok(epochs)
    }

    pub(in super::super) fn end_epochs(&self, epochs: &[u64]) -> Result<(), StoreError> {
        for epoch in epochs {
            self.move_away_epoch(&self.epoch(*epoch), *epoch)?;
        }
        for (ended, epoch) in self.ended(&self.all_epochs(), epochs)? {
            for other in self.on_other_volumes(&ended)? {
                self.move_away_epoch(&other, epoch)?;
                for (ended, _) in self.ended(parent(&other), &[epoch])? {
                    self.empty_out(&ended)?;
                }
            }
            self.empty_out(&ended)?;
        }
        Ok(())
    }

    /// Renames it within its parent, and syncs that: a power cut must not bring the epoch back.
    fn move_away_epoch(&self, directory: &str, epoch: u64) -> Result<(), StoreError> {
        let above = parent(directory);
        let ended = format!("{above}/{ENDED}{epoch}-{}", Uuid::new_v4().simple());
        let failed = |errno: Errno| write_error("ending an epoch", errno.into());
        match renameat(&self.root, directory, &self.root, &ended) {
            Ok(()) => self.sync_directory(&self.open_directory(above).map_err(failed)?),
            Err(Errno::NOENT) => self.check_root(),
            Err(errno) => Err(failed(errno)),
        }
    }

    /// Moved directories of these epochs that are not empty yet, of this process or another.
    fn ended(&self, above: &str, epochs: &[u64]) -> Result<Vec<(String, u64)>, StoreError> {
        let entries = self.list_if_there(&StorePath::of(format_args!("/{above}")), usize::MAX)?;
        let ended = entries.into_iter().filter(|it| it.name.starts_with(ENDED));
        let ended = ended.filter_map(|DirectoryEntry { name, .. }| {
            let epoch = epoch_of(&name).filter(|epoch| epochs.contains(epoch))?;
            Some((format!("{above}/{name}"), epoch))
        });
        Ok(ended.collect())
    }

    /// Empties and removes the directory.
    fn empty_out(&self, aside: &str) -> Result<(), StoreError> {
        let directory = StorePath::of(format_args!("/{aside}"));
        for _attempt in 0..ATTEMPTS {
            let names = self.list_if_there(&directory, usize::MAX)?;
            let ours = || names.iter().filter(|entry| !is_kept_by_nfs(entry));
            for DirectoryEntry { name, .. } in ours() {
                match unlinkat(&self.root, format!("{aside}/{name}"), AtFlags::empty()) {
                    Ok(()) | Err(Errno::NOENT) => {}
                    Err(errno) => return Err(write_error("ending an epoch", errno.into())),
                }
            }
            match unlinkat(&self.root, aside, AtFlags::REMOVEDIR) {
                Ok(()) | Err(Errno::NOENT) => return Ok(()),
                Err(Errno::NOTEMPTY | Errno::EXIST) => {}
                Err(errno) => return Err(write_error("ending an epoch", errno.into())),
            }
            if !names.is_empty() && ours().next().is_none() {
                return Ok(());
            }
        }
        Err(StoreError::io(format!("emptying {aside}"), Errno::NOTEMPTY))
    }

    /// Maps a failed write under an epoch to its reason.
    pub(super) fn failed_under(
        &self,
        epoch: u64,
        paths: &[&StorePath],
        error: StoreError,
    ) -> Result<(), StoreError> {
        if self.is_there(&self.epoch(epoch))? {
            return paths
                .iter()
                .try_for_each(|path| {
                    let volume = self.volume_of(parent(relative(path)));
                    if self.is_there(&volume.at(Staging::Epoch(epoch)))? {
                        return Ok(());
                    }
                    // The file system was found after the epoch began, or is not writable.
                    self.make_staging(&volume.at(Staging::Temporary))?;
                    Err(StoreError::NotBegun)
                })
                .and(Err(error));
        }
        self.check_root()?;
        // Ending an epoch leaves the parent directory; emptying the root does not.
        Err(if self.is_there(&self.all_epochs())? {
            StoreError::Fenced
        } else {
            StoreError::NotBegun
        })
    }

    pub(super) fn is_there(&self, directory: &str) -> Result<bool, StoreError> {
        match statat(&self.root, directory, AtFlags::empty()) {
            Ok(_) => Ok(true),
            Err(Errno::NOENT | Errno::STALE) => Ok(false),
            Err(errno) => Err(write_error("looking for an epoch", errno.into())),
        }
    }
}

/// The number in the name of an epoch's directory.
fn epoch_of(name: &str) -> Option<u64> {
    match name.strip_prefix(ENDED) {
        Some(ended) => ended.split('-').next()?.parse().ok(),
        None => name.parse().ok(),
    }
}

/// Whether a directory belongs to an epoch, on any file system. Only `begin_epoch` may create one.
pub(super) fn is_of_epoch(directory: &str) -> bool {
    parent(directory).ends_with("/epochs")
}

/// NFS keeps a removed file under such a name while a process of this machine has it open.
fn is_kept_by_nfs(entry: &DirectoryEntry) -> bool {
    entry.name.starts_with(".nfs")
}

#[cfg(test)]
mod tests {
    use rustix::fs::{Mode, OFlags, openat};

    use super::*;
    use crate::StorePath;

    fn tree() -> (tempfile::TempDir, Tree) {
        let root = tempfile::tempdir().unwrap();
        let tree = Tree::open(root.path(), true).unwrap();
        tree.begin_epoch(7).unwrap();
        (root, tree)
    }

    fn target() -> StorePath {
        "/a/link".parse().unwrap()
    }

    #[test]
    fn a_file_staged_before_the_end_is_not_published_after_it() {
        let (_root, tree) = tree();
        let staged = tree.write_in(&tree.epoch(7), b"x").unwrap();
        tree.end_epochs(&[7]).unwrap();
        assert!(tree.rename(&staged, &target()).is_err());
        tree.begin_epoch(8).unwrap();
        assert!(tree.rename(&staged, &target()).is_err());
        assert!(matches!(tree.stat(&target()), Err(StoreError::NotFound(_))));
    }

    /// As in a system call that resolved the directory before the end and continues afterwards.
    #[test]
    fn a_directory_opened_before_the_end_takes_no_files_after_it() {
        let (_root, tree) = tree();
        let staged = tree.write_in(&tree.epoch(7), b"x").unwrap();
        let (_, name) = staged.rsplit_once('/').unwrap();
        let found = tree.open_directory(&tree.epoch(7)).unwrap();
        tree.end_epochs(&[7]).unwrap();
        let moved = renameat(&found, name, &tree.root, "late");
        assert_eq!(moved, Err(Errno::NOENT));
        let flags = OFlags::WRONLY | OFlags::CREATE;
        let made = openat(&found, "late", flags, Mode::from_raw_mode(0o600));
        assert_eq!(made.map(drop), Err(Errno::NOENT));
    }

    #[test]
    fn ending_an_epoch_twice_leaves_no_files() {
        let (root, tree) = tree();
        tree.write_in(&tree.epoch(7), b"x").unwrap();
        tree.end_epochs(&[7, 7, 9]).unwrap();
        tree.end_epochs(&[7]).unwrap();
        for empty in ["roadstead/epochs", "roadstead/tmp"] {
            let left = std::fs::read_dir(root.path().join(empty)).unwrap();
            assert_eq!(left.count(), 0, "{empty}");
        }
    }
}
