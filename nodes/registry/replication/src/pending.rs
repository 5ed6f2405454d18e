//! The route of commands in release 1.1.0: as batches of the journal. Its clients use it, and its leaders know no other.
//!
//! ```text
//! /roadstead/replication/answers/<the name of the batch>      the result of a command, until its client has read it
//! ```

use std::time::Duration;

use roadstead_content::{Activity, Journal, PendingChange};
use roadstead_storage_driver::layout::own::{REPLICATION_ANSWERS, REPLICATION_PENDING};
use roadstead_storage_driver::{Driver, JsonRecord, StoreError};
use tokio::time::{sleep, timeout};

use crate::commands::{ANSWERED_WITHIN, Request, RequestError};

/// Bytes of an answer.
const LIMIT: usize = 64 << 20;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A sentence for the operator.
type StoredAnswer = Result<String, String>;

pub(crate) fn answer_to(file: &str) -> Result<JsonRecord<StoredAnswer>, StoreError> {
    Ok(JsonRecord::new(REPLICATION_ANSWERS.join(file)?, LIMIT))
}

/// Has the leading node carry out a command, and returns its answer.
pub async fn request_by_journal(
    store: &dyn Driver,
    request: Request,
) -> Result<String, RequestError> {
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
