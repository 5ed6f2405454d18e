//! The local directories of a process. Nothing is created in them: it would belong to the user of the check.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use roadstead_config::{Config, DiskCacheSettings};
use roadstead_server::machine;
use roadstead_storage_driver::DiskSpace;
use roadstead_util::format_size;
use rustix::fs::{Access, access};
use rustix::io::Errno;

use crate::finding::{Finding, Outcome};

pub(crate) async fn check(config: &Config, limit: Duration) -> Vec<Finding> {
    let config = config.clone();
    crate::on_disk("directories", limit, move || all(&config)).await
}

fn all(config: &Config) -> Vec<Finding> {
    let mut findings = Vec::new();
    findings.extend(config.storage.disk_cache.as_ref().map(disk_cache));
    let of_machine = config.machines().map(|_| machine::directory(config));
    let member = config.metadata.as_ref().map(|member| &member.dir);
    findings.extend(
        member
            .or(of_machine.as_ref())
            .or(config.metadata_dir.as_ref())
            .map(|dir| writable("metadata.dir", dir)),
    );
    for (setting, acme) in crate::servers::acme_sections(config) {
        if !roadstead_server::wiring::metadata::is_cluster(config)
            && let Some(path) = &acme.cache
        {
            let name = format!("{setting}: ACME cache");
            // The file of the CNCF registry is replaced in its directory.
            let directory = path.parent().filter(|_| path.is_file());
            findings.push(writable(&name, directory.unwrap_or(path)));
        }
    }
    findings
}

/// The remedy for a directory that this user may not write to.
pub(crate) fn allow_writing() -> String {
    let user = rustix::process::geteuid().as_raw();
    format!(
        "give it to the server's user, on a writable file system; this check ran as user {user}"
    )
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
    // The dot needs the permission to enter a directory.
    refuses(path) || refuses(&path.join("."))
}

/// The directory, or its nearest existing parent, if files can be created in it.
fn nearest_writable(directory: &Path) -> Result<PathBuf, String> {
    let absolute =
        std::path::absolute(Path::new(".").join(directory)).map_err(|error| error.to_string())?;
    for nearest in absolute.ancestors() {
        // With the dot, a file is refused as no directory.
        match access(nearest.join("."), Access::WRITE_OK | Access::EXEC_OK) {
            Ok(()) => return Ok(nearest.to_owned()),
            Err(Errno::NOENT) => {}
            Err(errno) => {
                return Err(format!(
                    "{} cannot be written: {}",
                    nearest.display(),
                    io::Error::from(errno)
                ));
            }
        }
    }
    Err(format!("{} cannot be created", directory.display()))
}

pub(crate) fn writable(name: &str, directory: &Path) -> Finding {
    if let Some(link) = directory.ancestors().find_map(dangling_link) {
        return Finding::failed(name, link, MOUNT);
    }
    let shown = directory.display();
    match nearest_writable(directory) {
        Err(error) => Finding::failed(name, error, allow_writing()),
        Ok(_) if directory.is_dir() => Finding::passed(name, format!("{shown} is writable")),
        Ok(_) => Finding::passed(
            name,
            format!("{shown} does not exist yet; the start can create it"),
        ),
    }
}

fn disk_cache(settings: &DiskCacheSettings) -> Finding {
    const NAME: &str = "disk cache";
    let own = settings.dir.join("roadstead-cache");
    let directory = if own.is_dir() { &own } else { &settings.dir };
    let finding = writable(NAME, directory);
    let disk = nearest_writable(directory)
        .ok()
        .and_then(|it| DiskSpace::of(&it));
    match disk.map(|disk| disk.size_bytes) {
        Some(size) if finding.outcome == Outcome::Passed && size < settings.max_size => {
            Finding::warning(
                NAME,
                format!(
                    "the file system of {} has {}, less than maxsize",
                    settings.dir.display(),
                    format_size(size)
                ),
                "lower storage.cache.disk.maxsize, or use a larger disk",
            )
        }
        _ => finding,
    }
}
