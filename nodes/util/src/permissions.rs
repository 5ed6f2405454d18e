//! Tells an operator why the system refuses a file or a directory, and how to allow it.

use std::fs::Metadata;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::process::geteuid;

use crate::user_name;

/// Linux follows no more symbolic links either.
const MOST_LINKS: usize = 40;

/// Adds the [`permission_remedy`] to an error that has one. Blocks.
pub fn with_permission_remedy(path: &Path, error: io::Error) -> io::Error {
    match permission_remedy(path, error.kind()) {
        Some(remedy) => io::Error::new(error.kind(), format!("{error}; {remedy}")),
        None => error,
    }
}

/// The owner, the user of this process and the remedy, if the system has refused this path. `None` for other errors. Blocks.
pub fn permission_remedy(path: &Path, error: ErrorKind) -> Option<String> {
    match error {
        ErrorKind::PermissionDenied => denied(&link_target(path)?),
        ErrorKind::ReadOnlyFilesystem => Some(format!(
            "mount it writable; for a systemd service, add `ReadWritePaths={}` with `systemctl edit`",
            path.display()
        )),
        _ => None,
    }
}

/// Unlike `canonicalize`, this works if the target is out of reach, as certbot's keys are.
fn link_target(path: &Path) -> Option<PathBuf> {
    let follow = |link: &PathBuf| Some(link.parent()?.join(link.read_link().ok()?));
    let targets = std::iter::successors(std::path::absolute(path).ok(), follow);
    targets.take(MOST_LINKS).last()
}

fn denied(path: &Path) -> Option<String> {
    let (nearest, metadata) = path
        .ancestors()
        .find_map(|ancestor| Some((ancestor, ancestor.metadata().ok()?)))?;

    let user_id = geteuid().as_raw();
    let user = user_name(user_id);

    let mut culprit = ownership(nearest, &metadata);
    let shown = path.display();
    let remedy = match path.try_exists() {
        Ok(true) if metadata.is_dir() => {
            if metadata.uid() == user_id {
                culprit = foreign_entry(path, user_id).unwrap_or(culprit);
            }
            format!("run `chown -R {user} {shown}` and `chmod -R u+rwX {shown}`")
        }
        Ok(true) if metadata.uid() == user_id => format!("run `chmod u+rw {shown}`"),
        Ok(true) => format!("run `chown {user} {shown}`"),
        Ok(false) => format!("run `install -d -o {user} {shown}`"),
        Err(_denied) if nearest == Path::new("/home") => {
            "set `ProtectHome=read-only` with `systemctl edit`".to_owned()
        }
        Err(_denied) => format!(
            "use a path outside of {}, or let {user} enter that directory",
            nearest.display()
        ),
    };

    // The owner of a storage has to stay if an operator has only started a command as the wrong user.
    Some(format!(
        "{culprit}, and this process runs as user {user}. If the server runs as that user, {remedy}; otherwise use the server's user, or sudo"
    ))
}

/// The ownership of an entry that another user has left in a directory of this user.
fn foreign_entry(directory: &Path, user_id: u32) -> Option<String> {
    let mut entries = directory.read_dir().ok()?.flatten();
    entries.find_map(|entry| {
        let metadata = entry.metadata().ok()?;
        let is_foreign = metadata.uid() != user_id && entry.file_name() != "lost+found";
        is_foreign.then(|| ownership(&entry.path(), &metadata))
    })
}

fn ownership(path: &Path, metadata: &Metadata) -> String {
    let owner = user_name(metadata.uid());
    let mode = metadata.mode() & 0o777;
    format!(
        "{} belongs to user {owner} (mode {mode:03o})",
        path.display()
    )
}
