//! Database files that hold secrets.

use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

/// Opens or creates a file that only its owner can read. Its name survives a power cut.
pub fn open_private(path: &Path) -> io::Result<File> {
    let parent = path.parent().unwrap_or_else(|| Path::new("."));
    std::fs::create_dir_all(parent)?;
    let file = File::options()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(path)?;
    let is_named = |ancestor: &&Path| !ancestor.as_os_str().is_empty();
    for directory in parent.ancestors().filter(is_named).take(2) {
        File::open(directory)?.sync_all()?;
    }
    Ok(file)
}
