//! The sockets at which `roadstead status` reaches read-only single registries. Such a registry leaves no mark in its storage,
//! which it may share with a writing one and with further read-only ones. So each has a socket of its own, named after its
//! storage, its configuration file and its process.

use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use roadstead_admin::AdminSocket;
use roadstead_config::Config;
use roadstead_oci::{Algorithm, Digest};

use crate::storage;

/// Writable also where the storage and the root file system are not.
const DIRECTORY: &str = "/dev/shm";

/// Opens this registry's socket, and removes those that crashed ones have left.
pub(crate) fn open(config: &Config) -> Option<AdminSocket> {
    for socket in beginning_with(&storage_prefix(config)?) {
        let connected = UnixStream::connect(&socket);
        if connected.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused) {
            let _or_of_another_user = std::fs::remove_file(socket);
        }
    }

    let name = format!("{}{}.sock", file_prefix(config)?, std::process::id());
    AdminSocket::open_for_full_storage(Path::new(DIRECTORY).join(name))
}

/// The socket of a registry that has started with this configuration file; for a read-only configuration, else that of any
/// on its storage. So none answers in place of a writing registry that is down. Blocks.
pub fn find(config: &Config) -> Option<PathBuf> {
    let of_file = file_prefix(config).filter(|_| config.file.is_some());
    let of_storage = storage_prefix(config).filter(|_| config.storage.read_only);

    let prefixes = of_file.into_iter().chain(of_storage);
    prefixes
        .flat_map(|prefix| beginning_with(&prefix))
        .find(|socket| is_trusted(config, socket) && UnixStream::connect(socket).is_ok())
}

/// Any user may have created a socket of such a name.
fn is_trusted(config: &Config, socket: &Path) -> bool {
    let owner = |path: &Path| Some(path.symlink_metadata().ok()?.uid());
    let of_storage = storage::log_directory(config).and_then(|home| owner(home.parent()?));
    let own = rustix::process::geteuid().as_raw();
    owner(socket).is_some_and(|user| user == own || Some(user) == of_storage)
}

fn storage_prefix(config: &Config) -> Option<String> {
    let named_after_storage = storage::full::socket(config)?;
    let storage = short_hash(named_after_storage.file_name()?.as_bytes());
    Some(format!("roadstead-read-only-{storage}-"))
}

fn file_prefix(config: &Config) -> Option<String> {
    let file = config.file.as_ref();
    let file = file.and_then(|file| std::path::absolute(file).ok());
    let file = short_hash(file.unwrap_or_default().as_os_str().as_bytes());
    Some(format!("{}{file}-", storage_prefix(config)?))
}

fn short_hash(bytes: &[u8]) -> String {
    format!("{:.16}", Digest::of(Algorithm::Sha256, bytes).hex())
}

fn beginning_with(prefix: &str) -> Vec<PathBuf> {
    let entries = Path::new(DIRECTORY)
        .read_dir()
        .into_iter()
        .flatten()
        .flatten();
    entries
        .filter(|entry| entry.file_name().as_bytes().starts_with(prefix.as_bytes()))
        .map(|entry| entry.path())
        .collect()
}
