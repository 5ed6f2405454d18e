//! Linearizable reads: concurrent readers share one round in which a quorum confirms the leader.

use std::time::Duration;

use openraft::ReadPolicy;
use openraft::errors::{LinearizableReadError, RaftError};
#[cfg(test)]
use openraft::rt::WatchReceiver as _;
use roadstead_util::spawn_worker;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};

use crate::propose::{LeaderError, refusal};
#[cfg(test)]
use crate::simulation::{Mutant, is};
use crate::types::{Raft, TypeConfig};

/// Waiting readers at most.
const QUEUE: usize = 1024;

/// A leader without a quorum reports that within this time, before callers give up.
const CONFIRM_WITHIN: Duration = Duration::from_millis(600);

/// openraft asks each member once, with a timeout of one heartbeat, which a member with a slow disk may miss.
const AGAIN_AFTER: Duration = Duration::from_millis(50);

type WaitingRead = oneshot::Sender<Result<(), LeaderError>>;

/// Delays readers until everything that was acknowledged before is applied here.
#[derive(Debug, Clone)]
pub(crate) struct ReadBarrier(mpsc::Sender<WaitingRead>);

impl ReadBarrier {
    pub(crate) fn start(raft: Raft) -> Self {
        let (queue, mut readers) = mpsc::channel::<WaitingRead>(QUEUE);
        spawn_worker("read barrier", async move {
            while let Some(first) = readers.recv().await {
                let more = std::iter::from_fn(|| readers.try_recv().ok()).take(QUEUE);
                let waiting: Vec<WaitingRead> = std::iter::once(first).chain(more).collect();
                let confirmed = confirm(&raft).await;
                for reader in waiting {
                    let _reader_gone = reader.send(confirmed.clone());
                }
            }
        });
        Self(queue)
    }

    /// Waits until a quorum confirms this leader, and all entries committed before are applied.
    pub(crate) async fn confirm(&self) -> Result<(), LeaderError> {
        let (waiting, confirmed) = oneshot::channel();
        let stopped = || LeaderError::Unavailable("it has stopped".to_owned());
        self.0.send(waiting).await.map_err(|_stopped| stopped())?;
        confirmed.await.map_err(|_stopped| stopped())?
    }
}

async fn confirm(raft: &Raft) -> Result<(), LeaderError> {
    #[cfg(test)]
    if is(Mutant::ReadsUnconfirmed) && raft.metrics().borrow_watched().state.is_leader() {
        return Ok(());
    }
    let asking = async {
        loop {
            match raft.ensure_linearizable(ReadPolicy::ReadIndex).await {
                Err(error) if is_unanswered(&error) => sleep(AGAIN_AFTER).await,
                answered => return answered,
            }
        }
    };
    match timeout(CONFIRM_WITHIN, asking).await {
        Ok(Ok(_applied)) => Ok(()),
        Ok(Err(error)) => Err(refusal(&error)),
        Err(_elapsed) => Err(LeaderError::Unavailable("no quorum answers".to_owned())),
    }
}

fn is_unanswered(error: &RaftError<TypeConfig, LinearizableReadError<TypeConfig>>) -> bool {
    matches!(
        error.api_error(),
        Some(LinearizableReadError::QuorumNotEnough(_))
    )
}
