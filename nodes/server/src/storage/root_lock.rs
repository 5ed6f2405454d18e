//! The lock on a storage root: exclusive for a single registry, shared by the nodes of a cluster.
//!
//! The kernel releases it when the process ends. Between machines it works as far as the file system supports locks
//! (NFS does); a single registry therefore also checks the claim, which needs no lock.

use std::fs::{File, TryLockError};
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use roadstead_util::{FailureStreak, Reserve, is_disk_full};

use super::InUse;

/// In the storage root, outside the CNCF registry's layout.
const FILE: &str = "lock";

/// Longer than the restart of a single registry that is to stay one.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// Held until dropped.
#[derive(Debug)]
pub struct RootLock {
    /// Absent if the disk has no room for it, or refuses writes.
    _file: Option<File>,
    /// The root itself, if directories can be locked: the lock file disappears if the root is emptied while it is
    /// served.
    _root: Option<File>,
}

impl RootLock {
    /// For a single registry.
    pub(super) fn alone(root: &Path) -> Result<Self> {
        create_reserve(root);
        Self::for_copy(root)
    }

    /// For a backup or a restore, which leave no reserve of disk space.
    pub(super) fn for_copy(root: &Path) -> Result<Self> {
        Self::take(root, File::try_lock, InUse::root)
    }

    /// For a node of a cluster. A new machine waits for the single registry that is about to become a machine, too.
    pub(super) async fn shared(root: &Path, waits: bool) -> Result<Self> {
        let failures = FailureStreak::default();
        loop {
            create_reserve(root);
            match Self::take(root, File::try_lock_shared, served_alone) {
                Err(error) if waits && error.is::<InUse>() => {}
                locked => return locked,
            }
            if failures.begin() {
                tracing::warn!(root = %root.display(), "waiting until the single registry on this storage stops, or restarts with cluster.machines");
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    fn take(
        root: &Path,
        lock: impl Fn(&File) -> Result<(), TryLockError>,
        refusal: fn(&Path) -> InUse,
    ) -> Result<Self> {
        let path = roadstead_storage_driver::home(root).join(FILE);
        let location = || format!("storage.filesystem.rootdirectory: {}", path.display());
        let reserve = Reserve::beside(&path);
        let mut options = File::options();
        let options = options.read(true).write(true).create(true).truncate(false);
        let locked_root = File::open(root).ok().map(|root| (lock(&root), root));
        let has_root = matches!(
            locked_root,
            Some((Ok(()) | Err(TryLockError::WouldBlock), _))
        );
        let file = match reserve.lend(0, is_disk_full, || options.open(&path)) {
            Err(it) if has_root && (is_disk_full(&it) || it.kind() == ErrorKind::NotFound) => None,
            Err(_) if has_root && refuses_new_files(&path) => None,
            opened => Some(opened.with_context(location)?),
        };
        let is_taken =
            |locked: &Result<(), TryLockError>| matches!(locked, Err(TryLockError::WouldBlock));
        let locked = file.as_ref().map_or(Ok(()), &lock);
        if is_taken(&locked) || locked_root.as_ref().is_some_and(|(it, _)| is_taken(it)) {
            bail!(refusal(root))
        }
        match locked {
            Ok(()) | Err(TryLockError::WouldBlock) => {}
            // The log of upload sessions and the claim still protect the storage.
            Err(TryLockError::Error(error)) if error.kind() == ErrorKind::Unsupported => {
                tracing::warn!(
                    "the file system of the storage root does not support locks: make sure that only one registry uses it"
                );
            }
            Err(TryLockError::Error(error)) => return Err(error).with_context(location),
        }
        let locked_root = locked_root.filter(|(locked, _)| locked.is_ok());
        Ok(Self {
            _file: file,
            _root: locked_root.map(|(_, root)| root),
        })
    }
}

/// With the directory of the lock file.
fn create_reserve(root: &Path) {
    Reserve::beside(&roadstead_storage_driver::home(root).join(FILE)).create();
}

fn served_alone(root: &Path) -> InUse {
    InUse(format!(
        "storage.filesystem.rootdirectory: {} is in use by a roadstead that serves it alone, not as a node of a cluster; \
         stop that one first",
        root.display()
    ))
}

/// In a writable directory, a lock file that cannot be opened belongs to another user's registry.
fn refuses_new_files(lock: &Path) -> bool {
    let is_refused = |home| rustix::fs::access(home, rustix::fs::Access::WRITE_OK).is_err();
    lock.parent().is_some_and(is_refused)
}
