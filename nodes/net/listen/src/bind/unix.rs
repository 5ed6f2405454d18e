//! Unix sockets, and stale socket files of earlier processes.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileTypeExt as _;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};

use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType};

use crate::listener::Listener;

/// Listens on the path. The umask determines the mode.
///
/// A process leaves its socket file behind when it ends. A file on which no process listens is removed. Processes that
/// start at the same time check and remove it one after the other, so that none removes another's new socket.
pub(super) async fn bind(path: PathBuf) -> io::Result<Vec<Listener>> {
    let socket = tokio::task::spawn_blocking(move || take(&path)).await;
    Ok(vec![Listener::unix(socket.map_err(io::Error::other)??)?])
}

fn take(path: &Path) -> io::Result<UnixListener> {
    let _lock = lock_directory(path)?;
    match UnixListener::bind(path) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
        bound => return bound,
    }
    if !fs::symlink_metadata(path)?.file_type().is_socket() {
        return Err(io::ErrorKind::AlreadyExists.into());
    }
    if is_alive(path)? {
        return Err(io::ErrorKind::AddrInUse.into());
    }
    fs::remove_file(path)?;
    tracing::info!(path = %path.display(), "removed a stale socket");
    UnixListener::bind(path)
}

/// An exclusive lock on the directory, which needs no lock file. Held from the check until the socket listens.
fn lock_directory(path: &Path) -> io::Result<File> {
    let directory = path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty())
        .unwrap_or_else(|| Path::new("."));
    let directory = File::open(directory)?;
    directory.lock()?;
    Ok(directory)
}

/// Whether a process listens. Only a refused connection says no: a full queue is a process that is busy.
fn is_alive(path: &Path) -> io::Result<bool> {
    use rustix::io::Errno;
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
    match rustix::net::connect(&socket, &SocketAddrUnix::new(path)?) {
        Ok(()) | Err(Errno::AGAIN | Errno::INPROGRESS | Errno::PROTOTYPE) => Ok(true),
        Err(Errno::CONNREFUSED) => Ok(false),
        Err(error) => Err(error.into()),
    }
}
