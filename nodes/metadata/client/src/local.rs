//! The metadata machine in this process, with its log on the local disk.

mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::RwLock;
use roadstead_machine::{
    AccessTokens, CollectionStamp, CollectionState, Command, InvalidationReader,
    InvalidationUpdate, Machine, NodeId, Outcome, Segment, Session, SessionId, SessionStatus,
    Timestamp,
};
use roadstead_util::Clock;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::deferred::QueuedProposal;
pub use crate::journal::LogLocation;
use crate::journal::{Journal, JournalError};
use crate::metered::{ProposalMeter, Proposals};
use writer::{JournalWriter, StateVersions};

use crate::{ClusterView, MemberAnswer, Metadata, Renewal, SigningSecrets, Unavailable};

/// Queued proposals at most; further proposers wait.
const QUEUE: usize = 1024;

/// Why the log cannot be opened.
#[derive(Debug, thiserror::Error)]
#[error("the log of upload sessions ({home}): {source}")]
pub struct LogOpenError {
    home: String,
    source: JournalError,
}

impl LogOpenError {
    pub fn is_full(&self) -> bool {
        matches!(self.source, JournalError::Full(_))
    }

    /// Whether another process has the log open, and so the same storage.
    pub fn is_in_use(&self) -> bool {
        matches!(self.source, JournalError::InUse)
    }
}

/// Reads the state of a stopped [`LocalMetadata`], encoded as by [`Machine::encode`]: the first state of a cluster.
/// Blocks.
pub fn read_state(path: &Path) -> Result<Vec<u8>, LogOpenError> {
    let failed = |source| LogOpenError {
        home: path.display().to_string(),
        source,
    };
    // Opening a missing file would create it.
    std::fs::metadata(path).map_err(|error| failed(error.into()))?;
    let (_journal, machine) = Journal::open(&LogLocation::File(path.to_owned())).map_err(failed)?;
    let state = machine.encode();
    state.map_err(|source| failed(JournalError::Snapshot(source)))
}

/// A metadata service in this process.
#[derive(derive_more::Debug)]
#[debug("LocalMetadata")]
pub struct LocalMetadata {
    machine: Arc<RwLock<Machine>>,
    queue: mpsc::Sender<Vec<QueuedProposal>>,
    proposals: Proposals,
    clock: Clock,
    published: watch::Receiver<StateVersions>,
    writer: Option<JoinHandle<()>>,
}

impl LocalMetadata {
    /// Opens the log and starts the thread that appends to it. Blocks.
    pub fn open(home: LogLocation, clock: Clock) -> Result<Self, LogOpenError> {
        Self::open_with(home, clock, |writer| {
            let thread = std::thread::Builder::new().name("metadata".to_owned());
            thread.spawn(move || writer.run()).map(Some)
        })
    }

    /// For a simulation, which no thread may disturb: a task appends to the log, and blocks its runtime meanwhile.
    pub fn open_without_thread(home: LogLocation, clock: Clock) -> Result<Self, LogOpenError> {
        Self::open_with(home, clock, |writer| {
            tokio::spawn(writer.run_as_task());
            Ok(None)
        })
    }

    fn open_with(
        home: LogLocation,
        clock: Clock,
        start: impl FnOnce(JournalWriter) -> io::Result<Option<JoinHandle<()>>>,
    ) -> Result<Self, LogOpenError> {
        let named = match &home {
            LogLocation::File(path)
            | LogLocation::NewFile(path)
            | LogLocation::CopyOf(path)
            | LogLocation::Unwritable(path) => path.display().to_string(),
            LogLocation::Memory => "in memory".to_owned(),
        };
        let failed = |source| LogOpenError {
            home: named.clone(),
            source,
        };
        let (journal, machine) = Journal::open(&home).map_err(failed)?;
        let (versions, published) = watch::channel(StateVersions::of(&machine));
        let machine = Arc::new(RwLock::new(machine));
        let (proposals, queue) = mpsc::channel(QUEUE);
        let (home, journal) = match home {
            LogLocation::Unwritable(path) => (LogLocation::File(path), None),
            open => (open, Some(journal)),
        };
        let writer = JournalWriter {
            home,
            journal,
            machine: Arc::clone(&machine),
            clock: Arc::clone(&clock),
            versions,
            queue,
            pending: roadstead_util::Problems::current().pending_writes(),
        };
        let thread = start(writer).map_err(|error| failed(error.into()))?;
        Ok(Self {
            machine,
            queue: proposals,
            proposals: Proposals::default(),
            clock,
            published,
            writer: thread,
        })
    }

    async fn propose_now(&self, command: Command) -> Result<Outcome, Unavailable> {
        let (answer, outcome) = oneshot::channel();
        let mut proposals = self.proposals.deferred.take();
        proposals.push((command, answer));
        let stopped = || Unavailable::because("it has stopped");
        let queued = self.queue.send(proposals).await;
        queued.map_err(|_stopped| stopped())?;
        outcome.await.map_err(|_stopped| stopped())?
    }

    fn read<T>(&self, query: impl FnOnce(&Machine) -> T) -> T {
        query(&self.machine.read())
    }

    /// The upload sessions that have not ended.
    pub fn unfinished_sessions(&self) -> Vec<(SessionId, SessionStatus)> {
        self.read(|machine| {
            let sessions = machine.unfinished_sessions();
            sessions
                .map(|(id, session)| (id, session.status()))
                .collect()
        })
    }

    /// Waits for up to `wait` while a version is the `known` one. Then reads the state, unless it still is.
    async fn changed<V: PartialEq + Send + Sync, T>(
        &self,
        known: Option<V>,
        wait: Duration,
        version: fn(StateVersions) -> V,
        read: impl FnOnce(&Machine) -> T + Send,
    ) -> Option<T> {
        let is_new = |now: &StateVersions| Some(version(*now)) != known;
        let mut published = self.published.clone();
        let _has_changed = timeout(wait, published.wait_for(is_new)).await.is_ok();
        self.read(|machine| is_new(&StateVersions::of(machine)).then(|| read(machine)))
    }

    /// Stops the writing thread and closes the log; blocks until all queued proposals are written.
    pub fn close(self) {
        drop(self.queue);
        if self.writer.is_some_and(|thread| thread.join().is_err()) {
            tracing::error!("the thread that writes the metadata log has failed");
        }
    }
}

#[async_trait]
impl Metadata for LocalMetadata {
    async fn propose(&self, command: Command) -> Result<Outcome, Unavailable> {
        let send = |command| self.propose_now(command);
        self.proposals.propose(command, None, send).await
    }

    async fn propose_by(
        &self,
        command: Command,
        due: &CancellationToken,
    ) -> Result<Outcome, Unavailable> {
        let send = |command| self.propose_now(command);
        self.proposals.propose(command, Some(due), send).await
    }

    fn measure(&self, meter: ProposalMeter) {
        let _first = self.proposals.meter.set(meter);
    }

    async fn session(&self, id: SessionId) -> Result<Option<SessionStatus>, Unavailable> {
        let send = |command| self.propose_now(command);
        self.proposals.deferred.flush(id, send).await?;
        Ok(self.read(|machine| machine.session(id).map(Session::status)))
    }

    async fn segments(&self, id: SessionId) -> Result<Vec<Segment>, Unavailable> {
        let segments =
            |machine: &Machine| machine.session(id).map(|found| found.segments().to_vec());
        Ok(self.read(segments).unwrap_or_default())
    }

    async fn open_sessions(&self) -> Result<usize, Unavailable> {
        Ok(self.read(Machine::open_sessions))
    }

    async fn is_fresh(&self, opened: Timestamp) -> Result<bool, Unavailable> {
        let now = Timestamp::from((self.clock)());
        Ok(self.read(|machine| machine.is_fresh(opened, now)))
    }

    async fn unheld(&self, staging_keys: Vec<String>) -> Result<Vec<String>, Unavailable> {
        let machine = Arc::clone(&self.machine);
        // There may be millions of staging keys to compare.
        let query = move || {
            let mut unheld: BTreeSet<&str> = staging_keys.iter().map(String::as_str).collect();
            let machine = machine.read();
            for held in machine.staging_keys() {
                unheld.remove(held);
            }
            unheld.into_iter().map(str::to_owned).collect()
        };
        let found = tokio::task::spawn_blocking(query).await;
        found.map_err(Unavailable::because)
    }

    /// Leases never expire: their nodes run in this process.
    async fn renew(&self, node: NodeId, epoch: u64) -> Result<Renewal, Unavailable> {
        let held = |machine: &Machine| {
            let change = machine.node_change(node);
            let node = machine
                .nodes()
                .get(&node)
                .filter(|node| node.epoch == epoch);
            node.map_or(Renewal::Lost, |node| Renewal::Held {
                is_draining: node.draining,
                secret_since: machine.secret_since(),
                signs_with_previous: change.signs_with_previous,
                is_superseded: change.is_superseded,
            })
        };
        Ok(self.read(held))
    }

    async fn cluster_view(&self) -> Result<ClusterView, Unavailable> {
        Ok(self.read(|machine| ClusterView {
            nodes: machine.nodes().clone(),
            storage: machine.storage_id().map(ToOwned::to_owned),
            authentication: machine.authentication().map(ToOwned::to_owned),
            last_renewed: BTreeMap::new(),
        }))
    }

    async fn members(&self) -> Vec<MemberAnswer> {
        Vec::new()
    }

    async fn secrets(&self) -> Result<SigningSecrets, Unavailable> {
        let clock = Timestamp::from((self.clock)());
        Ok(self.read(|machine| SigningSecrets::of(machine, clock)))
    }

    async fn collection(
        &self,
        known: Option<CollectionStamp>,
        wait: Duration,
    ) -> Result<Option<CollectionState>, Unavailable> {
        let read = |machine: &Machine| machine.collection().clone();
        Ok(self.changed(known, wait, |it| it.collection, read).await)
    }

    async fn invalidations(
        &self,
        reader: InvalidationReader,
        known: Option<u64>,
        wait: Duration,
    ) -> Result<Option<InvalidationUpdate>, Unavailable> {
        let read = |machine: &Machine| machine.invalidations().update_for(reader, known);
        Ok(self.changed(known, wait, |it| it.invalidated, read).await)
    }

    async fn access_tokens(
        &self,
        known: Option<u64>,
        wait: Duration,
    ) -> Result<Option<AccessTokens>, Unavailable> {
        let read = |machine: &Machine| machine.access_tokens().clone();
        Ok(self.changed(known, wait, |it| it.access_tokens, read).await)
    }

    async fn now(&self) -> Result<Timestamp, Unavailable> {
        let clock = Timestamp::from((self.clock)());
        Ok(self.read(|machine| machine.present(clock)))
    }

    async fn now_for_ages(&self) -> Result<Timestamp, Unavailable> {
        Ok((self.clock)().into())
    }
}

#[cfg(test)]
mod tests;
