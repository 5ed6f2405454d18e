//! Replicated types and their encoding: a version byte, then postcard.

use openraft::impls::leader_id_adv::LeaderId;
use openraft::type_config::alias;
use roadstead_machine::{
    DecodeError, EncodeError, LogEntry, Outcome, Timestamp, decode_entry, encode_entry,
};
use serde::de::{DeserializeOwned, Error as _};
use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::store::StateStore;

openraft::declare_raft_types!(
    /// Types of the group's raft.
    pub(crate) TypeConfig:
        D = LogPayload,
        R = EntryOutcomes,
        NodeId = u64,
        Node = Member,
        AsyncRuntime = Runtime,
);

#[cfg(not(test))]
type Runtime = openraft_rt_tokio::TokioRuntime;
/// The same runtime, with seeded randomness.
#[cfg(test)]
type Runtime = crate::simulation::Runtime;

pub(crate) type Raft = openraft::Raft<TypeConfig, StateStore>;
pub(crate) type RaftMetrics = openraft::RaftMetrics<TypeConfig>;
pub(crate) type LogId = alias::LogIdOf<TypeConfig>;
pub(crate) type Vote = alias::VoteOf<TypeConfig>;
pub(crate) type RaftEntry = alias::EntryOf<TypeConfig>;
pub(crate) type GroupMembership = alias::StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<TypeConfig>;
pub(crate) type Snapshot = alias::SnapshotOf<TypeConfig, Vec<u8>>;

/// The id of the entry that this leader has written at this index.
pub(crate) fn log_id(term: u64, leader: u64, index: u64) -> LogId {
    let leader = LeaderId {
        term,
        node_id: leader,
    };
    LogId::new(leader, index)
}

/// Random id of a data directory: a member with a new disk is a new member, even under the same id.
pub(crate) type Incarnation = [u8; 16];

/// A member, as stored in the group's membership.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Member {
    /// Address: `host:port`.
    pub addr: String,
    pub incarnation: Incarnation,
}

/// The payload of a log entry.
#[derive(
    Clone, PartialEq, Eq, Serialize, Deserialize, derive_more::Debug, derive_more::Display,
)]
#[display("{self:?}")]
pub(crate) enum LogPayload {
    /// Proposals that share one sync.
    #[debug("Commands({})", _0.len())]
    Commands(Vec<BatchedCommand>),
    /// An initial state; ignored if the group has one.
    #[debug("Import({} bytes)", _0.len())]
    Import(Vec<u8>),
}

/// One command of a batch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BatchedCommand {
    /// Applied after this time, the command has no effect: its proposer has given up, and may have acted on that.
    pub until: Timestamp,
    #[serde(serialize_with = "versioned", deserialize_with = "from_versioned")]
    pub entry: LogEntry,
}

/// The outcomes of the commands in a log entry; `None` if it was applied too late. An ignored import has a
/// single `None`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, derive_more::Debug)]
#[debug("EntryOutcomes({})", self.0.len())]
pub(crate) struct EntryOutcomes(pub Vec<Option<Outcome>>);

/// Machine entries keep their own version byte inside the log's.
fn versioned<S: Serializer>(entry: &LogEntry, serializer: S) -> Result<S::Ok, S::Error> {
    let bytes = encode_entry(entry).map_err(S::Error::custom)?;
    bytes.serialize(serializer)
}

fn from_versioned<'de, D: Deserializer<'de>>(deserializer: D) -> Result<LogEntry, D::Error> {
    let bytes = Vec::<u8>::deserialize(deserializer)?;
    decode_entry(&bytes).map_err(D::Error::custom)
}

const VERSION: u8 = 1;

/// Why stored or received bytes cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub enum EncodingError {
    #[error("written by a newer release (format {0}; this release reads up to {VERSION})")]
    Newer(u8),
    #[error("contains a command of a newer release, or is damaged: start the newer release again")]
    Command,
    #[error("damaged: {0}")]
    Damaged(DecodeError),
    #[error("cannot be encoded: {0}")]
    Unencodable(#[from] EncodeError),
    #[error("empty")]
    Empty,
}

impl From<DecodeError> for EncodingError {
    fn from(error: DecodeError) -> Self {
        match error {
            // Raised by `from_versioned`; postcard drops the message.
            DecodeError::Custom(_) => Self::Command,
            other => Self::Damaged(other),
        }
    }
}

/// Encodes a value for storage or transfer.
pub(crate) fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, EncodingError> {
    let mut bytes = vec![VERSION];
    postcard::to_extend(value, &mut bytes)?;
    Ok(bytes)
}

/// Decodes the output of [`encode`].
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, EncodingError> {
    match bytes {
        [VERSION, rest @ ..] => Ok(postcard::from_bytes(rest)?),
        [version, ..] => Err(EncodingError::Newer(*version)),
        [] => Err(EncodingError::Empty),
    }
}

#[cfg(test)]
mod tests;
