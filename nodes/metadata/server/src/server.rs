//! A process that runs one member, until it is drained or its disk fails.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use roadstead_metadata_client::transport::{ClusterIdentity, Connect, SecretUse, incoming};
use roadstead_metadata_client::{BootClock, boot_clock};
use roadstead_util::{Clock, Supervisor};
use tokio::net::TcpListener;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tonic::service::{InterceptorLayer, Routes};

use crate::bootstrap::MemberList;
use crate::monitor::MemberMonitor;
use crate::raft_member::{MemberSettings, RaftMember};
use crate::store::{DiskTrouble, MemberStore, MemberStoreError, WriteDelay};

/// Name of the database in the member's directory.
const FILE: &str = "raft.redb";

/// Extension of the database after its group was given up.
const RETIRED: &str = "redb.lost";

/// A fraction of the time after which a disk hangs.
const CHECK_DISK_EVERY: Duration = Duration::from_millis(500);

/// Bytes of an imported state at most: it is one log entry.
const IMPORT_BYTES: usize = 32 << 20;

/// Opens the store at a path, for the member with an id.
type OpenStore =
    Box<dyn FnOnce(&Path, Option<u64>) -> Result<MemberStore, MemberStoreError> + Send>;

/// Options of a member.
#[derive(derive_more::Debug)]
#[debug("Options({id:?})")]
pub struct MemberOptions {
    /// Without one, the disk has the id, and a new disk draws it.
    pub id: Option<u64>,
    /// Directory for the log and snapshots.
    pub dir: PathBuf,
    pub list: MemberList,
    pub identity: ClusterIdentity,
    pub clock: Clock,
    /// Initial state, if the group has none yet (see `roadstead_metadata_client::read_state`).
    pub import: Option<Vec<u8>>,
}

/// A disk, connections and a clock in place of this machine's.
#[derive(derive_more::Debug)]
#[debug("MemberEnvironment")]
pub struct MemberEnvironment<D> {
    pub disk: D,
    pub write_delay: WriteDelay,
    pub connector: Arc<dyn Connect>,
    pub boot_clock: BootClock,
}

#[derive(Debug, thiserror::Error)]
pub enum MemberStartError {
    #[error("metadata.dir: {}: {source}", path.display())]
    Store {
        path: PathBuf,
        source: MemberStoreError,
    },
    #[error(
        "metadata.dir: {} is damaged ({source}): remove the file and start again; the other members send the state. If most \
         members have lost theirs, run `roadstead cluster recover` afterwards",
        path.display()
    )]
    Damaged {
        path: PathBuf,
        source: MemberStoreError,
    },
    #[error(
        "metadata.dir is a copy of the member that runs at {0}: stop that one to move it, or empty this directory to add one"
    )]
    Copy(String),
    #[error("the state to import has {0} bytes; the limit is {IMPORT_BYTES}")]
    ImportTooLarge(usize),
    #[error("raft: {0}")]
    Config(#[from] openraft::ConfigError),
    #[error("raft: {0}")]
    Raft(String),
}

/// Why a member stopped.
#[derive(Debug, thiserror::Error)]
pub enum MemberFailure {
    #[error("the raft log cannot be written: {0}")]
    Disk(String),
    #[error("raft: {0}")]
    Raft(String),
    /// The log is set aside: the next start is blank.
    #[error("`roadstead cluster recover` has given up this member's group")]
    Retired,
    #[error("serving: {0}")]
    Serve(#[from] tonic::transport::Error),
}

/// A member that is open, and does not serve yet.
#[derive(derive_more::Debug)]
#[debug("Server")]
pub struct Server {
    identity: ClusterIdentity,
    member: Arc<RaftMember>,
    path: PathBuf,
}

impl Server {
    /// Opens the disk and starts raft. Boxed, so that raft is compiled in this crate and with its optimization.
    pub fn build(options: MemberOptions) -> BoxFuture<'static, Result<Self, MemberStartError>> {
        let connector = Arc::new(options.identity.clone());
        Self::start_boxed(
            options,
            Box::new(MemberStore::open),
            connector,
            boot_clock(),
        )
    }

    /// As [`build`](Self::build), in another environment. Continue with [`routes`](Self::routes).
    pub fn build_in(
        options: MemberOptions,
        environment: MemberEnvironment<impl redb::StorageBackend>,
    ) -> BoxFuture<'static, Result<Self, MemberStartError>> {
        let open: OpenStore = Box::new(move |_path, id| {
            MemberStore::paced(environment.disk, id, environment.write_delay)
        });
        Self::start_boxed(options, open, environment.connector, environment.boot_clock)
    }

    fn start_boxed(
        options: MemberOptions,
        open: OpenStore,
        connector: Arc<dyn Connect>,
        elapsed: BootClock,
    ) -> BoxFuture<'static, Result<Self, MemberStartError>> {
        Box::pin(Self::start(options, open, connector, elapsed))
    }

    async fn start(
        options: MemberOptions,
        open: OpenStore,
        connector: Arc<dyn Connect>,
        elapsed: BootClock,
    ) -> Result<Self, MemberStartError> {
        if let Some(state) = options
            .import
            .as_ref()
            .filter(|state| state.len() > IMPORT_BYTES)
        {
            return Err(MemberStartError::ImportTooLarge(state.len()));
        }
        let (identity, path) = (options.identity, options.dir.join(FILE));
        let store = match open(&path, options.id) {
            Ok(store) => store,
            Err(source) if source.is_damage() => {
                return Err(MemberStartError::Damaged { path, source });
            }
            Err(source) => return Err(MemberStartError::Store { path, source }),
        };
        let settings = MemberSettings {
            list: options.list,
            clock: options.clock,
            elapsed,
            import: options.import,
        };
        let member = Arc::new(RaftMember::start(settings, store, connector).await?);
        match member.original().await {
            Some(addr) => Err(MemberStartError::Copy(addr)),
            None => Ok(Self {
                identity,
                member,
                path,
            }),
        }
    }

    /// Whether the member belongs to no group yet.
    pub fn is_blank(&self) -> bool {
        self.member.store.is_blank()
    }

    /// Metrics and health, also while the member runs.
    pub fn monitor(&self) -> MemberMonitor {
        MemberMonitor(Arc::clone(&self.member))
    }

    /// Serves on `listener` until `drain` or until the disk fails.
    pub fn run(
        self,
        listener: TcpListener,
        drain: CancellationToken,
    ) -> BoxFuture<'static, Result<(), MemberFailure>> {
        let routes = self.routes();
        let identity = self.identity.clone();
        let serving = Box::pin(async move {
            tonic::transport::Server::builder()
                .layer(InterceptorLayer::new(SecretUse::of(&identity)))
                .add_routes(routes)
                .serve_with_incoming(incoming(listener, &identity))
                .await
        });
        Box::pin(self.serve(serving, drain))
    }

    /// The gRPC services. They check no credentials: the transport does.
    pub fn routes(&self) -> Routes {
        self.member.routes()
    }

    /// As [`run`](Self::run), while the caller carries the calls to [`routes`](Self::routes).
    pub fn run_without_listener(
        self,
        drain: CancellationToken,
    ) -> BoxFuture<'static, Result<(), MemberFailure>> {
        Box::pin(self.serve(Box::pin(std::future::pending()), drain))
    }

    async fn serve(
        self,
        serving: BoxFuture<'static, Result<(), tonic::transport::Error>>,
        drain: CancellationToken,
    ) -> Result<(), MemberFailure> {
        let stop = CancellationToken::new();
        let _stop_helpers = stop.clone().drop_guard();
        let member = self.member;
        member.start_helpers(&stop);
        let (network, raft) = (member.network.clone(), member.raft.clone());
        Supervisor::until(&stop).spawn("releases", network.follow_releases(raft));
        Supervisor::until(&stop).spawn("disk", log_trouble(member.store.clone()));
        let ended = tokio::select! {
            served = serving => served.map_err(MemberFailure::from),
            failed = member.fails() => Err(failed),
            () = member.drained(&drain) => Ok(()),
            hanging = hangs_after(&drain, &member.store) => Err(hanging),
            () = member.retired.cancelled() => Err(MemberFailure::Retired),
        };
        stop.cancel();
        let stopped = tokio::select! {
            stopped = member.raft.shutdown() => stopped,
            hanging = hangs_after(&stop, &member.store) => return Err(hanging),
        };
        if let Err(error) = stopped {
            tracing::error!(%error, "could not shut down raft");
        }
        if matches!(ended, Err(MemberFailure::Retired)) {
            let moved = std::fs::rename(&self.path, self.path.with_extension(RETIRED));
            moved.map_err(|error| MemberFailure::Disk(error.to_string()))?;
        }
        ended
    }
}

/// Raft can neither hand over nor shut down while it waits for a write.
async fn hangs_after(ending: &CancellationToken, store: &MemberStore) -> MemberFailure {
    ending.cancelled().await;
    while !store.hangs() {
        sleep(CHECK_DISK_EVERY).await;
    }
    MemberFailure::Disk(DiskTrouble::Hangs.to_string())
}

async fn log_trouble(store: MemberStore) {
    let mut logged = None;
    loop {
        sleep(CHECK_DISK_EVERY).await;
        let trouble = store.trouble();
        match trouble {
            _ if trouble == logged => {}
            Some(trouble) => tracing::warn!("this member cannot keep up, because {trouble}"),
            None => tracing::info!("the disk of this member keeps up again"),
        }
        logged = trouble;
    }
}
