//! A directory that refuses writes when a server starts: it is mounted read-only, or belongs to another user.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use roadstead_config::{AuthSettings, Config};
use roadstead_metadata_client::{LocalMetadata, LogLocation};
use roadstead_storage_driver::claim::{ClaimLease, ClaimedDriver};
use roadstead_storage_driver::{FilesystemDriver, StoreError, home, layout};
use roadstead_util::system_clock;
use tokio_util::sync::CancellationToken;

use super::{OpenStorage, RootLock, SESSIONS, Tenure, full};

/// Two checks in a row have to pass, since a `chown -R` takes a moment.
const CHECK_EVERY: Duration = Duration::from_secs(3);

/// Opens a server's directory. Also returns the reason if that takes no writes.
pub(super) fn open_to_serve(
    config: &Config,
    root: &Path,
) -> Result<(FilesystemDriver, Option<StoreError>)> {
    let error = match FilesystemDriver::open(root) {
        Ok(driver) => {
            driver.fit_into_threads(crate::serve::blocking_threads(config));
            return Ok((driver, None));
        }
        Err(error) => error,
    };

    // Without images, the mount is missing or the path is wrong, and there is nothing to serve.
    let refusal = error.refusal();
    if refusal.is_none() || !has_images(root) {
        return Err(error.into());
    }

    full::log_refusal(&error.into());
    Ok((FilesystemDriver::open_read_only(root)?, refusal))
}

/// The storage of a single registry. It has no lock that other machines see, so it never writes.
pub(super) fn for_pulls(
    config: &Config,
    root: &Path,
    driver: FilesystemDriver,
    refusal: &StoreError,
) -> Result<OpenStorage> {
    let lock = RootLock::alone(root)?;
    let lease = ClaimLease::pending();
    lease.set_refusal(refusal);
    let driver = Arc::new(ClaimedDriver::new(Arc::new(driver), lease.clone()));

    // Pulls need the log only for its revocations of access tokens.
    let has_tokens = matches!(config.auth, AuthSettings::Htpasswd { .. });
    let log = home(root).join(SESSIONS);
    let location = match std::fs::File::open(&log) {
        Err(error) if error.kind() == ErrorKind::NotFound || !has_tokens => LogLocation::Memory,
        _ => LogLocation::Unwritable(log),
    };
    let metadata = LocalMetadata::open(location, system_clock()).context(
        "could not read which access tokens are revoked; give the storage to this process's user, with `chown -R`",
    )?;

    Ok(OpenStorage {
        lock: Some(lock),
        claim_lease: Some(lease),
        tenure: Tenure::Unwritable(root.to_owned()),
        ..OpenStorage::with_local_log(driver, metadata, None)
    })
}

/// A new start takes the lock, and opens the log, the queue of events and the socket for commands.
pub(crate) async fn restart_when_writable(root: PathBuf, drain: CancellationToken) {
    let mut passed = 0;
    while passed < 2 {
        tokio::time::sleep(CHECK_EVERY).await;
        let root = root.clone();
        let opened = tokio::task::spawn_blocking(move || {
            has_images(&root) && FilesystemDriver::open(&root).is_ok()
        });
        passed = if opened.await.unwrap_or(false) {
            passed + 1
        } else {
            0
        };
    }

    crate::restart::request_because("the storage takes writes again");
    drain.cancel();
}

fn has_images(root: &Path) -> bool {
    root.join(layout::repositories().relative()).is_dir()
}
