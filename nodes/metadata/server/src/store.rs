//! The disk of a member: log, vote and snapshot in one redb file. Log and state are also in memory, loaded at start.
//!
//! One thread writes. Waiting writes share a transaction and its sync, and are acknowledged afterwards. A torn write
//! leaves the previous transaction. After an error the member stops: whether the last transaction was written is
//! unknown until the file is opened again.

mod disk;
mod health;
mod log;
mod replay;
mod state;
mod writer;

use std::collections::BTreeMap;
use std::io::ErrorKind::{InvalidData, UnexpectedEof};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::RwLock;
use roadstead_machine::{FormatError, InvalidationReader, Machine};
use roadstead_telemetry::metrics::MemberMetrics;
use tokio::sync::{Notify, watch};
use tokio::task::JoinError;
use tokio::time::timeout;

use crate::types::{
    EncodingError, GroupMembership, Incarnation, LogId, RaftEntry, SnapshotMeta, Vote,
};
use disk::Disk;
pub(crate) use health::DiskTrouble;
pub(crate) use log::LogStore;
pub(crate) use state::StateStore;
use writer::LogWriter;

/// Bytes logged between two snapshots: at least this many, and at least the size of the last snapshot.
const SNAPSHOT_EVERY: u64 = 256 << 10;

/// Duration of the next write.
pub type WriteDelay = Arc<dyn Fn() -> Duration + Send + Sync>;

#[derive(Debug, thiserror::Error)]
pub enum MemberStoreError {
    #[error(transparent)]
    Database(Box<redb::Error>),
    #[error(
        "another member has it open: give each a metadata.dir of its own, also where several run on one machine"
    )]
    InUse,
    #[error(
        "it is the disk of member {0}: write metadata.id: {0}, or give this member a metadata.dir of its own"
    )]
    OtherMember(u64),
    #[error("log entries are missing before {0}")]
    Gap(u64),
    #[error("{what}: {source}")]
    Form {
        what: &'static str,
        source: EncodingError,
    },
    #[error("machine state: {0}")]
    State(FormatError),
    #[error("cannot read random bytes: {0}")]
    Randomness(getrandom::Error),
}

impl MemberStoreError {
    /// Whether the file is damaged, and not merely unreadable, in use, or of a newer release.
    pub(crate) fn is_damage(&self) -> bool {
        match self {
            Self::Database(error) => match &**error {
                redb::Error::Io(error) => matches!(error.kind(), UnexpectedEof | InvalidData),
                other => matches!(other, redb::Error::Corrupted(_)),
            },
            Self::Form { source, .. } => {
                matches!(source, EncodingError::Damaged(_) | EncodingError::Empty)
            }
            Self::State(error) => !matches!(error, FormatError::Newer { .. }),
            Self::Gap(_) => true,
            Self::InUse | Self::OtherMember(_) | Self::Randomness(_) => false,
        }
    }
}

impl<E: Into<redb::Error>> From<E> for MemberStoreError {
    fn from(error: E) -> Self {
        Self::Database(Box::new(error.into()))
    }
}

/// The log in memory, as it will be on disk after all pending writes.
#[derive(Debug, Default)]
struct LogCache {
    /// Entries with their encoded size.
    entries: BTreeMap<u64, (RaftEntry, u64)>,
    purged: Option<LogId>,
    vote: Option<Vote>,
    /// Bytes logged since the last snapshot, and the size of that snapshot.
    since_snapshot: u64,
    snapshot: u64,
}

/// The state after all applied entries.
#[derive(Debug, Default)]
pub(crate) struct StoredState {
    pub(crate) machine: Machine,
    applied: Option<LogId>,
    membership: GroupMembership,
}

#[derive(Debug)]
struct MemberStoreState {
    id: u64,
    incarnation: Incarnation,
    disk: Arc<Disk>,
    log: RwLock<LogCache>,
    state: RwLock<StoredState>,
    writer: LogWriter,
    /// A snapshot is due.
    snapshot_due: Notify,
    /// Version of the invalidations, and a signal of each change: removals wait for it. Not a `watch`, which wakes
    /// several tasks in an order that simulations cannot reproduce.
    invalidated: AtomicU64,
    invalidates: Notify,
}

/// A handle of the member's store. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct MemberStore(Arc<MemberStoreState>);

impl MemberStore {
    /// Opens or creates the file. Without `id`, the member has that of the file. Blocks.
    pub(crate) fn open(path: &Path, id: Option<u64>) -> Result<Self, MemberStoreError> {
        Self::on(Disk::open(path)?, id)
    }

    /// Opens another disk than a file. A task writes to it, each time after a delay.
    pub(crate) fn paced(
        backend: impl redb::StorageBackend,
        id: Option<u64>,
        pace: WriteDelay,
    ) -> Result<Self, MemberStoreError> {
        Self::written_by(Disk::on(backend)?, id, |disk| {
            Ok(LogWriter::paced(disk, pace))
        })
    }

    fn on(disk: Disk, id: Option<u64>) -> Result<Self, MemberStoreError> {
        Self::written_by(disk, id, |disk| Ok(LogWriter::start(disk)?))
    }

    fn written_by(
        disk: Disk,
        id: Option<u64>,
        writer: impl FnOnce(Arc<Disk>) -> Result<LogWriter, MemberStoreError>,
    ) -> Result<Self, MemberStoreError> {
        let (id, incarnation) = disk.settle(id)?;
        let (log, state) = disk.load()?;
        let disk = Arc::new(disk);
        let writer = writer(Arc::clone(&disk))?;
        let invalidated = state.machine.invalidations().version();
        Ok(Self(Arc::new(MemberStoreState {
            id,
            incarnation,
            disk,
            log: RwLock::new(log),
            state: RwLock::new(state),
            writer,
            snapshot_due: Notify::new(),
            invalidated: AtomicU64::new(invalidated),
            invalidates: Notify::new(),
        })))
    }

    pub(crate) fn id(&self) -> u64 {
        self.0.id
    }

    pub(crate) fn incarnation(&self) -> Incarnation {
        self.0.incarnation
    }

    /// Whether the member has never belonged to a group.
    pub(crate) fn is_blank(&self) -> bool {
        let log = self.0.log.read();
        let nothing_applied = self.0.state.read().applied.is_none();
        log.vote.is_none() && log.entries.is_empty() && log.purged.is_none() && nothing_applied
    }

    /// Reads the state after the entries applied so far.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&Machine) -> T) -> T {
        read(&self.0.state.read().machine)
    }

    /// Waits until the invalidations have a change after `known` that concerns the reader, for up to `wait`.
    pub(crate) async fn invalidated_since(
        &self,
        reader: InvalidationReader,
        known: Option<u64>,
        wait: Duration,
    ) {
        let has_news = async {
            loop {
                // Subscribes before the comparison, so that no change is missed.
                let changed = self.0.invalidates.notified();
                if self.read(|machine| machine.invalidations().has_news_for(reader, known)) {
                    return;
                }
                changed.await;
            }
        };
        let _waited_long_enough = timeout(wait, has_news).await;
    }

    /// Addresses of the members, after the entries applied so far.
    pub(crate) fn members(&self) -> Vec<String> {
        let state = self.0.state.read();
        let members = state.membership.membership().nodes();
        members.map(|(_, member)| member.addr.clone()).collect()
    }

    /// The voter with the lowest id besides this member, after the entries applied so far. `None` while the state is
    /// locked: replication must not wait for a slow read.
    pub(crate) fn first_follower(&self) -> Option<u64> {
        let state = self.0.state.try_read()?;
        let voters = state.membership.voter_ids();
        voters.filter(|id| *id != self.0.id).min()
    }

    /// As [`Self::read`], for slow reads.
    pub(crate) async fn read_slowly<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Machine) -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        let store = self.clone();
        aside(move || store.read(read)).await
    }

    /// The reason of a failed write, once one has failed.
    pub(crate) fn failure(&self) -> watch::Receiver<Option<String>> {
        self.0.writer.status.failure.subscribe()
    }

    pub(crate) fn trouble(&self) -> Option<DiskTrouble> {
        self.0.writer.status.times.lock().trouble()
    }

    pub(crate) fn hangs(&self) -> bool {
        self.trouble() == Some(DiskTrouble::Hangs)
    }

    /// Reports the duration of writes to these metrics.
    pub(crate) fn measure(&self, metrics: MemberMetrics) {
        let _others_measure = self.0.writer.status.metrics.set(metrics);
    }

    /// Waits until a snapshot is due.
    pub(crate) async fn snapshot_due(&self) {
        self.0.snapshot_due.notified().await;
    }

    pub(crate) fn logs(&self) -> LogStore {
        LogStore(Arc::clone(&self.0))
    }

    pub(crate) fn states(&self) -> StateStore {
        StateStore(Arc::clone(&self.0))
    }
}

impl MemberStoreState {
    /// Records a new snapshot and its size.
    fn snapshot_taken(&self, bytes: usize) {
        let mut log = self.log.write();
        log.since_snapshot = 0;
        log.snapshot = bytes as u64;
    }

    /// Signals changes of the state to waiting tasks.
    fn signal_changes(&self) {
        let now = self.state.read().machine.invalidations().version();
        if self.invalidated.swap(now, Ordering::SeqCst) != now {
            self.invalidates.notify_waiters();
        }
    }

    fn check_length(&self) {
        let log = self.log.read();
        if log.since_snapshot >= SNAPSHOT_EVERY.max(log.snapshot) {
            self.snapshot_due.notify_one();
        }
    }
}

/// Runs slow work on a thread that blocks no task.
async fn aside<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    #[cfg(test)]
    if crate::simulation::is_running() {
        return Ok(work());
    }
    tokio::task::spawn_blocking(work).await
}

/// A stored snapshot.
#[derive(Debug, Clone)]
struct Snapshot {
    meta: SnapshotMeta,
    state: Vec<u8>,
}

#[cfg(test)]
mod tests;
