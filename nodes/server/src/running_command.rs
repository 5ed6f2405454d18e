//! A command takes the storage while no registry runs, for example between a crash and the restart. A starting server waits
//! for it, while it refuses to start beside another server. So the command says that it is one: in a locked file beside the
//! log of upload sessions, and for other machines in its claim.

use std::fs::{self, File, TryLockError};
use std::io::Write as _;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

use anyhow::Result;
use roadstead_config::Config;
use roadstead_storage_driver::claim::RUNS_COMMAND;
use roadstead_util::FailureStreak;

use crate::{host_name, storage};

const FILE: &str = "command";

/// Clients wait for the server meanwhile.
const LOOK_EVERY: Duration = Duration::from_millis(250);

static SUBCOMMAND: OnceLock<String> = OnceLock::new();

/// Records this process's subcommand. Its arguments are left out, since they may have secrets.
pub fn set_name(subcommand: &str) {
    SUBCOMMAND.get_or_init(|| subcommand.to_owned());
}

/// This process, as the holder of a storage.
pub(crate) fn description() -> String {
    // The CNCF registry's command line has no other command that takes the storage.
    let subcommand = SUBCOMMAND.get().map_or("garbage-collect", String::as_str);
    let (host, process) = (host_name(), std::process::id());
    format!("{host}{RUNS_COMMAND}`roadstead {subcommand}` as process {process}")
}

/// Makes starting servers wait until it is dropped, or its process ends.
#[derive(Debug)]
pub struct CommandLock {
    path: PathBuf,
    _file: File,
}

impl CommandLock {
    /// Take it before the storage, and drop it after. `None` if another command has it, or the directory takes no file: the
    /// storage has locks of its own.
    pub fn take(config: &Config) -> Option<Self> {
        let path = path(config)?;
        let mut options = File::options();
        let options = options.write(true).create(true).truncate(false);
        let mut file = options.open(&path).ok()?;
        file.try_lock().ok()?;

        let _or_unnamed = file
            .set_len(0)
            .and_then(|()| file.write_all(description().as_bytes()));
        Some(Self { path, _file: file })
    }
}

impl Drop for CommandLock {
    fn drop(&mut self) {
        let _or_left_unlocked = fs::remove_file(&self.path);
    }
}

/// Opens a server's storage as soon as no command has it.
pub(crate) async fn outwait<T, F>(config: &Config, open: impl Fn() -> F) -> Result<T>
where
    F: Future<Output = Result<T>>,
{
    let waiting = FailureStreak::default();
    loop {
        while let Some(holder) = holder(config) {
            if waiting.begin() {
                tracing::warn!(
                    "the storage is in use on {holder}; waiting until that command ends"
                );
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }

        match open().await {
            Err(error) if storage::is_in_use(&error) && holder(config).is_some() => {}
            opened => return opened,
        }
    }
}

fn holder(config: &Config) -> Option<String> {
    let path = path(config)?;
    let locked = File::open(&path).ok()?.try_lock_shared();
    if !matches!(locked, Err(TryLockError::WouldBlock)) {
        return None;
    }

    // A full disk has no room for the description.
    let described = fs::read_to_string(path)
        .ok()
        .filter(|text| !text.is_empty());
    Some(described.unwrap_or_else(|| "a machine that runs a command of roadstead".to_owned()))
}

/// `None` for a read-only process, which neither locks nor claims the storage.
fn path(config: &Config) -> Option<PathBuf> {
    let directory = storage::log_directory(config).filter(|_| !config.storage.read_only)?;
    Some(directory.join(FILE))
}
