//! Creates a missing htpasswd file with one user, so that a registry with a mistyped path is not open to all.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use roadstead_util::random_bytes;

use super::password::Hash;
use crate::error::AuthBuildError;
use crate::watched;

/// The user name, as in the CNCF registry.
pub(super) const USER: &str = "docker";

/// bcrypt's default, as in the CNCF registry.
const COST: u32 = 10;

/// Creates the file if it is missing. The password is logged this once: there is no other way to learn it.
pub(crate) fn if_missing(path: &Path) -> Result<(), AuthBuildError> {
    let io_error = |source| AuthBuildError::File(watched::io_error(path, source));
    if path.try_exists().map_err(io_error)? {
        return Ok(());
    }
    let random = random_bytes::<32>().map_err(|_none| AuthBuildError::NoRandomness)?;
    let password = URL_SAFE_NO_PAD.encode(random);
    let hash = Hash::of(&password, COST).map_err(|_none| AuthBuildError::NoRandomness)?;
    let line = format!("{USER}:{}\n", hash.as_str());
    let not_created = |error: io::Error| AuthBuildError::NoUserFile(path.to_owned(), error.kind());
    if put_new(path, &line).map_err(not_created)? {
        tracing::warn!(
            user = USER,
            password,
            path = %path.display(),
            "htpasswd is missing, provisioning with default user"
        );
    }
    Ok(())
}

/// Whether this call created the file. Other processes never see a part of it, and an existing file is never replaced.
fn put_new(path: &Path, content: &str) -> io::Result<bool> {
    let directory = directory_of(path);
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory)?;
    // Temporary files are readable by their owner alone.
    let mut file = tempfile::NamedTempFile::new_in(directory)?;
    file.write_all(content.as_bytes())?;
    file.as_file().sync_all()?;
    match file.persist_noclobber(path) {
        Ok(_made) => sync_directory(directory).map(|()| true),
        Err(other) if other.error.kind() == io::ErrorKind::AlreadyExists => {
            // Another process was faster, or the path is a dangling symbolic link, which then cannot be read.
            fs::metadata(path).map(|_| false)
        }
        Err(other) => Err(other.error),
    }
}

/// The directory of a path; `.` for a bare name.
pub(super) fn directory_of(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

pub(super) fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::super::file::UserFile;
    use super::*;

    #[test]
    fn a_created_file_is_readable_by_its_owner_alone() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("auth/htpasswd");
        if_missing(&path).unwrap();
        let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(&path), 0o600);
        assert_eq!(mode(path.parent().unwrap()), 0o700);
        let content = fs::read(&path).unwrap();
        let file = UserFile::parse(&content).unwrap();
        assert_eq!(file.get(USER).unwrap().cost(), COST);
        if_missing(&path).unwrap();
        assert_eq!(fs::read(&path).unwrap(), content);
        assert_eq!(fs::read_dir(path.parent().unwrap()).unwrap().count(), 1);
    }

    #[test]
    fn a_file_that_cannot_be_created_is_called_missing() {
        let error = if_missing(Path::new("/proc/htpasswd")).unwrap_err();
        let expected = "/proc/htpasswd does not exist, and the registry cannot create it";
        assert!(error.to_string().starts_with(expected), "{error}");
    }

    #[test]
    fn an_existing_file_is_not_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("htpasswd");
        fs::write(&path, "theirs").unwrap();
        assert!(!put_new(&path, "mine").unwrap());
        assert_eq!(fs::read_to_string(&path).unwrap(), "theirs");
        let dangling = directory.path().join("dangling");
        std::os::unix::fs::symlink("nowhere", &dangling).unwrap();
        assert!(if_missing(&dangling).is_err());
    }
}
