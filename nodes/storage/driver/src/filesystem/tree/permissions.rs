//! Directories of the layout that this process may not write to, for example because another user made them.

use std::io;
use std::path::Path;

use roadstead_util::permission_remedy;
use rustix::fs::{Access, access};
use rustix::io::Errno;

use super::{Tree, parent, write_error};
use crate::StoreError;

/// Every push creates directories in these.
const WRITTEN: [&str; 2] = [
    "docker/registry/v2/blobs/sha256",
    "docker/registry/v2/repositories",
];

impl Tree {
    /// Warns if pushes are going to fail. Pulls work, so the registry starts.
    pub(super) fn warn_of_unwritable_directories(&self) {
        for directory in unwritable_directories(&self.path) {
            tracing::warn!(
                root = %self.path.display(),
                directory,
                "pushes will fail: this process may not write to a directory of the storage; change its owner or its mode"
            );
        }
    }
}

/// The directories below a storage root that pushes write to, and that this process may not. Blocks.
pub fn unwritable_directories(root: &Path) -> Vec<&'static str> {
    let refused = WRITTEN.into_iter().filter_map(|it| refused(root, it));
    let mut directories: Vec<_> = refused.collect();
    directories.dedup();
    directories
}

/// The directory, or its nearest existing parent, if it cannot be written.
fn refused(root: &Path, directory: &'static str) -> Option<&'static str> {
    let mut nearest = directory;
    loop {
        match access(root.join(nearest), Access::WRITE_OK | Access::EXEC_OK) {
            Err(Errno::NOENT) if nearest != "." => nearest = parent(nearest),
            Err(Errno::ACCESS | Errno::PERM | Errno::ROFS) => return Some(nearest),
            _ => return None,
        }
    }
}

/// The remedy if the storage with this root has refused a write. Blocks.
pub(super) fn write_remedy(root: &Path, error: &StoreError) -> Option<String> {
    let StoreError::ReadOnly(cause) = error else {
        return None;
    };

    let remedy = permission_remedy(root, cause.kind())?;
    if cause.kind() == io::ErrorKind::ReadOnlyFilesystem {
        return Some(format!(
            "{remedy}. To serve only pulls, set storage.maintenance.readonly.enabled"
        ));
    }
    Some(remedy)
}

/// The error of a write to this path. A refused one names the path, whose permissions an operator has to change.
pub(super) fn write_error_at(path: &str, what: &str, errno: Errno) -> StoreError {
    match write_error(what, errno.into()) {
        StoreError::ReadOnly(cause) => {
            let named = format!("{path}: {cause}");
            StoreError::ReadOnly(io::Error::new(cause.kind(), named))
        }
        other => other,
    }
}
