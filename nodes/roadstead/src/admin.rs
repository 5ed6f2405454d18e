//! Finds the process that carries out a command: the registry or cluster that serves the storage, or this one.

use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use roadstead_admin::{AdminClient, AdminError, Envelope, Handler as _, Mailbox, OnReply};
use roadstead_config::{Config, DriverKind};
use roadstead_metadata_client::{BUDGET, Metadata};
use roadstead_server::OfflineNode;
use roadstead_server::cluster::CLAIM_PREFIX;
use roadstead_server::running_command::CommandLock;
use roadstead_server::storage::{self, full};
use roadstead_server::wiring::metadata;
use roadstead_storage_driver::claim::Claim;
use roadstead_storage_driver::layout;
use roadstead_storage_driver::{Driver, StoreError};
use roadstead_util::permission_remedy;
use tokio::time::timeout;

use crate::{caller, progress};

const UNREADABLE: &str = "could not read the storage, through which this command reaches the registry; to ask a running one directly, name it with --server URL";

/// A firewall may hide the members. The command then reaches the nodes through the storage alone.
const MEMBERS_ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// The dispatcher that takes this process's commands.
pub(crate) enum Endpoint {
    Server(AdminClient),
    /// No registry serves the storage, and its lock or claim keeps one from starting. The command's lock makes that one wait.
    InProcess(Box<OfflineNode>, Option<CommandLock>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Write,
    /// A write that may wait for days. In a bucket it takes the mailbox, where it outlasts a restart of the registry.
    Collect,
}

impl Endpoint {
    /// Tries the registry's socket, then the storage itself, then the mailbox in it. Call [`Self::close`] at the end.
    pub(crate) async fn connect(config: &Config, instance: &str, access: Access) -> Result<Self> {
        // If no registry answers, none serves this root, or the lock will report it.
        if let Ok(client) = running_server(config, access).await {
            return Ok(Self::Server(client));
        }

        let lock = CommandLock::take(config);
        let opened = match access {
            Access::Read => Box::pin(storage::open_for_dry_run(config, instance)).await,
            Access::Write | Access::Collect => Box::pin(storage::open(config, instance)).await,
        };
        let mut storage = match opened {
            Ok(storage) => storage,
            Err(refused) if full::is_refusal(&refused) => return Err(refused),
            Err(refused) => {
                drop(lock);
                let client = mailbox(config).await.unwrap_or_default();
                return client.map(Self::Server).ok_or(refused);
            }
        };
        storage.driver = progress::metered(storage.driver);

        let mut config = Box::new(config.clone());
        match access {
            Access::Read => config.storage.read_only = true,
            // The notes beside the disk cache would not learn of the changes.
            Access::Write | Access::Collect => roadstead_last_known::discard_saved_links(&config),
        }
        let node = Box::pin(OfflineNode::start(&config, instance, storage)).await?;
        Ok(Self::InProcess(node, lock))
    }

    pub(crate) fn is_server(&self) -> bool {
        matches!(self, Self::Server(_))
    }

    pub(crate) async fn send(
        &self,
        envelope: Envelope,
        on_reply: OnReply<'_>,
    ) -> Result<(), AdminError> {
        match self {
            Self::Server(client) => Box::pin(client.send(envelope, on_reply)).await,
            Self::InProcess(node, _) => node.dispatcher().send(envelope, on_reply).await,
        }
    }

    /// The storage, for the files that a command names.
    pub(crate) async fn store(&self, config: &Config) -> Result<Arc<dyn Driver>> {
        match self {
            Self::Server(_) => storage::open_unclaimed(config).await,
            Self::InProcess(node, _) => Ok(Arc::clone(&node.dispatcher().backend().store)),
        }
    }

    /// Call it after a failed command, too: that may have changed some tags.
    pub(crate) async fn close(self) -> Result<()> {
        match self {
            Self::Server(_) => Ok(()),
            Self::InProcess(node, lock) => {
                let stopped = Box::pin(node.stop()).await;
                drop(lock);
                stopped
            }
        }
    }
}

/// The registry or cluster that serves the storage, for commands that need one.
pub(crate) async fn server(config: &Config) -> Result<Option<AdminClient>> {
    match running_server(config, Access::Write).await {
        Ok(client) => Ok(Some(client)),
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            Err(error).context("run this command as the user of the registry")
        }
        Err(_no_single_registry) => mailbox(config).await.context(UNREADABLE),
    }
}

/// Reaches a server that answers at once. A remote command is in its server.
async fn running_server(config: &Config, access: Access) -> io::Result<AdminClient> {
    if let Some(caller) = caller::get() {
        return Ok(caller.leader());
    }
    let DriverKind::Filesystem { root, .. } = &config.storage.driver else {
        // Only the leader of a cluster takes commands, and it may be on another machine.
        let client = if metadata::is_cluster(config) || access == Access::Collect {
            Box::pin(mailbox_of_running_server(config)).await
        } else {
            socket_of_bucket(config).await
        };
        return client.ok_or_else(|| ErrorKind::NotFound.into());
    };
    match AdminClient::connect(&roadstead_storage_driver::home(root)).await {
        Err(error) => socket_of_full_storage(config).await.ok_or(error),
        connected => connected,
    }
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

/// Reaches the server of a bucket that can be woken directly, without first trying to claim the bucket. If the bucket takes no
/// command, that is the socket of a server on this machine.
async fn mailbox_of_running_server(config: &Config) -> Option<AdminClient> {
    let local = socket_of_bucket(config).await;
    let members = members_with_nodes(config).await;
    if local.is_none() && members.is_none() {
        return None;
    }

    let store = storage::open_unclaimed(config).await.ok()?;
    let (written, holder) = tokio::join!(store.check_writes(), Claim::holder(&*store));
    if written.as_ref().is_err_and(StoreError::is_write_refused) || matches!(holder, Ok(None)) {
        return AdminClient::at(full::socket(config)?).await;
    }

    // A single registry may run with the configuration of a cluster.
    let mut mailbox = Mailbox::in_store(store);
    if holder.ok()??.starts_with(CLAIM_PREFIX) {
        mailbox.members = members;
    } else if let Some(AdminClient::Socket(path)) = local {
        mailbox.socket = Some(path);
    }

    // A read-only registry refuses this, since it does not read the mailbox.
    mailbox.wake_directly().await.ok()?;
    Some(AdminClient::Mailbox(mailbox))
}

/// The members of the configured cluster, if they report a node at once. A read-only configuration sends them no command.
async fn members_with_nodes(config: &Config) -> Option<Arc<dyn Metadata>> {
    if !metadata::is_cluster(config) || config.storage.read_only {
        return None;
    }

    let members: Arc<dyn Metadata> = Arc::new(metadata::client(config, BUDGET).ok()?);
    let view = timeout(MEMBERS_ANSWER_WITHIN, members.cluster_view()).await;
    let has_nodes = !view.ok()?.ok()?.nodes.is_empty();
    has_nodes.then_some(members)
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
    let Some(holder) = Claim::holder(&*store).await? else {
        return Ok(socket_of_full_storage(config).await);
    };

    let mut mailbox = Mailbox::in_store(store);
    // A single registry may run with the configuration of a cluster.
    if holder.starts_with(CLAIM_PREFIX)
        && let Ok(members) = metadata::client(config, BUDGET)
    {
        mailbox.members = Some(Arc::new(members));
    }
    Ok(Some(AdminClient::Mailbox(mailbox)))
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

    if let Some(remedy) = permission_remedy(root, error.kind()) {
        bail!(
            "storage.filesystem.rootdirectory: {} cannot be read: {error}; {remedy}",
            root.display()
        );
    }
    bail!(
        "storage.filesystem.rootdirectory: {} has no content of a registry ({}: {error}); check the path, and whether the volume is mounted",
        root.display(),
        repositories.display()
    )
}
