//! The real directories of a history: storages, and the state of single registries.

use std::cell::Cell;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use tempfile::TempDir;

static ROOT: OnceLock<File> = OnceLock::new();

thread_local! {
    static MADE: Cell<u32> = const { Cell::new(0) };
}

/// The directories last until the result is dropped.
pub(crate) fn begin(parent: &Path) -> io::Result<TempDir> {
    let root = TempDir::with_prefix_in("roadstead-simulation-", parent)?;
    let opened = File::open(root.path())?;
    ROOT.set(opened).expect("one history in a process");
    Ok(root)
}

/// The path leads through a file descriptor, so that logs and errors are the same in each run.
pub(crate) fn new_directory() -> PathBuf {
    let root = ROOT.get().expect("a history has begun").as_raw_fd();
    MADE.set(MADE.get() + 1);

    let path = PathBuf::from(format!("/proc/self/fd/{root}/{}", MADE.get()));
    std::fs::create_dir(&path).expect("a scratch directory");
    path
}
