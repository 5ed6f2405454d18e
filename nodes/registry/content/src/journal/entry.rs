//! One change of a tag or manifest.

use std::time::{Duration, SystemTime};

use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Reference, Tag};
use serde::{Deserialize, Serialize};

use crate::changes::{Cause, LinkChange, Origin};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalEntry {
    pub reference: Reference,
    /// The link changed between `began` and `at`, by the clock of the node.
    pub began: Timestamp,
    pub at: Timestamp,
    /// Orders the changes of a process within a millisecond.
    pub(super) serial: u64,
    pub cause: Cause,
    pub old: Option<Digest>,
    pub new: Option<Digest>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The name of the user's access token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// See [`Origin::pushed`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pushed: Option<Timestamp>,
    /// See [`LinkChange::is_complete`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub complete: bool,
    /// `history.undo` at that time. It applies if the setting is missing later.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) undo_ms: Option<u64>,
}

impl JournalEntry {
    pub(super) fn new(
        origin: &Origin,
        change: LinkChange,
        began: Timestamp,
        at: Timestamp,
    ) -> Self {
        let named = |name: &str| (!name.is_empty()).then(|| name.to_owned());
        Self {
            reference: change.reference,
            began,
            at,
            serial: 0,
            cause: origin.cause,
            old: change.old,
            new: change.new,
            user: named(&origin.actor.user.name),
            token: named(&origin.actor.user.token),
            peer: origin.actor.peer.clone(),
            reason: change.reason,
            pushed: origin.pushed,
            complete: change.is_complete,
            undo_ms: None,
        }
    }

    pub(super) fn undo_period(&self) -> Duration {
        Duration::from_millis(self.undo_ms.unwrap_or(0))
    }

    pub fn tag(&self) -> Option<&Tag> {
        self.reference.tag()
    }

    /// Whether the tag had this image already. Such a push only renews the push time.
    pub fn is_repetition(&self) -> bool {
        self.new.is_some() && self.old == self.new
    }

    /// Whether this is a push by digest, such as that of a platform before its index.
    pub(super) fn is_untagged_push(&self) -> bool {
        self.tag().is_none() && self.new.is_some() && self.cause != Cause::Restore
    }

    /// The time of the change. `None` if another program made it.
    pub fn time(&self) -> Option<SystemTime> {
        (self.cause != Cause::Outside).then(|| self.at.into())
    }

    /// The image that the tag has lost, or the deleted manifest.
    pub fn former(&self) -> Option<&Digest> {
        match (&self.reference, &self.new) {
            (Reference::Digest(deleted), None) => Some(deleted),
            _ => self.old.as_ref(),
        }
    }

    /// The user who made the change. `None` for anonymous clients and jobs.
    pub fn actor(&self) -> Option<String> {
        let actor = match (&self.user, &self.token) {
            (Some(user), Some(token)) => format!("{user} (token {token})"),
            (Some(user), None) => user.clone(),
            (None, Some(token)) => format!("token {token}"),
            (None, None) => format!("peer {}", self.peer.as_ref()?),
        };
        // Removes control characters: the name comes from a login provider, and may be printed to a terminal.
        Some(actor.replace(char::is_control, " "))
    }
}
