//! Which members answer this one, and which call it. A firewall or an outdated DNS record affects only one direction.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_proto::metadata::v1 as wire;
use tokio::time::Instant;
use tonic::Status;

use crate::types::RaftMetrics;

/// Unanswered appends in a row before a warning: heartbeats of some seconds.
const AWAY_AFTER: u32 = 20;

/// A member is silent after this time without a call or an answer: five heartbeats, or two rounds of pre-votes.
const SILENT_AFTER: Duration = Duration::from_secs(2);

/// Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Contacts(Arc<Mutex<ContactsState>>);

#[derive(Debug, Default)]
struct ContactsState {
    members: BTreeMap<u64, Contact>,
    leader_called: Option<Instant>,
}

#[derive(Debug, Default)]
struct Contact {
    /// Unanswered appends since the member's last answer, and the last error among them.
    missed: u32,
    error: Option<String>,
    answered: Option<Instant>,
    /// The member's callers, as of its last answer.
    callers: wire::Callers,
    /// When the member last asked for a pre-vote or for readmission.
    called: Option<Instant>,
}

fn is_recent(at: Option<Instant>) -> bool {
    at.is_some_and(|at| at.elapsed() < SILENT_AFTER)
}

impl Contacts {
    fn with<T>(&self, id: u64, access: impl FnOnce(&mut Contact) -> T) -> T {
        access(self.0.lock().members.entry(id).or_default())
    }

    /// Counts an append until it is answered, and warns once when too many are open.
    pub(crate) fn record_append(&self, id: u64, addr: &str) {
        self.with(id, |contact| {
            contact.missed = contact.missed.saturating_add(1);
            if contact.missed == AWAY_AFTER {
                let error = contact.error.as_deref().unwrap_or_default();
                tracing::warn!(member = id, addr, error, "a member does not answer");
            }
        });
    }

    pub(crate) fn record_failure(&self, id: u64, status: &Status) {
        self.with(id, |contact| {
            contact.error = Some(status.message().to_owned());
        });
    }

    pub(crate) fn record_answer(&self, id: u64, addr: &str, callers: wire::Callers) {
        self.with(id, |contact| {
            if contact.missed >= AWAY_AFTER {
                tracing::info!(member = id, addr, "a member answers again");
            }
            *contact = Contact {
                answered: Some(Instant::now()),
                callers,
                ..Contact::default()
            };
        });
    }

    pub(crate) fn record_call_from(&self, id: u64) {
        self.with(id, |contact| contact.called = Some(Instant::now()));
    }

    pub(crate) fn record_call_from_leader(&self) {
        self.0.lock().leader_called = Some(Instant::now());
    }

    /// The callers of a follower; `None` if it does not answer this leader.
    pub(crate) fn callers_of(&self, id: u64) -> Option<wire::Callers> {
        self.with(id, |contact| {
            let answers = contact.error.is_none() && is_recent(contact.answered);
            answers.then(|| contact.callers.clone())
        })
    }

    /// Why this leader's appends to a member fail, if they have for a while.
    pub(crate) fn failure_of(&self, id: u64) -> Option<String> {
        self.with(id, |contact| {
            // The last append may still be under way.
            let fails = contact.missed > 1 && !is_recent(contact.answered);
            fails.then(|| contact.error.as_deref().unwrap_or("no answer").to_owned())
        })
    }

    pub(crate) fn has_called(&self, id: u64) -> bool {
        self.with(id, |contact| is_recent(contact.called))
    }

    /// The leader, unless it is silent. Raft names the last leader until the next election, also after a restart.
    pub(crate) fn leader(&self, metrics: &RaftMetrics) -> Option<u64> {
        let is_present = metrics.state.is_leader() || is_recent(self.0.lock().leader_called);
        metrics.current_leader.filter(|_| is_present)
    }
}
