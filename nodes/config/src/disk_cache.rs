//! `storage.cache.disk`: a cache of a bucket's blobs on the node's disk.

use std::path::PathBuf;
use std::time::Duration;

use crate::patterns;
use crate::reader::SettingReader;
use crate::scalar::{self, InvalidValue};

/// A smaller cache has no room beside its own records, and its size probably lacks a unit.
const SMALLEST: u64 = 1_000_000;
/// An outage that begins in the evening lasts until the morning.
const STALE: Duration = Duration::from_hours(12);

/// Settings under `storage.cache.disk`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskCacheSettings {
    /// `dir` (path): directory of this node's [disk cache](cache.md#disk-cache) in front of a bucket; no effect with
    /// `filesystem` or `inmemory`. Default: none, so no disk cache.
    pub dir: PathBuf,
    /// `maxsize` (size): space that the disk cache may take; at least `1MB`. Required with `dir`.
    pub max_size: u64,
    /// `stale` (duration): time for which [last-known](cache.md#bucket-outages) tags and links are served while the
    /// bucket fails. Default: `12h`.
    pub stale: Duration,
    /// `pinned` (list of patterns): repositories that are [fetched whole](cache.md#pinned-repositories), never evicted.
    pub pinned: Vec<String>,
}

impl DiskCacheSettings {
    pub(crate) fn read(reader: &mut SettingReader<'_>, is_local: bool) -> Option<Self> {
        let disk = &mut reader.below("storage.cache.disk");
        let stale = disk.period_or("stale", STALE);
        let pinned = disk.list("pinned", scalar::text);
        patterns::check_repositories(disk, "pinned");
        if disk.entries("").iter().all(|(_, value)| value.is_blank()) {
            return None;
        }
        let dir = disk.required_path("dir", "write a directory, as in /var/cache/roadstead");
        let max_size = disk.required("maxsize", "write the cache's size, as in 50GB", max_size);
        if is_local {
            let text = "has no effect: the disk cache is for the drivers s3, azure and gcs";
            disk.warning("", text);
            return None;
        }
        Some(Self {
            dir: dir?,
            max_size: max_size?,
            stale,
            pinned,
        })
    }
}

fn max_size(text: &str) -> Result<u64, InvalidValue> {
    match scalar::size(text)? {
        ..SMALLEST => Err(InvalidValue::new(
            "is less than 1MB; write a size with a unit, as in 50GB, or remove storage.cache.disk for no cache",
        )),
        bytes => Ok(bytes),
    }
}

#[cfg(test)]
mod tests;
