//! `storage`: the driver, and options of the storage.

use std::path::PathBuf;
use std::time::Duration;

use crate::azure::AzureSettings;
use crate::gcs::GcsSettings;
use crate::mistake::{Mistake, ValueOrigin};
use crate::node::ConfigNode;
use crate::reader::SettingReader;
use crate::s3::S3Settings;
use crate::scalar::InvalidValue;
use crate::{scalar, schema, suggest};

/// Keys under `storage` that are no drivers.
const OPTIONS: &[&str] = &["cache", "delete", "maintenance", "redirect", "tag"];

/// The volume of the CNCF registry's images.
const DEFAULT_ROOT: &str = "/var/lib/registry";
/// The CNCF registry's minimum: with fewer threads, a few slow disks stall every request.
const MIN_THREADS: usize = 25;
/// As in the CNCF registry.
const DEFAULT_THREADS: usize = 100;

/// Settings under `storage`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StorageSettings {
    /// The driver.
    pub driver: DriverKind,
    /// `delete.enabled`: manifests and blobs may be deleted over HTTP. Default: false.
    pub delete_enabled: bool,
    /// `maintenance.readonly.enabled`: requests that write are refused. Default: false.
    pub read_only: bool,
    /// `redirect.disable`: this process serves blobs itself, even if clients could be redirected to the store.
    /// Default: false.
    pub redirect_disabled: bool,
    /// `maintenance.uploadpurging`: the end of abandoned uploads.
    pub upload_purging: UploadPurging,
    /// `cache`: the cache of descriptors. Default: none.
    pub cache: Option<CacheKind>,
}

/// Settings under `storage.cache`: `blobdescriptor`, formerly `layerinfo`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CacheKind {
    /// A cache in this process.
    InMemory {
        /// `blobdescriptorsize`: the number of descriptors. Default: 10000. `None`, the meaning of 0: no limit.
        size: Option<usize>,
    },
    /// A cache in Redis.
    Redis,
}

/// A storage driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DriverKind {
    /// A directory, in the CNCF registry's layout.
    Filesystem {
        /// `rootdirectory`. Default: `/var/lib/registry`.
        root: PathBuf,
        /// `maxthreads`: concurrent file operations. Default: 100; minimum: 25.
        max_threads: usize,
    },
    /// Memory. The content is lost when the process ends.
    InMemory,
    /// A bucket.
    S3(Box<S3Settings>),
    /// A container of Azure Blob Storage.
    Azure(Box<AzureSettings>),
    /// A bucket of Google Cloud Storage.
    Gcs(Box<GcsSettings>),
    /// None. A file with `cluster` or `metadata` need not name a driver, since members of the metadata service and
    /// `roadstead cluster` store nothing. Every other command refuses it.
    Unnamed,
}

/// Settings under `storage.maintenance.uploadpurging`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UploadPurging {
    /// `enabled`. Default: true, since abandoned uploads fill disks.
    pub enabled: bool,
    /// `age`: uploads that began longer ago are ended. Default: 168 h, a week for the slowest connection.
    pub age: Duration,
    /// `interval`: the time between two purges. Default: 24 h.
    pub interval: Duration,
    /// `dryrun`: end no upload, and log the number of open ones. Default: false.
    pub dry_run: bool,
}

impl Default for UploadPurging {
    fn default() -> Self {
        Self {
            enabled: true,
            age: Duration::from_hours(168),
            interval: Duration::from_hours(24),
            dry_run: false,
        }
    }
}

impl StorageSettings {
    /// The filesystem driver in this directory, with everything else at its default.
    pub fn at(root: PathBuf) -> Self {
        Self::with(DriverKind::Filesystem {
            root,
            max_threads: DEFAULT_THREADS,
        })
    }

    pub(crate) fn with(driver: DriverKind) -> Self {
        Self {
            driver,
            delete_enabled: false,
            read_only: false,
            redirect_disabled: false,
            upload_purging: UploadPurging::default(),

            cache: None,
        }
    }

    /// `root` is the default directory of the filesystem driver.
    pub(crate) fn read(reader: &mut SettingReader<'_>, root: Option<PathBuf>) -> Self {
        let root = root.unwrap_or_else(|| PathBuf::from(DEFAULT_ROOT));
        let default = Self::with(driver(reader, root));
        Self {
            delete_enabled: reader
                .read("storage.delete.enabled", scalar::boolean)
                .unwrap_or(default.delete_enabled),
            read_only: reader
                .read("storage.maintenance.readonly.enabled", scalar::boolean)
                .unwrap_or(default.read_only),
            redirect_disabled: reader
                .read("storage.redirect.disable", scalar::driver_boolean)
                .unwrap_or(default.redirect_disabled),
            upload_purging: UploadPurging::read(reader),
            cache: CacheKind::read(reader),
            driver: default.driver,
        }
    }
}

/// The one driver. If there is a mistake about it, the result is not used.
fn driver(reader: &mut SettingReader<'_>, default_root: PathBuf) -> DriverKind {
    let is_of_cluster = ["cluster", "metadata"]
        .iter()
        .any(|key| reader.below(key).is_set());
    if is_of_cluster && !reader.below("storage").is_set() {
        return DriverKind::Unnamed;
    }
    let drivers = named_drivers(reader);
    if let [_, .., (last, place)] = drivers[..] {
        // Operators often set REGISTRY_STORAGE_S3_BUCKET for an image whose file has `filesystem`.
        let names: Vec<&str> = drivers.iter().map(|(name, _)| *name).collect();
        let reason = format!(
            "multiple storage drivers specified in configuration or environment: {} \
             (set REGISTRY_STORAGE={last} to replace the driver)",
            names.join(", ")
        );
        reader.add_mistake(Mistake::new("storage", place.clone(), reason));
    }
    for name in ["s3", "s3aws"] {
        if drivers.iter().any(|(named, _)| *named == name)
            && let Some(s3) = S3Settings::read(&mut reader.below(&format!("storage.{name}")))
        {
            return DriverKind::S3(Box::new(s3));
        }
    }
    if drivers.iter().any(|(name, _)| *name == "azure")
        && let Some(azure) = AzureSettings::read(&mut reader.below("storage.azure"))
    {
        return DriverKind::Azure(Box::new(azure));
    }
    if drivers.iter().any(|(name, _)| *name == "gcs")
        && let Some(gcs) = GcsSettings::read(&mut reader.below("storage.gcs"))
    {
        return DriverKind::Gcs(Box::new(gcs));
    }
    if drivers.iter().any(|(name, _)| *name == "inmemory") {
        return DriverKind::InMemory;
    }
    DriverKind::Filesystem {
        root: reader
            .text("storage.filesystem.rootdirectory")
            .map_or(default_root, PathBuf::from),
        max_threads: reader
            .read("storage.filesystem.maxthreads", threads)
            .unwrap_or(DEFAULT_THREADS)
            .max(MIN_THREADS),
    }
}

/// Negative numbers mean the minimum.
fn threads(text: &str) -> Result<usize, InvalidValue> {
    match scalar::integer(text)? {
        ..0 => Ok(0),
        _ => scalar::count(text),
    }
}

/// The drivers in the file, in order. Unknown names are reported already.
fn named_drivers<'a>(reader: &mut SettingReader<'a>) -> Vec<(&'a str, &'a ValueOrigin)> {
    let storage = reader.node("storage");
    let entries = storage.map_or(&[][..], ConfigNode::entries);
    let named: Vec<_> = entries
        .iter()
        .filter(|(name, _)| !OPTIONS.contains(&name.as_str()))
        .map(|(name, value)| (name.as_str(), &value.origin))
        .collect();
    if named.is_empty() {
        let place = storage.map_or(ValueOrigin::BuiltIn, |storage| storage.origin.clone());
        let reason = "no storage driver is configured; name one, for example storage: filesystem";
        reader.add_mistake(Mistake::new("storage", place, reason));
    }
    let known = |name: &str| schema::is_known(&format!("storage.{name}"));
    named.into_iter().filter(|(name, _)| known(name)).collect()
}

const CACHES: &[&str] = &["inmemory", "redis"];
/// As in the CNCF registry.
const CACHE_SIZE: usize = 10_000;

impl CacheKind {
    fn read(reader: &mut SettingReader<'_>) -> Option<Self> {
        let cache = &mut reader.below("storage.cache");
        let size = cache.read("blobdescriptorsize", scalar::count);
        let is_new = cache.below("blobdescriptor").is_set();
        let key = if is_new {
            "blobdescriptor"
        } else {
            "layerinfo"
        };
        match cache.text(key)?.as_str() {
            "inmemory" => Some(Self::InMemory {
                size: Some(size.unwrap_or(CACHE_SIZE)).filter(|size| *size > 0),
            }),
            "redis" => Some(Self::Redis),
            other => {
                // As in the CNCF registry: a registry without a cache is slower, and correct.
                let meant = suggest::nearest(other, CACHES.iter().copied());
                let meant =
                    meant.map_or_else(String::new, |meant| format!("; did you mean {meant}?"));
                cache.warning(key, format!("unknown cache; none is used{meant}"));
                None
            }
        }
    }
}

const PURGING: &str = "storage.maintenance.uploadpurging";

impl UploadPurging {
    fn read(reader: &mut SettingReader<'_>) -> Self {
        let default = Self::default();
        let read = Self {
            enabled: reader
                .read("storage.maintenance.uploadpurging.enabled", scalar::boolean)
                .unwrap_or(default.enabled),
            age: reader
                .period(
                    "storage.maintenance.uploadpurging.age",
                    scalar::positive_duration,
                )
                .unwrap_or(default.age),
            interval: reader
                .period(
                    "storage.maintenance.uploadpurging.interval",
                    scalar::positive_duration,
                )
                .unwrap_or(default.interval),
            dry_run: reader
                .read("storage.maintenance.uploadpurging.dryrun", scalar::boolean)
                .unwrap_or(default.dry_run),
        };
        if read.enabled {
            warn_of_missing_settings(reader);
        }
        read
    }
}

/// The CNCF registry refuses an incomplete map; here the defaults are used, with a warning.
fn warn_of_missing_settings(reader: &mut SettingReader<'_>) {
    let Some(map) = reader.node(PURGING).filter(|map| map.is_set()) else {
        return;
    };
    let absent: Vec<&str> = ["age", "interval", "dryrun"]
        .into_iter()
        .filter(|name| !map.get(name).is_some_and(ConfigNode::is_set))
        .collect();
    if !absent.is_empty() {
        let text = format!(
            "using the default of what is missing: {}",
            absent.join(", ")
        );
        reader.warning(PURGING, text);
    }
}

#[cfg(test)]
mod tests;
