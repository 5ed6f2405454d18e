//! A disk with simulated power cuts, to prove that data acknowledged by a server survives a restart.
//!
//! [`PowerCut::mount`] mounts a file system that lives in memory, on which the tested server runs. At any moment
//! [`PowerCut::image`] returns the state after a power cut, and [`Image::write_to`] writes it to a normal directory, on
//! which the server is started again.
//!
//! ```no_run
//! # use roadstead_powercut::{Cut, PowerCut};
//! # use std::path::Path;
//! # fn main() -> anyhow::Result<()> {
//! let disk = PowerCut::mount(Path::new("/tmp/disk"))?;
//! // The server runs on /tmp/disk and acknowledges a push.
//! let image = disk.image(Cut::Nothing);
//! image.write_to(Path::new("/tmp/after"))?;
//! for seed in 0..20 {
//!     let torn = image.with_cut(Cut::Some(seed));
//!     torn.write_to(Path::new(&format!("/tmp/after-{seed}")))?;
//! }
//! # Ok(())
//! # }
//! ```
//!
//! # Durable data
//!
//! Only the guarantees of POSIX, without the habits of any file system:
//!
//! - The bytes and the size of a file are durable when `fsync` or `fdatasync` has returned, or the write itself if the
//!   file was opened with `O_SYNC` or `O_DSYNC`. Its mode, owner and times are durable after `fsync`.
//! - A name is added or removed when `fsync` of its directory has returned. A name may refer to a file or directory
//!   that was never synced, which is then empty.
//! - A rename within a directory is one step. A rename between directories is one step in each: if only the target was
//!   synced, both have the name; if only the source was synced, neither has it.
//! - `sync`, `syncfs` and `sync_file_range` guarantee nothing here, because FUSE does not forward them. Pages written
//!   through a shared `mmap` reach the disk when the kernel writes them back, at the latest with `msync` or `fsync`.
//!
//! | module | contents |
//! |---|---|
//! | [`disk`] | the model: inodes, names, and their lifetimes |
//! | [`mod@file`], [`directory`] | one file, one directory: the visible state, the durable state, and the changes
//! between them |
//! | [`content`] | the bytes of a file, shared between copies |
//! | [`chance`] | the random choices of [`Cut::Some`] |
//! | [`image`] | [`Image`] and [`Cut`] |
//! | [`serve`] | the FUSE server |

mod chance;
mod content;
mod directory;
mod disk;
mod file;
mod image;
mod serve;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Context, Result};
use fuser::{BackgroundSession, Config, MountOption, SessionACL};
use rustix::io::Errno;
use rustix::mount::UnmountFlags;

pub use disk::Syncs;
pub use image::{Cut, Image};

use disk::Disk;
use serve::Served;

/// The disk, shared by the thread that serves it and the test that takes images.
#[derive(Clone, Debug)]
struct Shared(Arc<Mutex<Disk>>);

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Disk> {
        // A panic in the model fails its test through the EIO of that call; other calls still work.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A mounted disk. Dropping it unmounts it even if it is in use: calls of processes then fail with `ENOTCONN`.
#[derive(Debug)]
pub struct PowerCut {
    disk: Shared,
    mountpoint: PathBuf,
    session: Option<BackgroundSession>,
}

impl PowerCut {
    /// Mounts an empty disk on a directory. Needs `/dev/fuse` and the permission to mount.
    pub fn mount(mountpoint: &Path) -> Result<Self> {
        let mountpoint = mountpoint
            .canonicalize()
            .with_context(|| format!("finding the mountpoint {}", mountpoint.display()))?;
        // Checked only for a clear error message, because containers often lack the device.
        std::fs::File::options()
            .read(true)
            .write(true)
            .open("/dev/fuse")
            .context("opening /dev/fuse: the power-cut disk needs FUSE in the kernel, the device, and root")?;
        let disk = Shared(Arc::new(Mutex::new(Disk::new(serve::mounter()))));
        let mut config = Config::default();
        config.acl = SessionACL::All;
        config.mount_options = vec![
            MountOption::FSName("powercut".into()),
            MountOption::DefaultPermissions,
        ];
        let session = fuser::spawn_mount(Served::new(disk.clone()), &mountpoint, &config)
            .with_context(|| format!("mounting the power-cut disk on {}", mountpoint.display()))?;
        Ok(Self {
            disk,
            mountpoint,
            session: Some(session),
        })
    }

    /// The mount point, with all symbolic links resolved.
    pub fn mountpoint(&self) -> &Path {
        &self.mountpoint
    }

    /// Takes the state after a power cut at this moment. It includes all calls that the disk has answered, and no later
    /// ones. It shares all content and takes about half a millisecond per thousand inodes, so a test can take one at
    /// each acknowledgement while the server runs.
    pub fn image(&self, mode: Cut) -> Image {
        let disk = self.disk.lock().clone();
        Image::new(disk, mode)
    }

    /// Makes the whole content durable, as after a long time without changes; for the start of a test.
    pub fn settle(&self) {
        self.disk.lock().settle();
    }

    /// The space that files use, in whole blocks.
    pub fn used(&self) -> u64 {
        self.disk.lock().used()
    }

    /// Limits the space for files: a write beyond it fails with `ENOSPC`. Names use no space.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.disk.lock().capacity = bytes;
    }

    /// Limits the free space to this many bytes.
    pub fn fill_after(&self, bytes: u64) {
        let mut disk = self.disk.lock();
        disk.capacity = Some(disk.used().saturating_add(bytes));
    }

    /// Makes every change fail with `EROFS`, as after a device error. Earlier writes can still be synced.
    pub fn set_read_only(&self, read_only: bool) {
        self.disk.lock().read_only = read_only;
    }

    /// Answers no request until the result is dropped.
    #[must_use]
    pub fn hang(&self) -> impl Sized {
        self.disk.lock()
    }

    /// Makes every sync fail with `EIO`. As on Linux, the changes of the file stay visible but are never written, not
    /// even by a later successful sync. The steps of a directory are kept for the next sync.
    pub fn fail_sync(&self, fail: bool) {
        self.disk.lock().fail_sync = fail;
    }

    /// Makes every sync of a directory fail with `EINVAL`, like Windows shares.
    pub fn refuse_directory_syncs(&self) {
        self.disk.lock().refuses_directory_syncs = true;
    }

    /// The number of syncs since the disk was mounted. Each write to a file that was opened with `O_SYNC` or `O_DSYNC`
    /// counts as well.
    pub fn syncs(&self) -> Syncs {
        self.disk.lock().syncs
    }

    fn unmount(&self) -> Result<(), Errno> {
        match rustix::mount::unmount(&self.mountpoint, UnmountFlags::empty()) {
            // A lazy unmount alone would keep the session open while processes have open files, and joining would wait
            // for them; a forced unmount ends their calls.
            Err(Errno::BUSY) => {
                rustix::mount::unmount(&self.mountpoint, UnmountFlags::FORCE | UnmountFlags::DETACH)
            }
            other => other,
        }
    }
}

impl Drop for PowerCut {
    fn drop(&mut self) {
        let Some(session) = self.session.take() else {
            return;
        };
        // If the disk was already unmounted manually, the session has ended as well, and the error can be ignored.
        if matches!(self.unmount(), Ok(()) | Err(Errno::INVAL)) {
            drop(session.umount_and_join());
        }
    }
}
