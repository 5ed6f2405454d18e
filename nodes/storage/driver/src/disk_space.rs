//! The free space of a file system.

use std::fmt;
use std::path::Path;

use roadstead_util::format_size;

/// A tenth of a large disk lasts long. The alert `RoadsteadStorageLow` has the same limits.
const AMPLE_BYTES: u64 = 10_000_000_000;
const AMPLE_INODES: u64 = 100_000;

/// `inodes` is 0 where a file system has no limit for them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
pub struct DiskSpace {
    pub free_bytes: u64,
    pub size_bytes: u64,
    pub free_inodes: u64,
    pub inodes: u64,
}

impl DiskSpace {
    /// `None` if the file system does not tell. Blocks.
    pub fn of(path: &Path) -> Option<Self> {
        let disk = rustix::fs::statvfs(path).ok()?;
        (disk.f_blocks > 0).then(|| Self {
            free_bytes: disk.f_bavail.saturating_mul(disk.f_frsize),
            size_bytes: disk.f_blocks.saturating_mul(disk.f_frsize),
            free_inodes: disk.f_favail,
            inodes: disk.f_files,
        })
    }

    pub fn is_low(&self) -> bool {
        self.free_bytes < AMPLE_BYTES.min(self.size_bytes / 10)
            || self.free_inodes < AMPLE_INODES.min(self.inodes / 10)
    }
}

impl fmt::Display for DiskSpace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (free, size) = (format_size(self.free_bytes), format_size(self.size_bytes));
        write!(f, "{free} of {size}")?;
        if self.inodes > 0 {
            write!(f, ", and {} of {} inodes", self.free_inodes, self.inodes)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn space_is_low_by_bytes_or_by_inodes() {
        for (free_bytes, size_bytes, free_inodes, inodes, is_low) in [
            (10, 100, 0, 0, false),
            (9, 100, 0, 0, true),
            (90, 100, 9, 100, true),
            (AMPLE_BYTES, u64::MAX, AMPLE_INODES, u64::MAX, false),
        ] {
            let disk = DiskSpace {
                free_bytes,
                size_bytes,
                free_inodes,
                inodes,
            };
            assert_eq!(disk.is_low(), is_low, "{disk}");
        }
    }
}
