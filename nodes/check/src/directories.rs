//! The local directories of a process. Nothing is created in them: it would belong to the user of the check.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use roadstead_config::{Config, DiskCacheSettings};
use roadstead_server::storage::local_directory;
use roadstead_storage_driver::DiskSpace;
use roadstead_util::{format_size, permission_remedy};
use rustix::fs::{Access, access};
use rustix::io::Errno;

use crate::finding::{Checked, Finding, failed, warning};

pub(crate) fn check(config: &Config) -> Vec<Finding> {
    let cache = config.storage.disk_cache.as_ref().map(disk_cache);
    let mut findings = Vec::from_iter(cache.map(|it| Finding::of("disk cache", it)));
    let of_machine = config.machines().map(|_| local_directory::of(config));
    let member = config.metadata.as_ref().map(|member| &member.dir);
    let of_registry = of_machine.as_ref().or(config.metadata_dir.as_ref());
    let checked = member.or(of_registry).map(|dir| writable(dir));
    findings.extend(checked.map(|it| Finding::of("metadata.dir", it)));
    for (setting, acme) in crate::servers::acme_sections(config) {
        if !roadstead_server::wiring::metadata::is_cluster(config)
            && let Some(path) = &acme.cache
        {
            let name = format!("{setting}: ACME cache");
            // The file of the CNCF registry is replaced in its directory.
            let directory = path.parent().filter(|_| path.is_file());
            findings.push(Finding::of(name, writable(directory.unwrap_or(path))));
        }
    }
    findings
}

/// The remedy for a directory that this user may not write to.
pub(crate) fn allow_writing(directory: &Path) -> String {
    let is_read_only = directory
        .ancestors()
        .map(|ancestor| access(ancestor, Access::WRITE_OK))
        .find(|tried| *tried != Err(Errno::NOENT))
        == Some(Err(Errno::ROFS));
    let refusal = if is_read_only {
        ErrorKind::ReadOnlyFilesystem
    } else {
        ErrorKind::PermissionDenied
    };

    permission_remedy(directory, refusal)
        .unwrap_or_else(|| "give it to the server's user".to_owned())
}

/// The remedy for a [`dangling_link`].
pub(crate) const MOUNT: &str = "mount the disk, or correct the link";

/// Describes this path if it is a symbolic link whose target is missing.
pub(crate) fn dangling_link(path: &Path) -> Option<String> {
    let target = std::fs::read_link(path).ok()?;
    let (link, target) = (path.display(), target.display());
    matches!(path.try_exists(), Ok(false))
        .then(|| format!("{link} is a link to {target}, which does not exist"))
}

/// Whether this file or directory exists, and this user may not write to it.
pub(crate) fn is_refused(path: &Path) -> bool {
    let refuses = |path: &Path| {
        matches!(
            access(path, Access::WRITE_OK),
            Err(Errno::ACCESS | Errno::PERM | Errno::ROFS)
        )
    };
    // `DIRECTORY/.` also tests the permission to enter the directory.
    refuses(path) || refuses(&path.join("."))
}

/// The directory, or its nearest existing parent, if files can be created in it.
fn nearest_writable(directory: &Path) -> Result<PathBuf, String> {
    let absolute =
        std::path::absolute(Path::new(".").join(directory)).map_err(|error| error.to_string())?;
    for nearest in absolute.ancestors() {
        // `PATH/.` fails if the path is a file.
        match access(nearest.join("."), Access::WRITE_OK | Access::EXEC_OK) {
            Ok(()) => return Ok(nearest.to_owned()),
            Err(Errno::NOENT) => {}
            Err(errno) => {
                let error = io::Error::from(errno);
                return Err(format!("{} cannot be written: {error}", nearest.display()));
            }
        }
    }
    Err(format!("{} cannot be created", directory.display()))
}

pub(crate) fn writable(directory: &Path) -> Checked {
    if let Some(link) = directory.ancestors().find_map(dangling_link) {
        return failed(link, MOUNT);
    }
    let state = match nearest_writable(directory) {
        Err(error) => return failed(error, allow_writing(directory)),
        Ok(_) if directory.is_dir() => "is writable",
        Ok(_) => "does not exist yet; the start can create it",
    };
    Ok(format!("{} {state}", directory.display()))
}

fn disk_cache(settings: &DiskCacheSettings) -> Checked {
    let own = settings.dir.join("roadstead-cache");
    let directory = if own.is_dir() { &own } else { &settings.dir };
    let detail = writable(directory)?;
    let nearest = nearest_writable(directory).ok();
    let disk = nearest.and_then(|it| DiskSpace::of(&it));
    let Some(disk) = disk.filter(|it| it.size_bytes < settings.max_size) else {
        return Ok(detail);
    };
    let (shown, size) = (settings.dir.display(), format_size(disk.size_bytes));
    warning(
        format!("the file system of {shown} has {size}, less than maxsize"),
        "lower storage.cache.disk.maxsize, or use a larger disk",
    )
}
