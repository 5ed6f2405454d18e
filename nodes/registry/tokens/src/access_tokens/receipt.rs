//! Lets a command that reaches only the metadata service learn that a node has copied the tokens to the storage.
//!
//! The command appends a receipt to the log: a token that has expired and that no secret matches, which members of every
//! release accept, and soon drop. A node revokes it when it has stored all that precedes it, or has failed to.

use std::time::Duration;

use roadstead_metadata_client::{
    AccessTokenCommand, AccessTokenId, AccessTokenOutcome, AccessTokenRecord, AccessTokens,
    StoredAccessToken, Timestamp,
};
use roadstead_util::system_clock;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::admin::{AccessTokenError, AccessTokenLog};
use super::files::KEPT_FOR;

/// With a space, which the names of tokens cannot have.
const NAME: &str = "storage receipt";

/// The answer of a node that succeeded. Any other is the reason of a failure.
const STORED: &str = "stored";

/// After this time without an answer, the command warns that the change is not in the storage yet.
const WAIT: Duration = Duration::from_secs(10);
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Characters of a reason at most: the log limits texts.
const REASON: usize = 500;

pub(super) fn is_receipt(record: &AccessTokenRecord) -> bool {
    record.token.name == NAME
}

/// Appends a receipt, which makes all nodes read the storage. `None` if the log is full.
pub(super) async fn request(
    log: &dyn AccessTokenLog,
) -> Result<Option<AccessTokenId>, AccessTokenError> {
    let id = AccessTokenId(*Uuid::new_v4().as_bytes());
    let now = Timestamp::from(system_clock()());
    let token = StoredAccessToken {
        name: NAME.to_owned(),
        owner: None,
        hash: [0; 32],
        repositories: Vec::new(),
        actions: Vec::new(),
        expires: Some(now.minus(KEPT_FOR).plus(WAIT)),
        creator: "roadstead token".to_owned(),
    };
    let outcome = log
        .propose(AccessTokenCommand::Create { id, token })
        .await?;
    Ok((outcome == AccessTokenOutcome::Created).then_some(id))
}

/// Whether a node has confirmed that the storage has all changes so far.
pub(super) async fn wait(log: &dyn AccessTokenLog) -> Result<bool, AccessTokenError> {
    let (deadline, mut failure) = (Instant::now() + WAIT, None);
    let mut open = request(log).await?;
    while let Some(id) = open.filter(|_| Instant::now() < deadline) {
        sleep(CHECK_INTERVAL).await;
        match log.read().await?.get(id).map(|receipt| &receipt.revoked) {
            Some(None) => continue,
            Some(Some(answer)) if answer.by == STORED => return Ok(true),
            // Another node may succeed.
            Some(Some(answer)) => failure = Some(answer.by.clone()),
            None => {}
        }
        sleep(WAIT / 10).await;
        open = request(log).await?;
    }
    failure.map_or(Ok(false), |reason| Err(AccessTokenError::NotStored(reason)))
}

/// A node's answers to the open receipts in a log that it has stored, or has failed to.
pub(super) fn answers(logged: &AccessTokens, failure: Option<&str>) -> Vec<AccessTokenCommand> {
    let by: String = failure.unwrap_or(STORED).chars().take(REASON).collect();
    let open = logged
        .iter()
        .filter(|(_, record)| is_receipt(record) && record.revoked.is_none());
    open.map(|(id, _)| AccessTokenCommand::Revoke { id, by: by.clone() })
        .collect()
}
