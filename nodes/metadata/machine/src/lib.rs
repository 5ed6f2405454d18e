//! The replicated state of a registry cluster, as a pure state machine.
//!
//! A [`Command`] and its log time go in, an [`Outcome`] comes out. Machines that apply the same entries in the same
//! order are equal. There is no I/O here, no clock and no randomness. `DESIGN.md` of `nodes/metadata` says how to add a
//! command.

mod access_tokens;
mod certificates;
mod cluster;
mod collection;
mod command;
mod hex_id;
mod invalidation;
mod machine;
mod renounced;
mod session;
mod snapshot;
#[cfg(test)]
mod test_log;
mod time;

pub use access_tokens::{
    AccessTokenCommand, AccessTokenId, AccessTokenOutcome, AccessTokenRecord, AccessTokens,
    MAX_ACCESS_TOKEN_TEXT, MAX_ACCESS_TOKENS, Revocation, StoredAccessToken,
};
pub use certificates::{
    CertificateCommand, CertificateOutcome, CertificateRecords, CertificateStatus, FOLLOWS_FOR,
    MAX_DOCUMENT, MAX_FOLLOWERS, MAX_RECORDS, RecordId,
};
pub use cluster::{
    AUTH_ALLOWED_FOR, ClusterCommand, ClusterId, ClusterOutcome, ConfigFingerprint, MAX_NODES,
    NO_AUTH, Node, NodeChange, NodeId, Nodes, SECRET_OVERLAP, SecretId, SecretVersion,
    is_weaker_auth,
};
pub use collection::{
    CollectCommand, CollectOutcome, CollectionRun, CollectionStamp, CollectionState, CondemnedList,
    GcObject, ListFile, MAX_CONDEMNED, MAX_GC_OBJECTS, SINGLE_NODE_EPOCH,
};
pub use command::{Command, LogEntry, Outcome};
pub use invalidation::{
    InvalidationCommand, InvalidationId, InvalidationOutcome, InvalidationReader,
    InvalidationUpdate, Invalidations,
};
pub use machine::{EMPTY_SESSION_LIFETIME, MAX_SEGMENTS, Machine, REMEMBER_FOR, SET_BACK_FROM};
pub use session::{Segment, Session, SessionId, SessionOrigin, SessionStatus, UploadProgress};
pub use snapshot::{
    DecodeError, ENTRY_FORMAT, EncodeError, FormatError, decode_access_tokens, decode_collection,
    decode_command, decode_entry, decode_invalidated, decode_nodes, decode_outcome,
    decode_session_status, encode_access_tokens, encode_collection, encode_command, encode_entry,
    encode_invalidated, encode_nodes, encode_outcome, encode_session_status,
};
pub use time::Timestamp;
