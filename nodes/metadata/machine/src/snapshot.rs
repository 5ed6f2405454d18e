//! Encodings of log entries, of messages and of the whole state: a version byte, then postcard.
//!
//! An encoding that was written once stays readable; a new one gets a new version. `tests/golden` holds the bytes of
//! each.

use std::convert::Infallible;

use postcard::{DeserializerError, SerializerError, UnexpectedEnd};
use serde::Serialize;

use crate::access_tokens::{AccessTokenCommand, AccessTokens};
use crate::cluster::{ClusterCommand, Nodes};
use crate::collection::{CollectCommand, CollectionState};
use crate::command::{Command, LogEntry, Outcome};
use crate::invalidation::InvalidationUpdate;
use crate::machine::Machine;
use crate::session::SessionStatus;

/// The newest version of each encoding.
const ENTRY: u8 = 11;
const MACHINE: u8 = 11;
/// Version of what processes send to each other.
const WIRE: u8 = 1;

/// Members report it, since nodes of 1.2.0 propose the commands of formats 10 and 11 only then.
pub const ENTRY_FORMAT: u32 = ENTRY as u32;

/// The formats that brought [`Command::SetTimeBack`] and [`CollectCommand::CondemnList`].
const SET_BACK_FORMAT: u8 = 10;
const LIST_FORMAT: u8 = 11;

/// postcard's errors for bytes in memory.
pub type DecodeError = DeserializerError<UnexpectedEnd, Infallible>;
pub type EncodeError = SerializerError<Infallible, Infallible>;

/// Why bytes cannot be decoded, or a value encoded.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    #[error("written by a newer release (format {found}; this release reads up to {known})")]
    Newer { found: u8, known: u8 },
    #[error("damaged: {0}")]
    Damaged(#[from] DecodeError),
    #[error("damaged: there is no format 0")]
    NoVersion,
    #[error("cannot be encoded: {0}")]
    Unencodable(#[from] EncodeError),
    #[error("empty")]
    Empty,
}

/// Encodes an entry in the oldest version that has its command, so that earlier releases can read it.
pub fn encode_entry(entry: &LogEntry) -> Result<Vec<u8>, FormatError> {
    let version = match entry.command {
        Command::Collect(
            CollectCommand::CondemnList { .. }
            | CollectCommand::ConfirmList { .. }
            | CollectCommand::ReapListed { .. },
        ) => LIST_FORMAT,
        Command::SetTimeBack { .. } => SET_BACK_FORMAT,
        Command::Cluster(
            ClusterCommand::JoinChanging { .. }
            | ClusterCommand::EnforceAuth { .. }
            | ClusterCommand::AllowAuth { .. },
        ) => 9,
        Command::AccessTokens(AccessTokenCommand::CreateWithGroups { .. }) => 8,
        Command::AccessTokens(_) => 7,
        Command::Collect(
            CollectCommand::CondemnUnlinked { .. } | CollectCommand::ReapUnlinked { .. },
        ) => 6,
        Command::Invalidation(_) | Command::Collect(CollectCommand::Removed { .. }) => 5,
        Command::Certificates(_)
        | Command::Cluster(
            ClusterCommand::JoinOver { .. } | ClusterCommand::ReplaceSecret { .. },
        ) => 4,
        Command::Collect(_) => 3,
        Command::Renounce { .. } | Command::Cluster(_) | Command::CancelOnce { .. } => 2,
        _ => 1,
    };
    encode(version, entry)
}

pub fn decode_entry(bytes: &[u8]) -> Result<LogEntry, FormatError> {
    // Later versions append commands to the enum, so one decoder reads all of them.
    let (_version, rest) = split(bytes, ENTRY)?;
    Ok(postcard::from_bytes(rest)?)
}

macro_rules! forms {
    ($($encode:ident $decode:ident $form:ty),*) => {$(
        #[doc = concat!("[`", stringify!($form), "`] as it travels between processes.")]
        pub fn $encode(value: &$form) -> Result<Vec<u8>, FormatError> {
            encode(WIRE, value)
        }

        #[doc = concat!("Decodes the output of [`", stringify!($encode), "`].")]
        pub fn $decode(bytes: &[u8]) -> Result<$form, FormatError> {
            let (_version, rest) = split(bytes, WIRE)?;
            Ok(postcard::from_bytes(rest)?)
        }
    )*};
}

forms!(
    encode_command decode_command Command,
    encode_outcome decode_outcome Outcome,
    encode_session_status decode_session_status SessionStatus,
    encode_nodes decode_nodes Nodes,
    encode_invalidated decode_invalidated InvalidationUpdate
);

/// [`CollectionState`] as it travels between processes. The list of a run follows, if there is one.
pub fn encode_collection(state: &CollectionState) -> Result<Vec<u8>, FormatError> {
    match state.list() {
        None => encode(WIRE, state),
        Some(list) => encode(WIRE, &(state, list)),
    }
}

/// Reads the bytes of [`encode_collection`].
pub fn decode_collection(bytes: &[u8]) -> Result<CollectionState, FormatError> {
    let (_version, rest) = split(bytes, WIRE)?;
    let (mut state, list) = postcard::take_from_bytes::<CollectionState>(rest)?;
    if !list.is_empty() {
        state.set_list(Some(postcard::from_bytes(list)?));
    }
    Ok(state)
}

/// [`AccessTokens`] as they travel between processes. Groups follow the records, if there are any.
pub fn encode_access_tokens(tokens: &AccessTokens) -> Result<Vec<u8>, FormatError> {
    let groups = tokens.groups();
    if groups.is_empty() {
        encode(WIRE, tokens)
    } else {
        encode(WIRE, &(tokens, groups))
    }
}

/// Reads the bytes of [`encode_access_tokens`].
pub fn decode_access_tokens(bytes: &[u8]) -> Result<AccessTokens, FormatError> {
    let (_version, rest) = split(bytes, WIRE)?;
    match postcard::take_from_bytes::<AccessTokens>(rest)? {
        (tokens, []) => Ok(tokens),
        (tokens, groups) => Ok(tokens.with_groups(postcard::from_bytes(groups)?)),
    }
}

impl Machine {
    /// Encodes the state in the oldest version that holds it, from version 4 on.
    pub fn encode(&self) -> Result<Vec<u8>, FormatError> {
        let (invalidations, tokens) = (self.invalidations(), self.access_tokens());
        let (groups, changes) = (tokens.groups(), self.changes());
        let list = self.collection().list();
        if list.is_some() {
            encode(
                MACHINE,
                &(
                    self,
                    invalidations,
                    tokens,
                    groups,
                    changes,
                    self.jump,
                    list,
                ),
            )
        } else if self.jump.is_some() {
            encode(
                10,
                &(self, invalidations, tokens, groups, changes, self.jump),
            )
        } else if !changes.is_blank() {
            encode(9, &(self, invalidations, tokens, groups, changes))
        } else if !groups.is_empty() {
            encode(8, &(self, invalidations, tokens, groups))
        } else if !tokens.is_blank() {
            encode(7, &(self, invalidations, tokens))
        } else if !invalidations.is_blank() {
            encode(5, &(self, invalidations))
        } else {
            encode(4, self)
        }
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        let (version, rest) = split(bytes, MACHINE)?;
        Ok(Self::read(version, rest)?)
    }
}

fn encode<T: Serialize>(version: u8, value: &T) -> Result<Vec<u8>, FormatError> {
    let mut bytes = vec![version];
    postcard::to_extend(value, &mut bytes)?;
    Ok(bytes)
}

fn split(bytes: &[u8], known: u8) -> Result<(u8, &[u8]), FormatError> {
    match bytes {
        [found, ..] if *found > known => Err(FormatError::Newer {
            found: *found,
            known,
        }),
        [0, ..] => Err(FormatError::NoVersion),
        [version, rest @ ..] => Ok((*version, rest)),
        [] => Err(FormatError::Empty),
    }
}

#[cfg(test)]
mod tests;
