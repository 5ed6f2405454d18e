//! Commands of operators, and their way from the dispatcher to the tasks of the leading node.

use std::time::Duration;

use roadstead_oci::{Digest, Name, Tag};
use roadstead_util::counted;
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::time::timeout;

/// A new leader begins within the lease of the former one.
const ANSWERED_WITHIN: Duration = Duration::from_secs(30);

/// A command of an operator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Request {
    /// Compares everything with this peer, or with all peers, and retries failed images.
    Compare { peer: Option<String> },
    /// Follows the deletions that wait because of their number.
    Confirm { peer: String },
    /// Lets a peer's change replace an immutable tag.
    Accept { repository: Name, tag: Tag },
    /// Gives the tag back to an image that lost it in a conflict; without a digest, to the last one.
    Restore {
        repository: Name,
        tag: Tag,
        digest: Option<Digest>,
        #[serde(skip_serializing_if = "Option::is_none")]
        user: Option<String>,
    },
    /// Copies these tags and digests again, although they were removed or deleted at this site.
    Fetch {
        repository: Name,
        references: Vec<String>,
    },
}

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

/// The result of a command.
#[derive(Debug, PartialEq, Eq, derive_more::Display, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RequestOutcome {
    #[display("a full comparison has begun; `roadstead replication status` shows its results")]
    Comparing,
    #[display("this site follows {} of {peer} now; `roadstead retention restore` undoes that", counted(*deletions, "deletion", "deletions"))]
    Confirmed { peer: String, deletions: u64 },
    #[display("{repository}:{tag} takes the change of {peer} now")]
    Accepted {
        repository: Name,
        tag: Tag,
        peer: String,
    },
    #[display("{repository}:{tag} is {digest} again")]
    Restored {
        repository: Name,
        tag: Tag,
        digest: Digest,
    },
    #[display("this site fetches images of {repository} again")]
    Fetching { repository: Name },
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
