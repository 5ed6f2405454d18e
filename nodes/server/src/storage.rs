//! `storage`: the driver, the log of upload sessions, and the protection against a second server.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result, bail};
use roadstead_config::{Config, DriverKind};
use roadstead_content::Content;
use roadstead_metadata_client::{LocalMetadata, LogLocation, LogOpenError, Metadata};
use roadstead_objects::ObjectDriver;
use roadstead_storage_driver::claim::{
    Claim, ClaimError, ClaimLease, Claimant, ClaimedDriver, Liveness,
};
use roadstead_storage_driver::{Driver, FilesystemDriver, MemoryDriver};
use roadstead_util::system_clock;

use super::cluster::StartingNode;
use crate::wiring::bucket::{self, Writers};
pub use crate::wiring::bucket::{BucketLocation, NO_DRIVER};
use crate::{Platform, ThisMachine};
pub(crate) use bucket_start::{BucketStart, LastStart, store_error};
pub use exclusive::with_exclusive;
use identity::RememberedStorage;
pub use root_lock::RootLock;
use session_directory::SessionDirectory;
pub use tenure::{PostponedClaim, Tenure};

mod bucket_claim;
mod bucket_start;
pub(crate) mod event_file;
mod exclusive;
pub mod full;
pub mod identity;
pub mod local_directory;
pub mod log_copy;
mod root_lock;
mod session_directory;
mod tenure;
pub(crate) mod unwritable;

/// In the storage root, outside the CNCF registry's layout, or in `metadata.dir`.
pub const SESSIONS: &str = "sessions.redb";
const EVENTS: &str = "events.redb";

/// Another process has the storage or `metadata.dir`. The text names the setting and the remedy.
#[derive(Debug, derive_more::Display)]
pub(crate) struct InUse(pub(crate) String);

impl InUse {
    /// For a second single registry, which is most often a replacement that has started too early. `separate` names the
    /// settings in which independent registries must differ.
    pub(crate) fn by_another_registry(conflict: &str, separate: &str) -> Self {
        Self(format!(
            "{conflict}; if this registry replaces that one, stop that one first; to serve the same images side by side, \
             make them a cluster; for separate images, give each its own {separate}"
        ))
    }

    fn root(root: &Path) -> Self {
        let conflict = format!(
            "storage.filesystem.rootdirectory: {} is in use by another roadstead",
            root.display()
        );
        Self::by_another_registry(&conflict, "rootdirectory")
    }
}

impl std::error::Error for InUse {}

/// Whether opening has failed because another process has the storage.
pub fn is_in_use(error: &anyhow::Error) -> bool {
    error.is::<InUse>() || matches!(error.downcast_ref(), Some(ClaimError::InUse { .. }))
}

/// Open storage.
#[derive(Debug)]
pub struct OpenStorage {
    pub driver: Arc<dyn Driver>,
    /// The same without its guards, if it is a bucket: for the trial of a push.
    pub bucket: Option<ObjectDriver>,
    pub metadata: Arc<dyn Metadata>,
    /// The log of upload sessions, if it is in this process: to be closed at the end.
    pub local_log: Option<Arc<LocalMetadata>>,
    /// The node, which has yet to join its cluster.
    pub node: Option<StartingNode>,
    pub tenure: Tenure,
    /// The lease of the claim, also while the claim is postponed.
    pub claim_lease: Option<ClaimLease>,
    /// The lock on a storage root: to be held while the registry serves.
    pub lock: Option<RootLock>,
    /// The file for notifications; `None` keeps them in memory.
    pub events: Option<PathBuf>,
}

/// Opens the storage and the log of upload sessions for a command. Blocks.
pub async fn open(config: &Config, instance: &str) -> Result<OpenStorage> {
    let platform: Arc<dyn Platform> = Arc::new(ThisMachine);
    open_for(Writers::Command, config, &platform, instance).await
}

/// Fails like [`open`] if a registry serves the storage, but opens it read-only, and leaves the claim as it is.
pub async fn open_for_dry_run(config: &Config, instance: &str) -> Result<OpenStorage> {
    if config.storage.read_only {
        return open(config, instance).await;
    }

    refuse_other_storage(config).await?;
    let driver = open_unclaimed(config).await?;
    let mut lock = None;
    let mut directory = None;
    match &config.storage.driver {
        DriverKind::Filesystem { root, .. } => lock = Some(RootLock::alone(root)?),
        _ => directory = session_directory(config, &ThisMachine, true)?,
    }

    let claimant = claimant(directory.as_ref(), instance, Liveness::Answers, true);
    match Claim::wait_until_free(&*driver, &claimant).await {
        // A server cannot be asked then, and reading beside one does no harm.
        Err(ClaimError::Store(error)) if error.is_write_refused() => {}
        free => free.context("the storage")?,
    }

    // The lease stays pending, so this driver refuses writes.
    let read_only = ClaimedDriver::new(driver, ClaimLease::pending());
    let storage = with_sessions_in_memory(Arc::new(read_only))?;
    Ok(OpenStorage { lock, ..storage })
}

/// As [`open`], for a single registry.
pub(crate) async fn open_to_serve(
    config: &Config,
    platform: &Arc<dyn Platform>,
    instance: &str,
) -> Result<OpenStorage> {
    open_for(Writers::One, config, platform, instance).await
}

async fn open_for(
    writers: Writers,
    config: &Config,
    platform: &Arc<dyn Platform>,
    instance: &str,
) -> Result<OpenStorage> {
    let storage = &config.storage;
    match &storage.driver {
        DriverKind::InMemory => with_sessions_in_memory(Arc::new(MemoryDriver::new())),
        DriverKind::Filesystem { root, .. } if storage.read_only => {
            refuse_other_storage(config).await?;
            let driver = FilesystemDriver::open_read_only(root)?;
            with_sessions_in_memory(Arc::new(driver))
        }
        DriverKind::Filesystem { root, .. } => {
            in_directory(writers, config, &**platform, root, instance).await
        }
        DriverKind::S3(_) | DriverKind::Azure(_) | DriverKind::Gcs(_) => {
            in_bucket(writers, config, platform, instance).await
        }
        DriverKind::Unnamed => bail!(NO_DRIVER),
    }
}

/// Fails if this service has served another storage than the configured one. Writes nothing. Blocks.
async fn refuse_other_storage(config: &Config) -> Result<RememberedStorage> {
    let remembered = RememberedStorage::load(config)?;
    if !remembered.is_empty() {
        let found = Box::pin(identity::read_configured(config)).await?;
        remembered.check(found.as_deref())?;
    }
    Ok(remembered)
}

impl OpenStorage {
    fn with_local_log(
        driver: Arc<dyn Driver>,
        metadata: LocalMetadata,
        events: Option<PathBuf>,
    ) -> Self {
        let log = Arc::new(metadata);
        let metadata: Arc<dyn Metadata> = Arc::<LocalMetadata>::clone(&log);
        Self {
            driver,
            bucket: None,
            metadata,
            local_log: Some(log),
            node: None,
            tenure: Tenure::Unclaimed,
            claim_lease: None,
            lock: None,
            events,
        }
    }
}

/// Releases a claim after the last write.
pub async fn release(claim: Claim) {
    if let Err(error) = claim.release().await {
        tracing::warn!(%error, "could not release the claim on the storage: the next start may wait until it expires");
    }
}

/// The directory with the log of a registry that is alone on its storage. `None` for storage in memory.
pub fn log_directory(config: &Config) -> Option<PathBuf> {
    match &config.storage.driver {
        DriverKind::InMemory | DriverKind::Unnamed => None,
        DriverKind::Filesystem { root, .. } => Some(roadstead_storage_driver::home(root)),
        DriverKind::S3(_) | DriverKind::Azure(_) | DriverKind::Gcs(_) => {
            Some(local_directory::of(config))
        }
    }
}

/// Whether the storage is a directory that lacks Roadstead's own files, or does not exist. Blocks.
pub fn is_unused_directory(config: &Config) -> bool {
    let DriverKind::Filesystem { root, .. } = &config.storage.driver else {
        return false;
    };
    let home = roadstead_storage_driver::home(root);
    matches!(home.try_exists(), Ok(false))
}

/// Opens the storage without lock or claim: a registry may serve it.
pub async fn open_unclaimed(config: &Config) -> Result<Arc<dyn Driver>> {
    match &config.storage.driver {
        DriverKind::Filesystem { root, .. } => Ok(Arc::new(FilesystemDriver::open(root)?)),
        other => bucket::connect(other).await?.context(NO_DRIVER),
    }
}

/// Opens the storage to read what the registries that serve it have written. `None` for content in memory.
pub async fn open_to_read(config: &Config) -> Result<Option<Arc<dyn Driver>>> {
    Ok(match &config.storage.driver {
        DriverKind::Filesystem { root, .. } => {
            Some(Arc::new(FilesystemDriver::open_read_only(root)?))
        }
        other => bucket::connect(other).await?,
    })
}

/// The content, for a command that reads it beside a registry that may be running.
pub async fn content_to_read(config: &Config) -> Result<Arc<Content>> {
    let driver = open_to_read(config).await?.context(NO_DRIVER)?;
    let storage = with_sessions_in_memory(driver)?;

    let mut config = config.clone();
    config.storage.read_only = true;
    Ok(Content::open(storage.driver, storage.metadata, config).await?)
}

/// Opens the storage that the nodes of a cluster share: a directory with its lock, or a bucket.
pub(crate) async fn shared(
    config: &Config,
    platform: &Arc<dyn Platform>,
) -> Result<(Arc<dyn Driver>, Option<RootLock>, Option<BucketStart>)> {
    match &config.storage.driver {
        DriverKind::Unnamed => bail!(NO_DRIVER),
        DriverKind::InMemory => bail!(bucket::NOT_SHARED),
        DriverKind::Filesystem { root, .. } => {
            // A node writes only once it has renewed the claim.
            let (driver, _refusal) = unwritable::open_to_serve(config, root)?;
            if !config.storage.read_only {
                driver.check_atomic_renames()?;
            }

            let lock = RootLock::shared(root, config.machine().is_some()).await?;
            Ok((platform.directory(driver), Some(lock), None))
        }
        DriverKind::S3(_) | DriverKind::Azure(_) | DriverKind::Gcs(_) => {
            let (driver, start) = BucketStart::connect(config, platform, Writers::Several).await?;
            Ok((driver, None, Some(start)))
        }
    }
}

/// With a log of upload sessions in memory.
fn with_sessions_in_memory(driver: Arc<dyn Driver>) -> Result<OpenStorage> {
    let metadata = LocalMetadata::open(LogLocation::Memory, system_clock())?;
    Ok(OpenStorage::with_local_log(driver, metadata, None))
}

async fn in_directory(
    writers: Writers,
    config: &Config,
    platform: &dyn Platform,
    root: &Path,
    instance: &str,
) -> Result<OpenStorage> {
    let remembered = refuse_other_storage(config).await?;
    let (driver, refusal) = match writers {
        Writers::Command => (FilesystemDriver::open(root)?, None),
        Writers::One | Writers::Several => unwritable::open_to_serve(config, root)?,
    };
    if let Some(refusal) = refusal {
        return unwritable::for_pulls(config, root, driver, &refusal);
    }

    let driver = platform.directory(driver);
    let lock = RootLock::alone(root)?;
    let home = roadstead_storage_driver::home(root);
    let metadata = open_session_log(platform, root, home.join(SESSIONS))?;

    let claim = claim_after_cluster(writers, &driver, instance).await;
    let claim =
        claim.with_context(|| format!("storage.filesystem.rootdirectory: {}", root.display()))?;
    let driver = match &claim {
        Some(claim) => Arc::new(ClaimedDriver::new(driver, claim.lease())),
        None => driver,
    };

    if writers != Writers::Command {
        remembered.adopt(&*driver).await?;
    }

    let events = Some(home.join(EVENTS));
    Ok(OpenStorage {
        claim_lease: claim.as_ref().map(Claim::lease),
        tenure: claim.into(),
        lock: Some(lock),
        ..OpenStorage::with_local_log(driver, metadata, events)
    })
}

/// Blocks.
fn open_local_log(
    platform: &dyn Platform,
    location: LogLocation,
) -> Result<LocalMetadata, LogOpenError> {
    if platform.has_threads() {
        LocalMetadata::open(location, system_clock())
    } else {
        LocalMetadata::open_without_thread(location, system_clock())
    }
}

/// Opens the log of upload sessions in a storage root. On a full disk, a new log stays in memory until there is room.
fn open_session_log(platform: &dyn Platform, root: &Path, log: PathBuf) -> Result<LocalMetadata> {
    let is_new = !log.metadata().is_ok_and(|file| file.len() > 0);

    match open_local_log(platform, LogLocation::File(log.clone())) {
        Ok(metadata) => Ok(metadata),
        Err(error) if error.is_full() && is_new => {
            // The next start has to find it new, too.
            let _never_created = std::fs::remove_file(&log);
            let in_memory = open_local_log(platform, LogLocation::NewFile(log))?;
            Ok(in_memory)
        }
        Err(error) if error.is_in_use() => bail!(InUse::root(root)),
        Err(error) => Err(error.into()),
    }
}

/// A cluster may serve the root from machines that do not see the lock, but it renews a claim. This waits until the
/// claim expires, and then takes it. A node that was only paused finds the new claim, and ends.
async fn claim_after_cluster(
    writers: Writers,
    driver: &Arc<dyn Driver>,
    instance: &str,
) -> Result<Option<Claim>, ClaimError> {
    if !Claim::is_made(&**driver).await? {
        return Ok(None);
    }

    let is_command = writers == Writers::Command;
    let claimant = claimant(None, instance, Liveness::Renews, is_command);
    Claim::take(Arc::clone(driver), claimant).await.map(Some)
}

fn claimant(
    directory: Option<&SessionDirectory>,
    instance: &str,
    liveness: Liveness,
    is_command: bool,
) -> Claimant {
    let host = if is_command {
        crate::running_command::description()
    } else {
        super::host_name()
    };

    Claimant {
        owner: directory.map(|directory| directory.owner.clone()),
        instance: instance.to_owned(),
        host,
        liveness,
        is_command,
    }
}

/// The local directory of a registry on a bucket. `None` keeps the log of upload sessions in memory.
fn session_directory(
    config: &Config,
    platform: &dyn Platform,
    is_command: bool,
) -> Result<Option<SessionDirectory>> {
    if config.storage.read_only {
        return Ok(None);
    }

    // A command leaves no directory behind in the place where it is run.
    let is_default = config.metadata_dir.is_none();
    if is_command && is_default && !local_directory::of(config).is_dir() {
        return Ok(None);
    }

    SessionDirectory::open(config, platform)
}

async fn in_bucket(
    writers: Writers,
    config: &Config,
    platform: &Arc<dyn Platform>,
    instance: &str,
) -> Result<OpenStorage> {
    let (driver, start) = BucketStart::connect(config, platform, writers).await?;
    let bucket = Some(start.driver.clone());

    let may_write = !config.storage.read_only;
    let is_command = writers == Writers::Command;
    let directory = session_directory(config, &**platform, is_command)?;
    let claimant =
        may_write.then(|| claimant(directory.as_ref(), instance, Liveness::Answers, is_command));

    let lease = ClaimLease::pending();
    let claiming =
        bucket_claim::claim_or_postpone(start, Arc::clone(&driver), claimant, lease.clone());
    let tenure = Box::pin(claiming).await?;

    let claim_lease = may_write.then_some(lease);
    let driver: Arc<dyn Driver> = match &claim_lease {
        Some(lease) => Arc::new(ClaimedDriver::new(driver, lease.clone())),
        None => driver,
    };

    let storage = match directory {
        None => with_sessions_in_memory(driver)?,
        Some(directory) => {
            let events = directory.path.join(EVENTS);
            OpenStorage::with_local_log(driver, directory.metadata, Some(events))
        }
    };
    Ok(OpenStorage {
        bucket,
        tenure,
        claim_lease,
        ..storage
    })
}
