//! The state machine, and `apply`, its only transition.

mod time_jump;
mod uploads;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::access_tokens::AccessTokens;
use crate::certificates::CertificateRecords;
use crate::cluster::{Changes, ClusterId, ClusterState, Node, NodeChange, NodeId, SecretVersion};
use crate::collection::CollectionState;
use crate::command::{Command, LogEntry, Outcome};
use crate::invalidation::Invalidations;
use crate::renounced::Renounced;
use crate::session::{Session, SessionId};
use crate::snapshot::DecodeError;
use crate::time::{TimeJump, Timestamp};
pub use time_jump::SET_BACK_FROM;

/// How long an upload session without any byte lives. It has no record, only its token.
pub const EMPTY_SESSION_LIFETIME: Duration = Duration::from_hours(1);

/// How far ahead of the log's time a session may have been opened. With a larger skew its token would outlive the
/// record of its end.
const AHEAD_AT_MOST: Duration = Duration::from_mins(1);

/// How long the end of a session is remembered, so that a client that missed the answer can ask again.
pub const REMEMBER_FOR: Duration = Duration::from_hours(1);

/// Segments in one session at most. An upload in smaller chunks ends in [`Outcome::TooManySegments`].
pub const MAX_SEGMENTS: usize = 100_000;

/// The replicated state.
#[derive(Clone, Default, PartialEq, Eq, Serialize, derive_more::Debug)]
#[debug("Machine({now:?}, {sessions:?}, {cluster:?})")]
pub struct Machine {
    /// The latest time in the log. An older entry (a clock was set back) counts as this, until [`Command::SetTimeBack`].
    now: Timestamp,
    sessions: BTreeMap<SessionId, Session>,
    /// Ended sessions by the time at which their record expires.
    forget: BTreeSet<(Timestamp, SessionId)>,
    secret: Option<Vec<u8>>,
    cluster: ClusterState,
    renounced: Renounced,
    collection: CollectionState,
    certificates: CertificateRecords,
    /// Encoded after the fields above, if there are any: see [`Machine::encode`].
    #[serde(skip)]
    invalidations: Invalidations,
    /// As `invalidations`.
    #[serde(skip)]
    access_tokens: AccessTokens,
    /// As `invalidations`.
    #[serde(skip)]
    pub(crate) jump: Option<TimeJump>,
}

impl Machine {
    pub fn apply(&mut self, entry: LogEntry) -> Outcome {
        self.advance(entry.at);
        self.forget_ended();
        self.renounced.forget(self.now);
        if entry
            .command
            .takes()
            .is_some_and(|segment| self.renounced.contains(&segment.staging_key))
        {
            return Outcome::Renounced;
        }
        match entry.command {
            Command::Append {
                origin,
                from,
                segment,
                state,
            } => self.append(origin, from, segment, state),
            Command::Seal {
                origin,
                at,
                tail,
                digest,
            } => self.seal(origin, at, tail, digest),
            Command::Abandon { origin, at } => self.abandon(origin, at),
            Command::Open { origin, state } => self.open(origin, state),
            Command::Finish { session } => self.finish(session),
            Command::Cancel { origin } => self.cancel(origin, None),
            Command::CancelOnce { origin, proposal } => self.cancel(origin, Some(proposal)),
            Command::Purge { idle_since } => self.purge(idle_since),
            Command::AdoptSecret { secret } => Outcome::Secret {
                secret: self.secret.get_or_insert(secret).clone(),
            },
            Command::Renounce { staging_keys } => self.renounce(staging_keys),
            Command::Cluster(command) => {
                let outcome = self.cluster.apply(command, self.now, &mut self.secret);
                self.collection.follow(self.cluster.nodes(), self.now);
                self.invalidations.follow(self.cluster.nodes());
                Outcome::Cluster(outcome)
            }
            Command::Collect(command) => {
                let nodes = self.cluster.nodes();
                Outcome::Collect(self.collection.apply(command, self.now, nodes))
            }
            Command::Invalidation(command) => {
                let nodes = self.cluster.nodes();
                Outcome::Invalidation(self.invalidations.apply(command, nodes))
            }
            Command::Certificates(command) => {
                Outcome::Certificates(self.certificates.apply(command, self.now))
            }
            Command::AccessTokens(command) => {
                Outcome::AccessTokens(self.access_tokens.apply(command, self.now))
            }
            Command::SetTimeBack { to } => self.set_time_back(to.max(entry.at)),
        }
    }

    /// The record of a session; none exists before its first byte.
    pub fn session(&self, id: SessionId) -> Option<&Session> {
        self.sessions.get(&id)
    }

    /// The recorded sessions that have not ended.
    pub fn unfinished_sessions(&self) -> impl Iterator<Item = (SessionId, &Session)> {
        let sessions = self.sessions.iter().map(|(id, session)| (*id, session));
        sessions.filter(|(_, session)| session.touched().is_some())
    }

    pub fn open_sessions(&self) -> usize {
        self.unfinished_sessions().count()
    }

    /// Whether the token of a session without a record is still valid.
    pub fn is_fresh(&self, opened: Timestamp, now: Timestamp) -> bool {
        let now = now.max(self.now);
        let lifetime = opened.minus(AHEAD_AT_MOST)..opened.plus(EMPTY_SESSION_LIFETIME);
        lifetime.contains(&now) || self.is_fresh_from_jump(opened, now)
    }

    /// The time at which new sessions open: never before the latest time in the log. Otherwise a clock that was ahead
    /// for a moment would make every new session look older than it is.
    pub fn present(&self, clock: Timestamp) -> Timestamp {
        clock.max(self.now)
    }

    pub fn secret(&self) -> Option<&[u8]> {
        self.secret.as_deref()
    }

    /// The secrets that are valid for signatures, oldest first.
    pub fn secrets(&self, clock: Timestamp) -> Vec<SecretVersion<'_>> {
        self.cluster
            .secrets(self.secret.as_deref(), self.present(clock))
    }

    /// When the newest secret replaced the one before.
    pub fn secret_since(&self) -> Timestamp {
        self.cluster.secret_since()
    }

    /// The cluster's id, once a node has proposed one.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.cluster.id()
    }

    /// The nodes that hold a lease.
    pub fn nodes(&self) -> &BTreeMap<NodeId, Node> {
        self.cluster.nodes()
    }

    /// The kind of `auth` in force, also while there are no nodes.
    pub fn authentication(&self) -> Option<&str> {
        self.cluster.authentication()
    }

    /// The id of the cluster's storage, also while there are no nodes.
    pub fn storage_id(&self) -> Option<&str> {
        self.cluster.storage_id()
    }

    /// The part of a node in a change of shared settings.
    pub fn node_change(&self, node: NodeId) -> NodeChange {
        self.cluster.node_change(node)
    }

    /// When the nodes were told to sign with another `http.secret`, while some may have the previous one.
    pub fn secret_changed(&self) -> Option<Timestamp> {
        self.cluster.changes.secret_since()
    }

    pub(crate) fn changes(&self) -> &Changes {
        &self.cluster.changes
    }

    /// The state of garbage collection.
    pub fn collection(&self) -> &CollectionState {
        &self.collection
    }

    /// Pending and recent cache invalidations.
    pub fn invalidations(&self) -> &Invalidations {
        &self.invalidations
    }

    /// Shared certificates.
    pub fn certificates(&self) -> &CertificateRecords {
        &self.certificates
    }

    /// Access tokens.
    pub fn access_tokens(&self) -> &AccessTokens {
        &self.access_tokens
    }

    /// Reads a snapshot of any version: each appended fields to the one before.
    pub(crate) fn read(version: u8, mut bytes: &[u8]) -> Result<Self, DecodeError> {
        let (mut state, bytes) = (Self::default(), &mut bytes);
        (state.now, state.sessions, state.forget, state.secret) = take(bytes, true)?;
        (state.cluster, state.renounced) = take(bytes, version >= 2)?;
        state.collection = take(bytes, version >= 3)?;
        state.certificates = take(bytes, version >= 4)?;
        state.invalidations = take(bytes, version >= 5)?;
        let tokens: AccessTokens = take(bytes, version >= 6)?;
        state.access_tokens = tokens.with_groups(take(bytes, version >= 8)?);
        state.cluster.changes = take(bytes, version >= 9)?;
        state.jump = take(bytes, version >= 10)?;
        state.collection.set_list(take(bytes, version >= 11)?);
        Ok(state)
    }

    /// Every staging key that a session holds. Other staged bytes are garbage.
    pub fn staging_keys(&self) -> impl Iterator<Item = &str> {
        self.sessions
            .values()
            .flat_map(Session::segments)
            .map(|segment| segment.staging_key.as_str())
    }

    fn renounce(&mut self, staging_keys: Vec<String>) -> Outcome {
        let mut unheld: BTreeSet<String> = staging_keys.into_iter().collect();
        for session in self.sessions.values() {
            for segment in session.segments() {
                unheld.remove(&segment.staging_key);
            }
        }
        for staging_key in &unheld {
            self.renounced.add(staging_key, self.now);
        }
        Outcome::Unheld {
            staging_keys: unheld.into_iter().collect(),
        }
    }
}

/// The next fields of a snapshot; blank ones if its version lacks them.
fn take<T: DeserializeOwned + Default>(
    bytes: &mut &[u8],
    is_there: bool,
) -> Result<T, DecodeError> {
    let mut value = T::default();
    if is_there {
        (value, *bytes) = postcard::take_from_bytes(bytes)?;
    }
    Ok(value)
}

#[cfg(test)]
mod tests;
