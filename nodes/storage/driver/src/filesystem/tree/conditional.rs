//! Conditional writes and removals: creating a file only if none exists, and removing only the expected one.
//!
//! Of several processes, one alone can link a name. A conditional removal does not exist in file systems. So the file is
//! moved away first, which one process alone can do, and checked there. A different file, which another writer put there
//! meanwhile, is linked back, unless a newer one exists by then. For that moment it is invisible, and a power cut would lose
//! it.

use rustix::fs::{AtFlags, FileType, RenameFlags, linkat, renameat_with, statat, unlinkat};
use rustix::io::Errno;

use super::volumes::{Staging, is_apart};
use super::write::{ATTEMPTS, Trash};
use super::{Tree, parent, relative, write_error};
use crate::driver::{FileVersion, Put};
use crate::{Optional as _, StoreError, StorePath};

/// Directories with a file of the same name, which is open if it had the expected content.
pub(in super::super) struct Holders {
    file: String,
    directories: Vec<(StorePath, Option<FileVersion>)>,
}

impl Tree {
    /// Creates a file, durable; false if one exists.
    pub(in super::super) fn put_new(&self, write: &Put) -> Result<bool, StoreError> {
        let is_new = self.with_room(write, |volume| {
            let temporary = self.write_in(&volume.at(Staging::Temporary), &write.content)?;
            let linked = self.link(&temporary, &write.path);
            let _swept_later = self.unlink(&temporary);
            linked
        })?;
        if is_new {
            self.settle_names(&[&write.path])?;
        }
        Ok(is_new)
    }

    /// Creates files under an epoch, durable; existing ones stay, and are durable as well. An epoch that has ended took
    /// the staged files with it, so that nothing is left to link.
    pub(super) fn create_under(&self, epoch: u64, writes: &[Put]) -> Result<(), StoreError> {
        for write @ Put { path, content } in writes {
            self.with_room(write, |volume| {
                let staged = self.write_in(&volume.at(Staging::Epoch(epoch)), content)?;
                let linked = self.link(&staged, path);
                let _gone_with_the_epoch = self.unlink(&staged);
                linked
            })?;
        }
        let paths: Vec<&StorePath> = writes.iter().map(|it| &it.path).collect();
        self.settle_names(&paths)
    }

    /// Removes the file if it has this content.
    pub(in super::super) fn remove_if(
        &self,
        path: &StorePath,
        content: &[u8],
    ) -> Result<bool, StoreError> {
        self.remove_where(path, |path| self.holds(path, content))
    }

    /// Removes the file if `is_it` says so, both at its path and after it was moved away.
    pub(super) fn remove_where(
        &self,
        path: &StorePath,
        is_it: impl Fn(&StorePath) -> Result<bool, StoreError>,
    ) -> Result<bool, StoreError> {
        if !is_it(path)? {
            return Ok(false);
        }
        self.check_root()?;
        let Some(aside) = self.set_file_aside(path).optional()? else {
            return Ok(false);
        };
        let aside = StorePath::of(format_args!("/{aside}"));
        self.listings.forget_files();
        let is_it = is_it(&aside);
        // Also if the check failed.
        if !matches!(is_it, Ok(true)) {
            self.put_back(&aside, path)?;
        }
        match unlinkat(&self.root, relative(&aside), AtFlags::empty()) {
            // Moved back by `put_back`.
            Ok(()) | Err(Errno::NOENT) => {}
            Err(errno) => return Err(write_error("removing", errno.into())),
        }
        self.sync_parent(path)?;
        is_it
    }

    /// Opens each file before it compares the content, so a file that is replaced in between is not taken for the expected one.
    pub(in super::super) fn open_holders(
        &self,
        directories: Vec<StorePath>,
        file: &str,
        content: &[u8],
    ) -> Result<Holders, StoreError> {
        let mut opened = Vec::new();
        for directory in directories {
            let link = StorePath::of(format_args!("{directory}/{file}"));
            let seen = self.seen(&link)?;
            opened.push((directory, self.holds(&link, content)?.then_some(seen)));
        }
        Ok(Holders {
            file: file.to_owned(),
            directories: opened,
        })
    }

    /// Moves away each directory that still has its opened file, for [`Tree::empty`]: with one sync for all.
    pub(in super::super) fn remove_holders(
        &self,
        holders: &Holders,
        removed: &mut [bool],
    ) -> Result<Vec<Trash>, StoreError> {
        let Holders { file, directories } = holders;
        let mut trash = Vec::new();
        for ((directory, seen), removed) in directories.iter().zip(removed) {
            let link = StorePath::of(format_args!("{directory}/{file}"));
            let Some(seen) = seen else {
                continue;
            };
            if !self.has_version(&link, seen)? {
                continue;
            }
            let aside = match self.set_aside(directory) {
                Ok(aside) => aside,
                Err(StoreError::NotFound(_)) => continue,
                // It is in a lower layer of a container's image, or on a full disk. The rest of it means nothing without the file.
                Err(error) if is_apart(&error) || error.is_full() => {
                    *removed = self.remove_seen(&link, seen)?;
                    continue;
                }
                Err(error) => return Err(error),
            };
            let is_it = self.take_moved((&aside, file), &link, seen);
            trash.push(Trash(aside));
            *removed = is_it?;
        }
        self.listings.forget_files();
        let mut above: Vec<&str> = directories
            .iter()
            .map(|(directory, _)| parent(relative(directory)))
            .collect();
        above.dedup();
        for above in above {
            self.sync_names_in(above)?;
        }
        Ok(trash)
    }

    /// Removes the file from a directory that was moved away if it is the version that was seen, and otherwise returns it to `path`.
    ///
    /// A writer that looked up the directory before it moved still renames its file into it. So the file's directory is
    /// removed, too: that fails if such a file has arrived, and afterwards the writer fails and starts again at `path`.
    fn take_moved(
        &self,
        (trash, file): (&str, &str),
        path: &StorePath,
        seen: &FileVersion,
    ) -> Result<bool, StoreError> {
        let moved = StorePath::of(format_args!("/{trash}/{file}"));
        let holder = parent(relative(&moved));
        // Behind a symbolic link, the file may be another tag's.
        if !self.is_plain_directory(trash) || !self.is_plain_directory(holder) {
            return self.check_or_put_back(&moved, path, seen);
        }
        let mut is_it = false;
        while let Some(aside) = self.set_file_aside(&moved).optional()? {
            is_it = self.check_or_put_back(&StorePath::of(format_args!("/{aside}")), path, seen)?;
            let _swept_later = self.unlink(&aside);
            if unlinkat(&self.root, holder, AtFlags::REMOVEDIR).is_ok() {
                break;
            }
        }
        Ok(is_it)
    }

    fn check_or_put_back(
        &self,
        aside: &StorePath,
        path: &StorePath,
        seen: &FileVersion,
    ) -> Result<bool, StoreError> {
        let is_it = self.has_version(aside, seen);
        if !matches!(is_it, Ok(true)) {
            self.put_back(aside, path)?;
            // Its writer may have acknowledged it by now.
            self.settle_names(&[path])?;
        }
        is_it
    }

    fn is_plain_directory(&self, name: &str) -> bool {
        let found = statat(&self.root, name, AtFlags::SYMLINK_NOFOLLOW);
        found.is_ok_and(|it| FileType::from_raw_mode(it.st_mode) == FileType::Directory)
    }

    fn holds(&self, path: &StorePath, content: &[u8]) -> Result<bool, StoreError> {
        match self.get(path, content.len()) {
            Ok(found) => Ok(found == content),
            Err(StoreError::NotFound(_) | StoreError::TooLarge { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// A newer file stays.
    fn put_back(&self, aside: &StorePath, path: &StorePath) -> Result<(), StoreError> {
        self.lend(0, || self.link(relative(aside), path)).map(drop)
    }

    /// Gives a file another name, unless that exists. A file system without links moves the file instead.
    fn link(&self, from: &str, to: &StorePath) -> Result<bool, StoreError> {
        let (target, flags) = (relative(to), AtFlags::empty());
        for _attempt in 0..ATTEMPTS {
            self.make_directories(parent(target))?;
            match linkat(&self.root, from, &self.root, target, flags) {
                Ok(()) => return Ok(true),
                Err(Errno::EXIST) => return Ok(false),
                // On tmpfs, each name takes an inode.
                Err(Errno::PERM | Errno::OPNOTSUPP | Errno::NOSYS | Errno::NOSPC) => {
                    return self.move_new(from, to);
                }
                // Another request removed the directory, or an epoch that ended took the file.
                Err(Errno::NOENT) if self.is_there(from)? => {}
                Err(errno) => return Err(write_error("linking a file", errno.into())),
            }
        }
        Err(write_error("linking a file", Errno::NOENT.into()))
    }

    /// Moves a file, unless the target exists. Where the file system cannot tell either, the file of the later of two
    /// concurrent callers stays.
    fn move_new(&self, from: &str, to: &StorePath) -> Result<bool, StoreError> {
        let (root, target) = (&self.root, relative(to));
        match renameat_with(root, from, root, target, RenameFlags::NOREPLACE) {
            Ok(()) => Ok(true),
            Err(Errno::EXIST) => Ok(false),
            Err(errno @ Errno::NOSPC) => Err(StoreError::Full(errno.into())),
            Err(_not_supported) if self.stat(to).optional()?.is_some() => Ok(false),
            Err(_not_supported) => self.rename(from, to).map(|()| true),
        }
    }

    fn sync_parent(&self, path: &StorePath) -> Result<(), StoreError> {
        self.sync_names_in(parent(relative(path)))
    }

    fn sync_names_in(&self, directory: &str) -> Result<(), StoreError> {
        match self.open_directory(directory) {
            Ok(parent) => self.sync_directory(&parent),
            // Another request removed the directory as well, and syncs that.
            Err(Errno::NOENT) => Ok(()),
            Err(errno) => Err(write_error("syncing a directory", errno.into())),
        }
    }

    /// Removes directories without files, innermost first.
    pub(in super::super) fn prune(&self, directory: &StorePath) -> Result<(), StoreError> {
        let Some(entries) = self.list(directory, None, usize::MAX).optional()? else {
            return Ok(());
        };
        for entry in entries.iter().filter(|entry| entry.is_directory) {
            self.prune(&StorePath::of(format_args!("{directory}/{}", entry.name)))?;
        }
        match unlinkat(&self.root, relative(directory), AtFlags::REMOVEDIR) {
            Ok(()) => self.sync_parent(directory),
            // Another request wrote into it, or removed it as well.
            Err(Errno::NOTEMPTY | Errno::EXIST | Errno::NOENT) => Ok(()),
            Err(errno) => Err(write_error("removing a directory", errno.into())),
        }
    }
}

#[cfg(test)]
mod tests {
    use rustix::fs::renameat;

    use super::*;

    fn tree_with_tag() -> (tempfile::TempDir, Tree) {
        let root = tempfile::tempdir().unwrap();
        let tree = Tree::open(root.path(), true).unwrap();
        let (path, content) = ("/tags/a/current/link".parse().unwrap(), "old".into());
        tree.put(&[Put { path, content }]).unwrap();
        (root, tree)
    }

    fn remove(tree: &Tree, tag: &str) -> [bool; 1] {
        remove_opened(tree, &open(tree, tag))
    }

    fn open(tree: &Tree, tag: &str) -> Holders {
        let tag = vec![tag.parse().unwrap()];
        tree.open_holders(tag, "current/link", b"old").unwrap()
    }

    fn remove_opened(tree: &Tree, holders: &Holders) -> [bool; 1] {
        let mut removed = [false];
        tree.remove_holders(holders, &mut removed).unwrap();
        removed
    }

    #[test]
    fn a_paused_removal_leaves_a_file_that_was_removed_and_written_again() {
        let (root, tree) = tree_with_tag();
        let paused = open(&tree, "/tags/a");
        assert_eq!(remove(&tree, "/tags/a"), [true]);
        let (path, content) = ("/tags/a/current/link".parse().unwrap(), "old".into());
        tree.put(&[Put { path, content }]).unwrap();

        assert_eq!(remove_opened(&tree, &paused), [false]);
        assert_eq!(
            std::fs::read(root.path().join("tags/a/current/link")).unwrap(),
            b"old"
        );
    }

    /// As in a system call that resolved the directory before the removal and continues afterwards.
    #[test]
    fn a_late_writer_cannot_rename_its_file_into_a_removed_directory() {
        let (root, tree) = tree_with_tag();
        let resolved = tree.open_directory("tags/a/current").unwrap();
        std::fs::write(root.path().join("new"), "new").unwrap();
        assert_eq!(remove(&tree, "/tags/a"), [true]);
        assert_eq!(
            renameat(&tree.root, "new", &resolved, "link"),
            Err(Errno::NOENT)
        );
    }

    #[test]
    fn a_file_behind_a_symbolic_link_stays() {
        let (root, tree) = tree_with_tag();
        let tags = root.path().join("tags");
        std::os::unix::fs::symlink(tags.join("a"), tags.join("alias")).unwrap();
        assert_eq!(remove(&tree, "/tags/alias"), [true]);
        assert_eq!(std::fs::read(tags.join("a/current/link")).unwrap(), b"old");
    }
}
