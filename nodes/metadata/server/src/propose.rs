//! Batches proposals: waiting ones share a log entry, and so one sync on every member.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use openraft::TryAsRef;
use openraft::error::{ForwardToLeader, RaftError};
use roadstead_machine::{Command, LogEntry, Outcome, Timestamp};
use roadstead_metadata_client::LEADER;
use roadstead_telemetry::metrics::MemberMetrics;
use roadstead_util::{Clock, spawn_worker};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tonic::Status;

#[cfg(test)]
use crate::simulation::{Mutant, is};
use crate::types::{BatchedCommand, LogPayload, Member, Raft};

/// Queued proposals at most; further proposers wait.
const QUEUE: usize = 1024;

/// Limits of one log entry. A single larger command has an entry of its own.
const BATCH: usize = 256;
const BATCH_BYTES: usize = 128 << 10;

/// Log entries in flight at most. openraft syncs one after the other, so more would only make batches smaller.
const IN_FLIGHT: usize = 1;

/// Why this member cannot serve a request as the leader.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum LeaderError {
    #[error("another member leads")]
    NotLeader(Option<String>),
    #[error("{0}")]
    Unavailable(String),
}

impl LeaderError {
    pub(crate) fn forward(to: Option<&Member>) -> Self {
        Self::NotLeader(to.map(|member| member.addr.clone()))
    }
}

/// A trailer names the leader if it is known.
impl From<LeaderError> for Status {
    fn from(refusal: LeaderError) -> Self {
        let LeaderError::NotLeader(leader) = &refusal else {
            return Self::unavailable(refusal.to_string());
        };
        let mut status = Self::failed_precondition(refusal.to_string());
        if let Some(addr) = leader.as_ref().and_then(|addr| addr.parse().ok()) {
            status.metadata_mut().insert(LEADER, addr);
        }
        status
    }
}

/// A command, its deadline and its proposer.
#[derive(Debug)]
struct Proposal {
    command: Command,
    bytes: usize,
    until: Timestamp,
    answer: oneshot::Sender<Result<Option<Outcome>, LeaderError>>,
}

/// Accepts proposals.
#[derive(Debug, Clone)]
pub(crate) struct Proposer {
    seen: watch::Receiver<openraft::RaftMetrics<u64, Member>>,
    queue: mpsc::Sender<Proposal>,
    /// The number of [`PauseGuard`]s.
    pauses: Arc<AtomicUsize>,
    is_importing: Arc<AtomicBool>,
}

/// Blocks proposals until it is dropped, so that an imported state comes first.
#[derive(Debug)]
pub(crate) struct ImportGuard(Arc<AtomicBool>);

impl Drop for ImportGuard {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Relaxed);
    }
}

/// Refuses proposals until it is dropped, so that the log does not grow while leadership is handed over.
#[derive(Debug)]
pub(crate) struct PauseGuard(Arc<AtomicUsize>);

impl Drop for PauseGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Proposer {
    /// Starts the batching task.
    pub(crate) fn start(raft: Raft, clock: Clock, metrics: MemberMetrics) -> Self {
        let (queue, proposals) = mpsc::channel(QUEUE);
        let seen = raft.metrics();
        let pauses = Arc::<AtomicUsize>::default();
        let log = RaftLog {
            raft,
            metrics,
            pauses: Arc::clone(&pauses),
        };
        spawn_worker("proposals", batches(log, clock, proposals));
        Self {
            seen,
            queue,
            pauses,
            is_importing: Arc::default(),
        }
    }

    /// Refuses proposals until the returned guard is dropped.
    pub(crate) fn wait_for_import(&self) -> ImportGuard {
        self.is_importing.store(true, Ordering::Relaxed);
        ImportGuard(Arc::clone(&self.is_importing))
    }

    /// Redirects to another leader, if there is one.
    fn importing(&self) -> LeaderError {
        let seen = self.seen.borrow();
        let members = seen.membership_config.membership();
        let leader = seen.current_leader.filter(|leader| *leader != seen.id);
        match leader.and_then(|leader| members.get_node(&leader)) {
            Some(leader) => LeaderError::forward(Some(leader)),
            None => LeaderError::Unavailable("a state is being imported".to_owned()),
        }
    }

    /// Refuses proposals, also queued ones, until the returned guard is dropped.
    pub(crate) fn pause(&self) -> PauseGuard {
        self.pauses.fetch_add(1, Ordering::Relaxed);
        PauseGuard(Arc::clone(&self.pauses))
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.pauses.load(Ordering::Relaxed) > 0
    }

    /// Logs a command with the given size. `None`: it was applied after `until`, and had no effect.
    pub(crate) async fn propose(
        &self,
        command: Command,
        bytes: usize,
        until: Timestamp,
    ) -> Result<Option<Outcome>, LeaderError> {
        if self.is_paused() {
            return Err(LeaderError::NotLeader(None));
        }
        let is_importing = self.is_importing.load(Ordering::Relaxed);
        #[cfg(test)]
        let is_importing = is_importing && !is(Mutant::ProposesBeforeImport);
        if is_importing {
            return Err(self.importing());
        }
        let (answer, outcome) = oneshot::channel();
        let stopped = || LeaderError::Unavailable("it has stopped".to_owned());
        let proposal = Proposal {
            command,
            bytes,
            until,
            answer,
        };
        self.queue
            .send(proposal)
            .await
            .map_err(|_stopped| stopped())?;
        outcome.await.map_err(|_stopped| stopped())?
    }
}

/// Writes batches to the raft log.
#[derive(Clone)]
struct RaftLog {
    raft: Raft,
    metrics: MemberMetrics,
    pauses: Arc<AtomicUsize>,
}

async fn batches(log: RaftLog, clock: Clock, mut proposals: mpsc::Receiver<Proposal>) {
    let slots = Arc::new(Semaphore::new(IN_FLIGHT));
    while let Some(first) = proposals.recv().await {
        // Batches after a slot is free: the longer that takes, the larger the batch.
        let Ok(slot) = Arc::clone(&slots).acquire_owned().await else {
            return;
        };
        let (mut bytes, mut batch) = (first.bytes, vec![first]);
        while batch.len() < BATCH
            && bytes < BATCH_BYTES
            && let Ok(next) = proposals.try_recv()
        {
            bytes += next.bytes;
            batch.push(next);
        }
        batch.retain(|proposal| !proposal.answer.is_closed());
        tokio::spawn(commit(log.clone(), clock().into(), batch, slot));
    }
}

async fn commit(log: RaftLog, at: Timestamp, batch: Vec<Proposal>, _slot: OwnedSemaphorePermit) {
    if batch.is_empty() {
        return;
    }
    let (commands, answers): (Vec<_>, Vec<_>) = batch
        .into_iter()
        .map(|proposal| {
            let entry = LogEntry {
                at,
                command: proposal.command,
            };
            let until = proposal.until;
            (BatchedCommand { until, entry }, proposal.answer)
        })
        .unzip();
    let proposals = commands.len();
    let written = if log.pauses.load(Ordering::Relaxed) > 0 {
        Err(LeaderError::NotLeader(None))
    } else {
        let written = log.raft.client_write(LogPayload::Commands(commands)).await;
        written.map_err(|error| refusal(&error))
    };
    match written {
        Ok(written) => {
            log.metrics.batch(proposals);
            for (answer, outcome) in answers.into_iter().zip(written.data.0) {
                let _proposer_gone = answer.send(Ok(outcome));
            }
        }
        Err(refusal) => {
            for answer in answers {
                let _proposer_gone = answer.send(Err(refusal.clone()));
            }
        }
    }
}

/// Converts openraft's error.
pub(crate) fn refusal<E>(error: &RaftError<u64, E>) -> LeaderError
where
    E: std::error::Error + TryAsRef<ForwardToLeader<u64, Member>>,
{
    match error.forward_to_leader() {
        Some(forward) => LeaderError::forward(forward.leader_node.as_ref()),
        None => LeaderError::Unavailable(error.to_string()),
    }
}
