//! File systems below the root: mounted disks, and links to other disks.
//!
//! A rename works within one file system only. So a file is staged on the file system of its target, in a directory of
//! Roadstead's own: `/roadstead` on the root's, `_roadstead` at the top of each other. Roadstead and the CNCF registry skip
//! names that begin with `_`.

use std::collections::HashSet;
use std::path::Path;
use std::sync::Arc;

use parking_lot::RwLock;
use rustix::fs::{AtFlags, renameat, statat};
use rustix::io::Errno;
use uuid::Uuid;

use super::{Tree, home, parent, write_error};
use crate::{StoreError, StorePath};

/// Roadstead's own directory at the top of a file system that is not the root's.
const OWN: &str = "_roadstead";

/// Usual locations of separate disks, or of links to them. Disks that are mounted elsewhere are found as well.
const USUAL: [&str; 5] = [
    "docker/registry/v2/blobs",
    "docker/registry/v2/blobs/sha256",
    "docker/registry/v2/blobs/sha512",
    "docker/registry/v2/repositories",
    home::USUAL,
];

/// A file system of the tree.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Volume {
    /// Its highest directory, relative to the root; `.` is the root itself.
    top: String,
    /// Device and inode of `top`, to detect that the path leads elsewhere.
    identity: (u64, u64),
    /// Roadstead's own directory on it.
    own: String,
}

/// The kind of directory in which a file is staged.
#[derive(Debug, Clone, Copy)]
pub(super) enum Staging {
    Temporary,
    Uploads,
    /// Removed when the epoch ends.
    Epoch(u64),
}

impl Volume {
    fn holds(&self, name: &str) -> bool {
        let below = name.strip_prefix(self.top.as_str());
        self.top == "." || below.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    pub(super) fn at(&self, staging: Staging) -> String {
        let own = &self.own;
        match staging {
            Staging::Temporary => format!("{own}/tmp"),
            Staging::Uploads => format!("{own}/uploads"),
            Staging::Epoch(epoch) => format!("{own}/epochs/{epoch}"),
        }
    }
}

/// All known file systems, deepest first, the root's included.
#[derive(Debug, Default)]
pub(super) struct Volumes(RwLock<Arc<[Arc<Volume>]>>);

impl Volumes {
    pub(super) fn all(&self) -> Arc<[Arc<Volume>]> {
        Arc::clone(&self.0.read())
    }

    fn add(&self, volume: Arc<Volume>) {
        let mut known = self.0.write();
        let mut all = known.to_vec();
        all.retain(|one| one.top != volume.top);
        all.push(volume);
        all.sort_by_key(|one| std::cmp::Reverse((one.top != ".", one.top.len())));
        *known = all.into();
    }
}

impl Tree {
    /// Runs `work`, which moves a file between `path` and Roadstead's own directory on its file system. If the known file
    /// system turns out to be wrong, it runs again on the right one.
    pub(super) fn on_volume_of<T>(
        &self,
        path: &str,
        mut work: impl FnMut(&Volume) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let known = self.volume_of(parent(path));
        match work(&known) {
            Err(error) if is_apart(&error) => {
                let found = self.find_volume(parent(path))?;
                if found == known {
                    Err(error)
                } else {
                    work(&found)
                }
            }
            done => done,
        }
    }

    /// The file system on which a directory lies, as far as is known.
    pub(super) fn volume_of(&self, directory: &str) -> Arc<Volume> {
        let all = self.volumes.all();
        let found = all.iter().find(|volume| volume.holds(directory));
        found.map_or_else(|| Arc::new(self.root_volume()), Arc::clone)
    }

    /// Roadstead's own directories of a kind, on all file systems.
    pub(super) fn all_at(&self, staging: Staging) -> Vec<String> {
        self.volumes
            .all()
            .iter()
            .map(|one| one.at(staging))
            .collect()
    }

    /// Finds all file systems below the root.
    pub(super) fn find_volumes(&self) -> Result<(), StoreError> {
        self.find_volume(".")?;
        let mounted = self.mounted();
        let candidates = USUAL.into_iter().chain(mounted.iter().map(String::as_str));
        // The candidates share most of their parents.
        let mut examined = HashSet::from(["."]);
        for mut directory in candidates {
            while examined.insert(directory) {
                if self.identity_of(directory)?.is_some()
                    && self.are_apart(parent(directory), directory)?
                {
                    self.find_volume(directory)?;
                    break;
                }
                directory = parent(directory);
            }
        }
        Ok(())
    }

    /// Finds the file system of a directory; for a missing one, of its nearest existing parent.
    fn find_volume(&self, directory: &str) -> Result<Arc<Volume>, StoreError> {
        let mut top = directory;
        while top != "." && self.identity_of(top)?.is_none() {
            top = parent(top);
        }
        while top != "." && !self.are_apart(parent(top), top)? {
            top = parent(top);
        }
        let mut found = self.root_volume();
        if top == "." {
            // Files cannot be moved into the root from a staging directory on a separate disk.
            for inner in ["", "/tmp", "/uploads", "/epochs"] {
                let inner = format!("{}{inner}", self.home);
                if self.identity_of(&inner)?.is_some() && self.are_apart(".", &inner)? {
                    OWN.clone_into(&mut found.own);
                }
            }
        } else {
            found.identity = self.identity_of(top)?.ok_or(StoreError::Vanished)?;
            top.clone_into(&mut found.top);
            found.own = match top {
                home::USUAL => top.to_owned(),
                _ => format!("{top}/{OWN}"),
            };
        }
        let found = Arc::new(found);
        if !self.volumes.all().contains(&found) {
            if top != "." {
                tracing::info!(
                    directory = top,
                    "found another file system below the storage root; files for it are staged on it"
                );
            }
            self.volumes.add(Arc::clone(&found));
        }
        Ok(found)
    }

    fn root_volume(&self) -> Volume {
        Volume {
            top: ".".to_owned(),
            identity: self.identity,
            own: self.home.to_owned(),
        }
    }

    /// Whether two directories lie on different file systems. Tries to move a file that does not exist: the kernel checks
    /// the mounts first. Subvolumes of btrfs in one mount have different device numbers.
    fn are_apart(&self, one: &str, other: &str) -> Result<bool, StoreError> {
        let nothing = Uuid::new_v4().simple();
        let (from, to) = (format!("{one}/{nothing}"), format!("{other}/{nothing}"));
        if renameat(&self.root, from, &self.root, to) == Err(Errno::XDEV) {
            return Ok(true);
        }
        let device = |name| Ok::<_, StoreError>(self.identity_of(name)?.map(|(device, _)| device));
        Ok(device(one)? != device(other)?)
    }

    fn identity_of(&self, name: &str) -> Result<Option<(u64, u64)>, StoreError> {
        match statat(&self.root, name, AtFlags::empty()) {
            Ok(stat) => Ok(Some((stat.st_dev, stat.st_ino))),
            Err(Errno::NOENT | Errno::NOTDIR) => Ok(None),
            Err(errno) => Err(write_error("looking at a directory", errno.into())),
        }
    }

    /// Fails if a file system is not mounted any more: writes to the directory below it would be lost.
    pub(super) fn check_volumes(&self) -> Result<(), StoreError> {
        let all = self.volumes.all();
        let mut below = all.iter().filter(|volume| volume.top != ".");
        let is_there = |volume: &Arc<Volume>| {
            let found = self.identity_of(&volume.top);
            found.is_ok_and(|found| found == Some(volume.identity))
        };
        if below.all(is_there) {
            Ok(())
        } else {
            Err(StoreError::Vanished)
        }
    }

    /// Mountpoints below the root that the kernel lists.
    fn mounted(&self) -> Vec<String> {
        let (Ok(mounts), Ok(root)) = (
            std::fs::read_to_string("/proc/self/mountinfo"),
            self.path.canonicalize(),
        ) else {
            return Vec::new();
        };
        let points = mounts.lines().filter_map(|line| line.split(' ').nth(4));
        let below = points.filter_map(|point| Path::new(point).strip_prefix(&root).ok()?.to_str());
        // Escaped names are invalid in a store's path anyway.
        let ours = |name: &&str| format!("/{name}").parse::<StorePath>().is_ok();
        let ours = below.filter(|name| !name.is_empty()).filter(ours);
        ours.map(str::to_owned).collect()
    }
}

/// Whether a move failed because the target is on another file system.
pub(super) fn is_apart(error: &StoreError) -> bool {
    matches!(error, StoreError::Io { source, .. } if Errno::from_io_error(source) == Some(Errno::XDEV))
}
