//! Gives the files of a copy the times of their originals.

use std::fs::File;
use std::io;
use std::path::Path;
use std::time::SystemTime;

use crate::StorePath;

/// Sets the modification times of these files below a root, durably. Blocks.
pub fn set_times(root: &Path, times: &[(StorePath, SystemTime)]) -> io::Result<()> {
    for (path, time) in times {
        File::open(root.join(path.relative()))?.set_modified(*time)?;
    }
    Ok(rustix::fs::syncfs(File::open(root)?)?)
}
