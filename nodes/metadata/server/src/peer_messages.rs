//! Messages between members whose bytes are not those of openraft's own types. `tests/golden` freezes them.

use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest};
use serde::{Deserialize, Serialize};

use crate::types::{LogId, TypeConfig, Vote};

/// A candidate's request for a vote.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct VoteCall {
    pub(crate) vote: Vote,
    pub(crate) last_log: Option<LogId>,
}

impl From<VoteRequest<TypeConfig>> for VoteCall {
    fn from(request: VoteRequest<TypeConfig>) -> Self {
        Self {
            vote: request.vote,
            last_log: request.last_log_id,
        }
    }
}

impl From<VoteCall> for VoteRequest<TypeConfig> {
    fn from(call: VoteCall) -> Self {
        Self::new(call.vote, call.last_log)
    }
}

/// A follower's answer to an append.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum AppendAnswer {
    /// The follower has synced all entries of the call.
    Success,
    /// It has synced those up to this one.
    PartialSuccess(Option<LogId>),
    /// It lacks the entry before them.
    Conflict,
    HigherVote(Vote),
}

impl AppendAnswer {
    /// The answer to a call that ends with the entry `last`.
    pub(crate) fn of(result: &AppendResult<TypeConfig>, last: Option<LogId>) -> Self {
        match *result {
            Ok(synced) if synced == last => Self::Success,
            Ok(synced) => Self::PartialSuccess(synced),
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }

    /// What this answer to `call` tells the leader. `None`: a conflict, although the call begins the log.
    pub(crate) fn result_of(
        self,
        call: &AppendEntriesRequest<TypeConfig>,
    ) -> Option<AppendResult<TypeConfig>> {
        Some(match self {
            Self::Success => Ok(call.last_log_id()),
            Self::PartialSuccess(synced) => Ok(synced),
            Self::Conflict => Err(AppendError::Conflict {
                log_id: call.prev_log_id?,
                hint: None,
            }),
            Self::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}
