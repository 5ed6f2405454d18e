//! Upload sessions: the bytes acknowledged so far, and how each session ended.

use std::fmt;
use std::time::Duration;

use roadstead_oci::{Digest, HashState, Name};
use serde::{Deserialize, Serialize};

use crate::time::{TimeJump, Timestamp};

/// A session's id: the 16 bytes of a UUID.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, derive_more::Debug,
)]
#[debug("{self}")]
pub struct SessionId(pub [u8; 16]);

impl SessionId {
    /// The first 24 bits of an id count the minutes since this time, 2024-01-01: until 2055.
    pub const EPOCH: Timestamp = Timestamp(1_704_067_200_000);

    /// The minute in which the session was opened.
    pub fn opened(self) -> Timestamp {
        let [high, middle, low, ..] = self.0;
        let minutes = u32::from_be_bytes([0, high, middle, low]);
        Self::EPOCH.plus(Duration::from_mins(minutes.into()))
    }
}

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, byte) in self.0.iter().enumerate() {
            if matches!(index, 4 | 6 | 8 | 10) {
                f.write_str("-")?;
            }
            write!(f, "{byte:02x}")?;
        }
        Ok(())
    }
}

/// The content of a session's token: all that is known before the first byte.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionOrigin {
    pub session: SessionId,
    pub repository: Name,
    pub opened: Timestamp,
}

/// Bytes of a session that one writer stored under a unique staging key, and never changes again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Segment {
    /// Path of the bytes, as the storage driver names it.
    pub staging_key: String,
    /// Number of bytes, at least one.
    pub length: u64,
}

/// Bytes received in an open session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadProgress {
    /// Bytes acknowledged, which is the sum of the segments' lengths: the next chunk begins here.
    pub offset: u64,
    /// State of the hash over the first `offset` bytes.
    pub state: HashState,
    pub segments: Vec<Segment>,
    /// When the last segment was committed.
    pub touched: Timestamp,
}

/// The states of an upload session.
///
/// ```text
///  (a token only) ─Open, Append▶ Receiving ──Append──▶ Receiving
///        │                        │
///        ├───────── Seal ─────────┴──▶ Sealed ──Finish──▶ Completed ──┐
///        │                        │      │                            ├──▶ forgotten
///        └────── Cancel ──────────┴──────┼── Cancel, Purge ▶ Cancelled┘
///                                        └── Purge ▶ Cancelled
/// ```
/// A session without a record exists by its valid token alone, and has received nothing. `Completed` and `Cancelled`
/// are kept until no client asks any more and the token has expired: the token alone would revive the session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Session {
    Receiving {
        repository: Name,
        progress: UploadProgress,
    },
    /// No byte can be added: the content is being published.
    Sealed {
        repository: Name,
        digest: Digest,
        segments: Vec<Segment>,
        touched: Timestamp,
    },
    Completed {
        repository: Name,
        digest: Digest,
    },
    Cancelled {
        repository: Name,
    },
    /// As `Cancelled`, by a proposal that may be repeated.
    CancelledBy {
        repository: Name,
        proposal: [u8; 16],
    },
}

/// The state of a session without its list of segments, which may be long.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionStatus {
    Receiving {
        repository: Name,
        offset: u64,
        state: HashState,
    },
    Sealed {
        repository: Name,
        digest: Digest,
    },
    Completed {
        repository: Name,
        digest: Digest,
    },
    Cancelled {
        repository: Name,
    },
}

impl SessionStatus {
    pub fn repository(&self) -> &Name {
        match self {
            Self::Receiving { repository, .. }
            | Self::Sealed { repository, .. }
            | Self::Completed { repository, .. }
            | Self::Cancelled { repository } => repository,
        }
    }
}

impl Session {
    pub fn status(&self) -> SessionStatus {
        let repository = self.repository().clone();
        match self {
            Self::Receiving { progress, .. } => SessionStatus::Receiving {
                repository,
                offset: progress.offset,
                state: progress.state.clone(),
            },
            Self::Sealed { digest, .. } => SessionStatus::Sealed {
                repository,
                digest: digest.clone(),
            },
            Self::Completed { digest, .. } => SessionStatus::Completed {
                repository,
                digest: digest.clone(),
            },
            Self::Cancelled { .. } | Self::CancelledBy { .. } => {
                SessionStatus::Cancelled { repository }
            }
        }
    }

    pub fn repository(&self) -> &Name {
        match self {
            Self::Receiving { repository, .. }
            | Self::Sealed { repository, .. }
            | Self::Completed { repository, .. }
            | Self::Cancelled { repository }
            | Self::CancelledBy { repository, .. } => repository,
        }
    }

    /// Segments that the session still owns.
    pub fn segments(&self) -> &[Segment] {
        match self {
            Self::Receiving { progress, .. } => &progress.segments,
            Self::Sealed { segments, .. } => segments,
            Self::Completed { .. } | Self::Cancelled { .. } | Self::CancelledBy { .. } => &[],
        }
    }

    /// Staging keys are unique, so a segment that the session holds came from this same proposal.
    pub(crate) fn holds(&self, segment: &Segment) -> bool {
        self.segments().iter().rev().any(|held| held == segment)
    }

    pub(crate) fn jump(&mut self, jump: TimeJump) {
        match self {
            Self::Receiving { progress, .. } => progress.touched = jump.start(progress.touched),
            Self::Sealed { touched, .. } => *touched = jump.start(*touched),
            Self::Completed { .. } | Self::Cancelled { .. } | Self::CancelledBy { .. } => {}
        }
    }

    pub fn touched(&self) -> Option<Timestamp> {
        match self {
            Self::Receiving { progress, .. } => Some(progress.touched),
            Self::Sealed { touched, .. } => Some(*touched),
            Self::Completed { .. } | Self::Cancelled { .. } | Self::CancelledBy { .. } => None,
        }
    }
}
