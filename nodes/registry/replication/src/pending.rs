//! Commands of operators. They reach the leader as batches of the journal, like pushes and deletions.
//!
//! ```text
//! /roadstead/replication/answers/<the name of the batch>      the result of a command, until its client has read it
//! ```

use std::time::Duration;

use roadstead_content::{Activity, Journal, PendingChange};
use roadstead_oci::{Digest, Name, Tag};
use roadstead_storage_driver::layout::own::{REPLICATION_ANSWERS, REPLICATION_PENDING};
use roadstead_storage_driver::{Driver, JsonRecord, StoreError};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

/// Bytes of an answer.
const LIMIT: usize = 64 << 20;

/// A new leader begins within the lease of the former one.
const ANSWERED_WITHIN: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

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
        "no registry took the command within 30 s: start the registry that has this storage and the section `replication`"
    )]
    Unanswered,
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// A sentence for the operator.
pub(crate) type Answer = Result<String, String>;

pub(crate) fn answer_to(file: &str) -> Result<JsonRecord<Answer>, StoreError> {
    Ok(JsonRecord::new(REPLICATION_ANSWERS.join(file)?, LIMIT))
}

/// Has the leading node carry out a command, and returns its answer.
pub async fn request(store: &dyn Driver, request: Request) -> Result<String, RequestError> {
    let name = Journal::save(store, &[PendingChange::Request(serde_json::json!(request))]).await?;
    Activity::default().announce(store).await;
    let record = answer_to(&name)?;
    let waiting = async {
        loop {
            sleep(POLL_INTERVAL).await;
            if let Some(answer) = record.load_lenient(store).await? {
                return Ok::<_, StoreError>(answer);
            }
        }
    };
    let answer = timeout(ANSWERED_WITHIN, waiting).await;
    // A registry that starts much later must not act on it.
    let path = REPLICATION_PENDING.join(&name).map_err(StoreError::from)?;
    store.remove_if_exists(&path).await?;
    let answer = answer.map_err(|_late| RequestError::Unanswered)??;
    store.remove_if_exists(&record.path).await?;
    answer.map_err(RequestError::Refused)
}
