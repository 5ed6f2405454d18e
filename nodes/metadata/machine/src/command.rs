//! The commands of the machine, and their outcomes.

use std::time::Duration;

use roadstead_oci::{Digest, HashState};
use serde::{Deserialize, Serialize};

use crate::access_tokens::{AccessTokenCommand, AccessTokenOutcome};
use crate::certificates::{CertificateCommand, CertificateOutcome};
use crate::cluster::{ClusterCommand, ClusterOutcome};
use crate::collection::{CollectCommand, CollectOutcome};
use crate::invalidation::{InvalidationCommand, InvalidationOutcome};
use crate::session::{Segment, SessionId, SessionOrigin};
use crate::time::Timestamp;

/// A command with the time at which it was logged.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEntry {
    pub at: Timestamp,
    pub command: Command,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, derive_more::Debug)]
pub enum Command {
    /// Adds a durable segment, if the session's offset is still `from`.
    Append {
        origin: SessionOrigin,
        from: u64,
        segment: Segment,
        state: HashState,
    },
    /// Closes the session for further bytes, if its offset is still `at`. The tail is a last segment.
    Seal {
        origin: SessionOrigin,
        at: u64,
        tail: Option<Segment>,
        digest: Digest,
    },
    /// The sealed content is published and linked.
    Finish {
        session: SessionId,
    },
    Cancel {
        origin: SessionOrigin,
    },
    /// Cancels all sessions that have been idle since then.
    Purge {
        idle_since: Timestamp,
    },
    /// Proposes the secret that signs tokens; the first proposal wins.
    AdoptSecret {
        #[debug(skip)]
        secret: Vec<u8>,
    },
    /// Records a session that has received nothing yet, so that it outlives its token.
    Open {
        origin: SessionOrigin,
        state: HashState,
    },
    /// Cancels a session if its offset is still `at`: its client sent wrong bytes from there.
    Abandon {
        origin: SessionOrigin,
        at: u64,
    },
    /// Renounces those of the staging keys that no session holds.
    Renounce {
        staging_keys: Vec<String>,
    },
    /// Leases, drains and secrets.
    Cluster(ClusterCommand),
    /// As `Cancel`, by a client that repeats the same `proposal` when it missed the answer.
    CancelOnce {
        origin: SessionOrigin,
        proposal: [u8; 16],
    },
    /// Garbage collection.
    Collect(CollectCommand),
    /// Certificates that processes share.
    Certificates(CertificateCommand),
    /// Cache invalidation.
    Invalidation(InvalidationCommand),
    /// Access tokens.
    AccessTokens(AccessTokenCommand),
    /// Sets the log's time back to the later of two clocks: the proposer's, and that of the entry.
    SetTimeBack {
        to: Timestamp,
    },
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, derive_more::Debug)]
pub enum Outcome {
    /// The session's offset is now `offset`.
    Appended {
        offset: u64,
    },
    /// The segments, in order, are the content of `digest`; the caller publishes them, or any later caller does. Also
    /// the answer to a repeated seal with the same digest; `again` if that one's own tail was not taken.
    Sealed {
        segments: Vec<Segment>,
        again: bool,
    },
    /// The session ended earlier, with this digest.
    Completed {
        digest: Digest,
    },
    /// The session's offset is another: a concurrent writer was faster, or the client is mistaken.
    Conflict {
        offset: u64,
    },
    /// No such session exists, or it has ended.
    UnknownSession,
    /// The session has [`MAX_SEGMENTS`](crate::MAX_SEGMENTS).
    TooManySegments,
    /// The sessions ended; these segments belong to none any more.
    Discarded {
        sessions: usize,
        segments: Vec<Segment>,
    },
    Secret {
        #[debug(skip)]
        secret: Vec<u8>,
    },
    /// The segment's staging key was renounced: its bytes are deleted, or about to be.
    Renounced,
    /// No session holds these staging keys; their bytes can be removed.
    Unheld {
        staging_keys: Vec<String>,
    },
    Cluster(ClusterOutcome),
    Collect(CollectOutcome),
    Certificates(CertificateOutcome),
    Invalidation(InvalidationOutcome),
    AccessTokens(AccessTokenOutcome),
    /// Zero if one of the clocks is near the log's time.
    TimeSetBack {
        by: Duration,
    },
}

impl Command {
    /// The command's label in metrics.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Append { .. } => "append",
            Self::Seal { .. } => "seal",
            Self::Finish { .. } => "finish",
            Self::Cancel { .. } | Self::CancelOnce { .. } => "cancel",
            Self::Purge { .. } => "purge",
            Self::AdoptSecret { .. } => "adopt_secret",
            Self::Open { .. } => "open",
            Self::Abandon { .. } => "abandon",
            Self::Renounce { .. } => "renounce",
            Self::Cluster(command) => command.name(),
            Self::Collect(command) => command.name(),
            Self::Certificates(command) => command.name(),
            Self::Invalidation(command) => command.name(),
            Self::AccessTokens(command) => command.name(),
            Self::SetTimeBack { .. } => "set_time_back",
        }
    }

    /// The segment that the command adds to a session.
    pub(crate) fn takes(&self) -> Option<&Segment> {
        match self {
            Self::Append { segment, .. } => Some(segment),
            Self::Seal { tail, .. } => tail.as_ref(),
            _ => None,
        }
    }
}

impl Outcome {
    /// The outcome's label in metrics.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Appended { .. } => "appended",
            Self::Sealed { .. } => "sealed",
            Self::Completed { .. } => "completed",
            Self::Conflict { .. } => "conflict",
            Self::UnknownSession => "unknown_session",
            Self::TooManySegments => "too_many_segments",
            Self::Discarded { .. } => "discarded",
            Self::Secret { .. } => "secret",
            Self::Renounced => "renounced",
            Self::Unheld { .. } => "unheld",
            Self::Cluster(outcome) => outcome.name(),
            Self::Collect(outcome) => outcome.name(),
            Self::Certificates(outcome) => outcome.name(),
            Self::Invalidation(outcome) => outcome.name(),
            Self::AccessTokens(outcome) => outcome.name(),
            Self::TimeSetBack { .. } => "time_set_back",
        }
    }

    /// How many upload sessions changed or ended.
    pub fn sessions(&self) -> usize {
        match self {
            Self::Appended { .. } | Self::Sealed { again: false, .. } => 1,
            Self::Discarded { sessions, .. } => *sessions,
            _ => 0,
        }
    }
}
