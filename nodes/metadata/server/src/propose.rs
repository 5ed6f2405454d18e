//! Batches proposals: waiting ones share a log entry, and so one sync on every member.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use openraft::TryAsRef;
use openraft::errors::{ClientWriteError, ForwardToLeader, RaftError};
use openraft::rt::WatchReceiver as _;
use roadstead_machine::{Command, LogEntry, Outcome, Timestamp};
use roadstead_metadata_client::LEADER;
use roadstead_telemetry::metrics::MemberMetrics;
use roadstead_util::{Clock, spawn_worker};
use tokio::sync::{mpsc, oneshot};
use tonic::Status;

use crate::raft_member::MemberSettings;
#[cfg(test)]
use crate::simulation::{Mutant, is};
use crate::types::{BatchedCommand, LogPayload, Raft, TypeConfig};

/// Queued proposals at most; further proposers wait.
const QUEUE: usize = 1024;

/// Limits of one log entry. A single larger command has an entry of its own.
const BATCH: usize = 256;
const BATCH_BYTES: usize = 128 << 10;

/// Why this member cannot serve a request as the leader.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum LeaderError {
    #[error("{}", if .0.is_some() { "another member leads" } else { "this member knows no leader" })]
    NotLeader(Option<String>),
    #[error("{0}")]
    Unavailable(String),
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
pub(crate) struct Proposer {
    log: Arc<RaftLog>,
    queue: mpsc::Sender<Proposal>,
    /// Proposals are refused, so that an imported state comes first.
    is_importing: AtomicBool,
}

/// Refuses proposals until it is dropped, so that the log does not grow while leadership is handed over.
#[derive(Debug)]
pub(crate) struct PauseGuard<'a>(&'a AtomicUsize);

impl Drop for PauseGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Proposer {
    /// Starts the batching task.
    pub(crate) fn start(raft: Raft, settings: &MemberSettings, metrics: MemberMetrics) -> Self {
        let (queue, proposals) = mpsc::channel(QUEUE);
        let log = Arc::new(RaftLog {
            raft,
            metrics,
            pauses: AtomicUsize::new(0),
        });
        let clock = Arc::clone(&settings.clock);
        spawn_worker("proposals", batches(Arc::clone(&log), clock, proposals));
        Self {
            log,
            queue,
            is_importing: AtomicBool::new(settings.import.is_some()),
        }
    }

    pub(crate) fn end_import(&self) {
        self.is_importing.store(false, Ordering::Relaxed);
    }

    /// Redirects to another leader, if there is one.
    fn importing(&self) -> LeaderError {
        let seen = self.log.raft.metrics().borrow_watched().clone();
        let members = seen.membership_config.membership();
        let leader = seen.current_leader.filter(|leader| *leader != seen.id);
        match leader.and_then(|leader| members.get_node(&leader)) {
            Some(leader) => LeaderError::NotLeader(Some(leader.addr.clone())),
            None => LeaderError::Unavailable("a state is being imported".to_owned()),
        }
    }

    /// Refuses proposals, also queued ones, until the returned guard is dropped.
    pub(crate) fn pause(&self) -> PauseGuard<'_> {
        self.log.pauses.fetch_add(1, Ordering::Relaxed);
        PauseGuard(&self.log.pauses)
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.log.pauses.load(Ordering::Relaxed) > 0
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
struct RaftLog {
    raft: Raft,
    metrics: MemberMetrics,
    /// The number of [`PauseGuard`]s.
    pauses: AtomicUsize,
}

/// One log entry is in flight at a time. Each member syncs one after the other, so more would only make batches smaller.
async fn batches(log: Arc<RaftLog>, clock: Clock, mut proposals: mpsc::Receiver<Proposal>) {
    while let Some(first) = proposals.recv().await {
        let (mut bytes, mut batch) = (first.bytes, vec![first]);
        while batch.len() < BATCH
            && bytes < BATCH_BYTES
            && let Ok(next) = proposals.try_recv()
        {
            bytes += next.bytes;
            batch.push(next);
        }
        batch.retain(|proposal| !proposal.answer.is_closed());
        commit(&log, clock().into(), batch).await;
    }
}

async fn commit(log: &RaftLog, at: Timestamp, batch: Vec<Proposal>) {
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
        written.map_err(|error| match error.api_error() {
            // Another leader may still commit the entry.
            Some(ClientWriteError::LogEntryDiscarded(_)) => {
                LeaderError::Unavailable("it has lost its leadership".to_owned())
            }
            _ => refusal(&error),
        })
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
pub(crate) fn refusal<E>(error: &RaftError<TypeConfig, E>) -> LeaderError
where
    E: std::error::Error + TryAsRef<ForwardToLeader<TypeConfig>>,
{
    match error.forward_to_leader() {
        Some(to) => LeaderError::NotLeader(to.leader_node.clone().map(|it| it.addr)),
        None => LeaderError::Unavailable(error.to_string()),
    }
}
