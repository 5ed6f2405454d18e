//! Finds the process that carries out a command: the registry or cluster that serves the storage, or this one.

use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use anyhow::{Context as _, Result, bail};
use roadstead_admin::AdminClient;
use roadstead_config::{Config, DriverKind};
use roadstead_server::storage::{self, OpenStorage, full};
use roadstead_storage_driver::claim::Claim;
use roadstead_storage_driver::layout::{self, own};

use crate::caller;

const UNREADABLE: &str = "could not read the storage, through which this command reaches the registry; to ask a running one directly, name it with --server URL";

pub(crate) enum Executor {
    Server(AdminClient),
    /// No registry serves the storage, and its lock or claim keeps one from starting.
    ThisProcess(Box<OpenStorage>),
}

/// For a command that changes the storage, of which the disk cache's notes would know nothing.
pub(crate) async fn executor(config: &Config, instance: &str) -> Result<Executor> {
    let executor = find_executor(config, Box::pin(storage::open(config, instance))).await?;
    if matches!(executor, Executor::ThisProcess(_)) {
        roadstead_last_known::discard_saved_links(config);
    }
    Ok(executor)
}

pub(crate) async fn executor_of_dry_run(config: &Config, instance: &str) -> Result<Executor> {
    let opening = Box::pin(storage::open_for_dry_run(config, instance));
    find_executor(config, opening).await
}

/// Tries the socket in the storage root, then the storage itself, then the mailbox in it.
async fn find_executor(
    config: &Config,
    opening: impl Future<Output = Result<OpenStorage>>,
) -> Result<Executor> {
    // If no registry answers, none serves this root, or the lock will report it.
    if let Ok(client) = socket(config).await {
        return Ok(Executor::Server(client));
    }
    match opening.await {
        Ok(opened) => Ok(Executor::ThisProcess(Box::new(opened))),
        Err(refused) if full::is_full(&refused) => Err(refused),
        Err(refused) => {
            let client = mailbox(config).await.unwrap_or_default();
            client.map(Executor::Server).ok_or(refused)
        }
    }
}

/// The registry or cluster that serves the storage, for commands that need one.
pub(crate) async fn server(config: &Config) -> Result<Option<AdminClient>> {
    match socket(config).await {
        Ok(client) => Ok(Some(client)),
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            Err(error).context("run this command as the user of the registry")
        }
        Err(_no_single_registry) => mailbox(config).await.context(UNREADABLE),
    }
}

/// Reaches a single registry in a directory, or the server of a full bucket. A remote command is in its server.
async fn socket(config: &Config) -> io::Result<AdminClient> {
    if let Some(caller) = caller::get() {
        return Ok(caller.leader());
    }
    let DriverKind::Filesystem { root, .. } = &config.storage.driver else {
        let client = Box::pin(socket_of_full_bucket(config)).await;
        return client.ok_or_else(|| ErrorKind::NotFound.into());
    };
    AdminClient::connect(&roadstead_storage_driver::home(root), false).await
}

/// Reaches a server of a bucket on this machine, without a request to the bucket.
pub(crate) async fn socket_of_bucket(config: &Config) -> Option<AdminClient> {
    storage::BucketLocation::of(&config.storage.driver)?;
    match fixed_socket(config).await {
        Some(client) => Some(client),
        None => AdminClient::at(full::socket(config)?).await,
    }
}

pub(crate) async fn fixed_socket(config: &Config) -> Option<AdminClient> {
    // Any user may have created a socket of this name.
    let path = storage::local_directory::fixed_socket(config)?;
    let is_own = path.symlink_metadata().ok()?.uid() == rustix::process::geteuid().as_raw();
    AdminClient::at(is_own.then_some(path)?).await
}

async fn socket_of_full_bucket(config: &Config) -> Option<AdminClient> {
    let client = AdminClient::at(full::socket(config)?).await?;
    let store = storage::open_unclaimed(config).await.ok()?;
    let is_full = store
        .put_one(&own::CLOCK, "now".into())
        .await
        .is_err_and(|it| it.is_full());
    let _or_by_the_next = store.remove_if_exists(&own::CLOCK).await;
    (is_full || !Claim::is_made(&*store).await.ok()?).then_some(client)
}

/// Reaches a registry or cluster that has claimed the storage, or had no room for its socket there.
async fn mailbox(config: &Config) -> Result<Option<AdminClient>> {
    if matches!(
        config.storage.driver,
        DriverKind::InMemory | DriverKind::Unnamed
    ) {
        return Ok(None);
    }
    let store = storage::open_unclaimed(config).await?;
    if Claim::is_made(&*store).await? {
        return Ok(Some(AdminClient::Store(store)));
    }
    Ok(socket_of_full_storage(config).await)
}

async fn socket_of_full_storage(config: &Config) -> Option<AdminClient> {
    // Any user may have created a socket of this name.
    let (path, home) = (full::socket(config)?, storage::log_directory(config)?);
    let owner = home.parent()?.metadata().ok()?.uid();
    let trusted = [owner, rustix::process::geteuid().as_raw()];
    let is_trusted = trusted.contains(&path.symlink_metadata().ok()?.uid());
    AdminClient::at(is_trusted.then_some(path)?).await
}

/// Fails for a storage that no other process can reach.
pub(crate) fn check_storage(config: &Config) -> Result<()> {
    match &config.storage.driver {
        DriverKind::InMemory => bail!(
            "storage.inmemory: no other process can reach content in memory, which is lost when its process ends"
        ),
        DriverKind::Unnamed => bail!(storage::NO_DRIVER),
        DriverKind::Filesystem { root, .. } => check_is_store(root),
        DriverKind::S3(_) | DriverKind::Azure(_) | DriverKind::Gcs(_) => Ok(()),
    }
}

/// Refuses a root without repositories: opening it would create an empty storage under a misspelt path or an
/// unmounted volume. A root with a directory `roadstead` may be in use, for which there is a better message.
fn check_is_store(root: &Path) -> Result<()> {
    let repositories = root.join(layout::repositories().relative());
    let error = match std::fs::metadata(&repositories) {
        Err(error) if std::fs::metadata(root.join("roadstead")).is_err() => error,
        _ => return Ok(()),
    };
    bail!(
        "storage.filesystem.rootdirectory: {} has no content of a registry ({}: {error}); check the path, and whether the volume is mounted",
        root.display(),
        repositories.display()
    )
}
