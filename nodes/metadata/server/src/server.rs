//! A process that runs one member, until it is drained or its disk fails.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use futures::future::BoxFuture;
use roadstead_metadata_client::boot_clock;
use roadstead_metadata_client::transport::{ClusterIdentity, SecretUse, incoming};
use roadstead_util::{Clock, Supervisor};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tonic::service::InterceptorLayer;

use crate::monitor::MemberMonitor;
use crate::raft_member::{MemberSettings, RaftMember};
use crate::store::{MemberStore, MemberStoreError};

/// Name of the database in the member's directory.
const FILE: &str = "raft.redb";

/// Bytes of an imported state at most: it is one log entry.
const IMPORT_BYTES: usize = 32 << 20;

/// Options of a member.
#[derive(derive_more::Debug)]
#[debug("Options({id:?})")]
pub struct MemberOptions {
    /// The id of this member in `peers`.
    pub id: u64,
    /// Directory for the log and snapshots.
    pub dir: PathBuf,
    /// The members that form the first group: `host:port` by id, including this one.
    pub peers: BTreeMap<u64, String>,
    pub identity: ClusterIdentity,
    pub clock: Clock,
    /// Initial state, if the group has none yet (see `roadstead_metadata_client::read_state`).
    pub import: Option<Vec<u8>>,
}

#[derive(Debug, thiserror::Error)]
pub enum MemberStartError {
    #[error("metadata.dir: {}: {source}", path.display())]
    Store {
        path: PathBuf,
        source: MemberStoreError,
    },
    #[error("the state to import has {0} bytes; the limit is {IMPORT_BYTES}")]
    ImportTooLarge(usize),
    #[error("raft: {0}")]
    Config(#[from] openraft::ConfigError),
    #[error("raft: {0}")]
    Raft(#[from] openraft::error::Fatal<u64>),
}

/// Why a member stopped.
#[derive(Debug, thiserror::Error)]
pub enum MemberFailure {
    #[error("the raft log cannot be written: {0}")]
    Disk(String),
    #[error("raft: {0}")]
    Raft(String),
    #[error("serving: {0}")]
    Serve(#[from] tonic::transport::Error),
}

/// A member that is open, and does not serve yet.
#[derive(derive_more::Debug)]
#[debug("Server")]
pub struct Server {
    identity: ClusterIdentity,
    member: RaftMember,
}

impl Server {
    /// Opens the disk and starts raft. Boxed, so that raft is compiled in this crate and with its optimization.
    pub fn build(options: MemberOptions) -> BoxFuture<'static, Result<Self, MemberStartError>> {
        Box::pin(Self::start(options))
    }

    async fn start(options: MemberOptions) -> Result<Self, MemberStartError> {
        if let Some(state) = options
            .import
            .as_ref()
            .filter(|state| state.len() > IMPORT_BYTES)
        {
            return Err(MemberStartError::ImportTooLarge(state.len()));
        }
        let (id, identity) = (options.id, options.identity);
        let path = options.dir.join(FILE);
        let store = MemberStore::open(&path, id);
        let store = store.map_err(|source| MemberStartError::Store { path, source })?;
        let settings = MemberSettings {
            id,
            peers: options.peers,
            clock: options.clock,
            elapsed: boot_clock(),
            import: options.import,
        };
        let connector = Arc::new(identity.clone());
        Ok(Self {
            identity,
            member: RaftMember::start(settings, store, connector).await?,
        })
    }

    /// Metrics and health, also while the member runs.
    pub fn monitor(&self) -> MemberMonitor {
        self.member.monitor()
    }

    /// Serves on `listener` until `drain` or until the disk fails.
    pub fn run(
        self,
        listener: TcpListener,
        drain: CancellationToken,
    ) -> BoxFuture<'static, Result<(), MemberFailure>> {
        Box::pin(self.serve(listener, drain))
    }

    async fn serve(
        self,
        listener: TcpListener,
        drain: CancellationToken,
    ) -> Result<(), MemberFailure> {
        let stop = CancellationToken::new();
        let _stop_helpers = stop.clone().drop_guard();
        let member = self.member;
        let proposer = member.start_helpers(&stop);
        let (network, raft) = (member.network.clone(), member.raft.clone());
        Supervisor::until(&stop).spawn("releases", network.follow_releases(raft));
        let serving = tonic::transport::Server::builder()
            .layer(InterceptorLayer::new(SecretUse::of(&self.identity)))
            .add_routes(member.routes(proposer.clone(), &stop))
            .serve_with_incoming(incoming(listener, &self.identity));
        let ended = tokio::select! {
            served = serving => served.map_err(MemberFailure::from),
            failed = member.fails() => Err(failed),
            () = member.drained(&drain, &proposer) => Ok(()),
        };
        if let Err(error) = member.raft.shutdown().await {
            tracing::error!(%error, "could not shut down raft");
        }
        ended
    }
}
