//! `metadata.dir` and its default: the directory for the files that a process does not share with others.

use std::path::{Path, PathBuf};

use roadstead_config::{
    Config, DriverKind, MARK_OF_IMAGE, PACKAGE_CONFIG, ProgramName, state_directories,
};
use roadstead_oci::{Algorithm, Digest};

use super::{BucketLocation, SESSIONS};
use crate::wiring::metadata::is_cluster;
use crate::{DEFAULT_ROOT, program_name};

/// In the volume of the CNCF registry's images.
const OF_IMAGE: &str = "/var/lib/registry/roadstead";

/// The systemd units create it. A separate member has the same, so it can become a machine with its log.
const OF_UNITS: &str = "/var/lib/roadstead-metadata";

/// Among the container's own files, which outlast its restart. Any user may write there.
const OF_CONTAINER: &str = "/var/lib/roadstead-state";

/// The type that `statfs` gives a file system in memory.
const TMPFS_MAGIC: rustix::fs::FsWord = 0x0102_1994;

/// `metadata.dir`, or its default.
pub fn of(config: &Config) -> PathBuf {
    match &config.metadata_dir {
        Some(named) => named.clone(),
        None if config.machines().is_some() => of_machine(config),
        None if program_name() == ProgramName::Registry => OF_IMAGE.into(),
        None if is_cluster(config) => in_working_directory(),
        None => of_single_registry(config),
    }
}

/// The service's state directory, if it has one outside the storage. A working directory is none: any registry may start there.
pub(crate) fn outlasting_storage(config: &Config) -> Option<PathBuf> {
    let is_packaged = config.file.as_deref() == Some(Path::new(PACKAGE_CONFIG));
    let mut candidates = Vec::from_iter(config.metadata_dir.clone());

    if Path::new(MARK_OF_IMAGE).is_file() {
        match &config.storage.driver {
            DriverKind::Filesystem { root, .. } if is_in_memory(root) => {}
            DriverKind::Filesystem { .. } => candidates.push(OF_CONTAINER.into()),
            _ => candidates.push(OF_IMAGE.into()),
        }
    } else if is_packaged && has_units() && (config.machines().is_some() || !is_cluster(config)) {
        // Commands lack systemd's variable.
        candidates.push(OF_UNITS.into());
    } else {
        candidates.extend(state_directories());
    }

    match config.storage.driver {
        DriverKind::InMemory | DriverKind::Unnamed => None,
        _ => candidates
            .into_iter()
            .find(|directory| !is_shared(config, directory)),
    }
}

/// Such a mount is meant to be empty after each restart of its container.
fn is_in_memory(root: &Path) -> bool {
    let found = root
        .ancestors()
        .find_map(|path| rustix::fs::statfs(path).ok());
    found.is_some_and(|mount| mount.f_type == TMPFS_MAGIC)
}

/// An installed registry and its commands get the same directory, wherever they are started.
fn of_single_registry(config: &Config) -> PathBuf {
    let relative = in_working_directory();
    let is_packaged = config.file.as_deref() == Some(Path::new(PACKAGE_CONFIG));

    // Release 1.1.0 has used it. With a lock file, it is the directory of a storage instead.
    if relative.join(SESSIONS).is_file() && !relative.join("lock").is_file() {
        relative
    } else if Path::new(MARK_OF_IMAGE).is_file() {
        OF_IMAGE.into()
    } else if is_packaged && has_units() {
        OF_UNITS.into()
    } else {
        relative
    }
}

/// The first of the usual directories that is not in the storage.
fn of_machine(config: &Config) -> PathBuf {
    let [first, second] = match program_name() {
        ProgramName::Registry => [OF_IMAGE.into(), "/var/lib/roadstead".into()],
        _ if has_units() => [OF_UNITS.into(), in_working_directory()],
        _ => [in_working_directory(), "metadata".into()],
    };
    if is_shared(config, &first) {
        second
    } else {
        first
    }
}

fn in_working_directory() -> PathBuf {
    [DEFAULT_ROOT, "roadstead"].iter().collect()
}

fn has_units() -> bool {
    Path::new(OF_UNITS).symlink_metadata().is_ok()
}

/// A further socket of a single registry on a bucket without `metadata.dir`, named after the bucket. The default directory may
/// be unusable, or depend on a working directory that a command does not know.
pub fn fixed_socket(config: &Config) -> Option<PathBuf> {
    let bucket =
        BucketLocation::of(&config.storage.driver).filter(|_| config.metadata_dir.is_none())?;
    let service = match &config.storage.driver {
        DriverKind::S3(s3) => s3.endpoint.as_deref().unwrap_or_default(),
        DriverKind::Azure(azure) => &azure.account,
        _ => "gcs",
    };

    let hash = Digest::of(Algorithm::Sha256, format!("{service} {bucket}").as_bytes());
    let user = rustix::process::geteuid().as_raw();
    Some(format!("/dev/shm/roadstead-{user}-{:.16}.sock", hash.hex()).into())
}

/// Whether the directory is in the storage.
pub(crate) fn is_shared(config: &Config, directory: &Path) -> bool {
    let DriverKind::Filesystem { root, .. } = &config.storage.driver else {
        return false;
    };
    resolved(directory).starts_with(resolved(root))
}

/// Without symbolic links, as far as the path exists.
pub fn resolved(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_no_working_directory| path.to_owned());
    let real = |above: &Path| {
        Some(
            above
                .canonicalize()
                .ok()?
                .join(path.strip_prefix(above).ok()?),
        )
    };
    path.ancestors()
        .find_map(real)
        .unwrap_or_else(|| path.clone())
}
