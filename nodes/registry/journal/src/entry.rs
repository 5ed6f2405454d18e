//! One change of a tag or manifest.

use std::time::{Duration, SystemTime};

use roadstead_machine::Timestamp;
use roadstead_oci::{Digest, Name, Reference, Tag};
use roadstead_repository::{ImageNote, NoteKind};
use serde::{Deserialize, Serialize};

use crate::change::{Cause, ChangeContext, LinkChange};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalEntry {
    pub reference: Reference,
    /// The link changed between `began` and `at`, by the cluster's clock.
    pub began: Timestamp,
    pub at: Timestamp,
    /// Orders the changes of a process within a millisecond.
    pub(crate) serial: u64,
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
    /// The id of the request, for a deletion in the web UI: one request there removes many links.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) request: Option<String>,
    /// See [`ChangeContext::pushed`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pushed: Option<Timestamp>,
    /// See [`LinkChange::is_complete`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub complete: bool,
    /// `history.undo` at that time. It applies if the setting is missing later.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) undo_ms: Option<u64>,
    /// The time by the clock of the store, if the change begins an undo period.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) store_time: Option<Timestamp>,
}

impl JournalEntry {
    /// An entry without an actor.
    pub fn new(cause: Cause, change: LinkChange, began: Timestamp, at: Timestamp) -> Self {
        Self {
            reference: change.reference,
            began,
            at,
            serial: 0,
            cause,
            old: change.old,
            new: change.new,
            user: None,
            token: None,
            peer: None,
            reason: change.reason,
            request: None,
            pushed: None,
            complete: change.is_complete,
            undo_ms: None,
            store_time: None,
        }
    }

    /// The entry of a recorded change that has ended at this time.
    pub(crate) fn of(context: &ChangeContext, change: &LinkChange, at: Timestamp) -> Self {
        let named = |name: &str| (!name.is_empty()).then(|| name.to_owned());
        Self {
            serial: context.serial,
            user: named(&context.actor.user.name),
            token: named(&context.actor.user.token),
            peer: context.actor.peer.clone(),
            request: named(&context.actor.request.id)
                .filter(|_| context.cause == Cause::WebDeletion),
            pushed: context.pushed,
            undo_ms: context.undo_ms,
            store_time: context.store_time,
            ..Self::new(context.cause, change.clone(), context.began, at)
        }
    }

    /// Whether this is an entry of that record.
    pub(crate) fn is_of(&self, context: &ChangeContext) -> bool {
        (self.began, self.serial, self.cause) == (context.began, context.serial, context.cause)
    }

    /// The undo period that the change begins, in the form in which the periods of other causes are stored.
    pub(crate) fn undo_note(&self, name: &Name) -> Option<ImageNote> {
        let at = self.store_time.filter(|_| !self.is_repetition())?;

        // An image with a tag has been pushed since any `history forget`. For a deleted manifest, the time of its link tells.
        let link_time = self.pushed.filter(|_| self.tag().is_none());
        let note = ImageNote {
            tag: self.tag().cloned(),
            noted: self.at,
            pushed: link_time.map_or(at, |time| time.min(at)),
            ..ImageNote::new(NoteKind::Loss, name, self.former()?, at)
        };
        Some(note.with_undo(self.undo_period()))
    }

    pub(crate) fn undo_period(&self) -> Duration {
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
    pub(crate) fn is_untagged_push(&self) -> bool {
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
