//! Lookups of many paths in one go.

use std::os::fd::OwnedFd;

use rustix::fs::{AtFlags, Mode, OFlags, openat, statat};
use rustix::io::Errno;

use super::{Tree, relative};
use crate::driver::DirectoryEntry;
use crate::{Optional as _, StoreError, StorePath};

impl Tree {
    /// Which of these exist. Starts at their common directory, so that the kernel resolves that once: this halves the time
    /// for ten thousand tags.
    pub(in super::super) fn which_exist(
        &self,
        paths: &[StorePath],
    ) -> Result<Vec<bool>, StoreError> {
        let names: Vec<&str> = paths.iter().map(relative).collect();
        let common = common_directory(&names);
        let above = match common.trim_end_matches('/') {
            "" => ".",
            above => above,
        };
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let opened = match openat(&self.root, above, flags, Mode::empty()) {
            Ok(opened) => opened,
            Err(Errno::NOENT | Errno::NOTDIR) => {
                return self.check_root().map(|()| vec![false; paths.len()]);
            }
            Err(errno) => return Err(lookup_error(above, errno)),
        };
        let below = |name: &&str| name.strip_prefix(common).unwrap_or(name).to_owned();
        self.which_are_in(&opened, names.iter().map(below))
    }

    /// Which of these exist below an open directory. Fails if the root is gone, instead of calling everything absent.
    fn which_are_in(
        &self,
        opened: &OwnedFd,
        paths: impl Iterator<Item = String>,
    ) -> Result<Vec<bool>, StoreError> {
        let is_there = |path: String| match statat(opened, path.as_str(), AtFlags::empty()) {
            Ok(_) => Ok(true),
            Err(Errno::NOENT | Errno::NOTDIR) => Ok(false),
            Err(errno) => Err(lookup_error(&path, errno)),
        };
        let there: Vec<bool> = paths.map(is_there).collect::<Result<_, _>>()?;
        if !there.iter().all(|there| *there) {
            self.check_root()?;
        }
        Ok(there)
    }

    /// Which names contain this file, as far as is cached.
    pub(in super::super) fn known_to_hold(
        &self,
        directory: &StorePath,
        file: &str,
        names: &[String],
    ) -> Vec<bool> {
        let known = self
            .is_local()
            .then(|| self.open_directory(relative(directory)).ok())
            .flatten()
            .and_then(|opened| self.listings.held(&opened, file, names));
        known.unwrap_or_else(|| vec![false; names.len()])
    }

    /// Which of these names contain this file; cached together with the directory's names.
    pub(in super::super) fn which_hold(
        &self,
        directory: &StorePath,
        file: &str,
        names: &[String],
    ) -> Result<Vec<bool>, StoreError> {
        let opened = match self.open_directory(relative(directory)) {
            Ok(opened) => opened,
            Err(Errno::NOENT | Errno::NOTDIR) => {
                return self.check_root().map(|()| vec![false; names.len()]);
            }
            Err(errno) => return Err(lookup_error(relative(directory), errno)),
        };
        let start = self.is_local().then(|| self.listings.begin_lookup(&opened));
        let paths = names.iter().map(|name| format!("{name}/{file}"));
        let there = self.which_are_in(&opened, paths)?;
        if let Some(start) = start.flatten() {
            self.listings.hold(&opened, start, file, names, &there);
        }
        Ok(there)
    }

    pub(in super::super) fn list_if_there(
        &self,
        directory: &StorePath,
        limit: usize,
    ) -> Result<Vec<DirectoryEntry>, StoreError> {
        let entries = self.list(directory, None, limit);
        Ok(entries.optional()?.unwrap_or_default())
    }
}

fn lookup_error(name: &str, errno: Errno) -> StoreError {
    StoreError::io(format!("stat {name}"), errno)
}

/// The common directory of these paths, with its final slash; empty for the root.
fn common_directory<'a>(names: &[&'a str]) -> &'a str {
    let Some((first, others)) = names.split_first() else {
        return "";
    };
    let alike = |one: &str, other: &str| {
        let pairs = one.bytes().zip(other.bytes());
        pairs.take_while(|(one, other)| one == other).count()
    };
    let alike = others
        .iter()
        .fold(first.len(), |least, other| least.min(alike(first, other)));
    let end = first
        .bytes()
        .take(alike)
        .rposition(|byte| byte == b'/')
        .map_or(0, |slash| slash + 1);
    first.get(..end).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_common_directory_ends_with_a_slash() {
        for (names, common) in [
            (&["a/b/c", "a/b/d"][..], "a/b/"),
            (&["a/bc/x", "a/bd/x"], "a/"),
            (&["a/b", "a/b/c"], "a/"),
            (&["a/b"], "a/"),
            (&["a", "b"], ""),
            (&["."], ""),
            (&[], ""),
        ] {
            assert_eq!(common_directory(names), common, "{names:?}");
        }
    }
}
