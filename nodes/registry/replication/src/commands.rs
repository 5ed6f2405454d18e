//! Commands of operators, and their way from the dispatcher to the tasks of the leading node.

use std::time::Duration;

use roadstead_commands::{Request, RequestOutcome};
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::time::timeout;

/// A new leader begins within the lease of the former one.
const ANSWERED_WITHIN: Duration = Duration::from_secs(30);

/// Why a command was not carried out.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    #[error("{0}")]
    Refused(String),
    #[error(
        "the command has not ended in time, or another node took the lead; see `roadstead replication status` before you repeat it"
    )]
    Interrupted,
}

/// The outcome, or the reason of a refusal.
pub(crate) type Answer = Result<RequestOutcome, String>;

#[derive(Debug)]
pub(crate) struct QueuedRequest {
    pub(crate) request: Request,
    pub(crate) answer: oneshot::Sender<Answer>,
}

/// A task of the leader takes commands from here, so that they end with its leadership.
#[derive(Debug)]
pub struct RequestQueue {
    sender: mpsc::Sender<QueuedRequest>,
    receiver: Mutex<mpsc::Receiver<QueuedRequest>>,
}

impl RequestQueue {
    pub(crate) fn new() -> Self {
        let (sender, receiver) = mpsc::channel(1);
        Self {
            sender,
            receiver: Mutex::new(receiver),
        }
    }

    /// Call it at the leading node.
    pub async fn carry_out(&self, request: Request) -> Result<RequestOutcome, RequestError> {
        let (answer, answered) = oneshot::channel();
        let asking = async {
            self.sender
                .send(QueuedRequest { request, answer })
                .await
                .ok()?;
            answered.await.ok()
        };

        let answer = timeout(ANSWERED_WITHIN, asking).await.ok().flatten();
        answer
            .ok_or(RequestError::Interrupted)?
            .map_err(RequestError::Refused)
    }

    pub(crate) async fn next(&self) -> Option<QueuedRequest> {
        self.receiver.lock().await.recv().await
    }
}
