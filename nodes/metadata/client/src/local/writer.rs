//! The thread that owns the journal. It writes waiting proposals in batches, each with one sync.

use std::sync::Arc;

use parking_lot::RwLock;
use roadstead_machine::{CollectionStamp, LogEntry, Machine, Outcome, Timestamp};
use roadstead_util::{Clock, PendingWrites};
use tokio::sync::{mpsc, watch};

use super::LogLocation;
use crate::Unavailable;
use crate::deferred::QueuedProposal;
use crate::journal::{Journal, JournalError};

/// An append takes no further proposals from this size on, which bounds the time until the first of them is synced.
const BATCH: usize = 256;

/// Versions of the state that callers wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct StateVersions {
    pub(super) collection: CollectionStamp,
    /// Of the cache invalidations.
    pub(super) invalidated: u64,
    pub(super) access_tokens: u64,
}

impl StateVersions {
    pub(super) fn of(machine: &Machine) -> Self {
        Self {
            collection: machine.collection().stamp(),
            invalidated: machine.invalidations().version(),
            access_tokens: machine.access_tokens().version(),
        }
    }
}

/// The thread that owns the journal.
pub(super) struct JournalWriter {
    pub(super) home: LogLocation,
    /// Absent after an error, until the next batch reopens it.
    pub(super) journal: Option<Journal>,
    pub(super) machine: Arc<RwLock<Machine>>,
    pub(super) clock: Clock,
    pub(super) versions: watch::Sender<StateVersions>,
    pub(super) queue: mpsc::Receiver<Vec<QueuedProposal>>,
    pub(super) pending: PendingWrites,
}

impl JournalWriter {
    pub(super) fn run(mut self) {
        while let Some(first) = self.queue.blocking_recv() {
            self.commit_with_waiting(first);
        }
    }

    pub(super) async fn run_as_task(mut self) {
        while let Some(first) = self.queue.recv().await {
            self.commit_with_waiting(first);
        }
    }

    fn commit_with_waiting(&mut self, mut batch: Vec<QueuedProposal>) {
        while batch.len() < BATCH
            && let Ok(next) = self.queue.try_recv()
        {
            batch.extend(next);
        }

        let _pending = self.pending.begin(PendingWrites::PATIENCE);
        self.commit(batch);
    }

    /// Writes the batch durably, then applies it, then answers.
    fn commit(&mut self, batch: Vec<QueuedProposal>) {
        let at = Timestamp::from((self.clock)());
        let (commands, answers): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
        let entries: Vec<LogEntry> = commands
            .into_iter()
            .map(|command| LogEntry { at, command })
            .collect();
        if let Err(error) = self.append(&entries) {
            tracing::error!(%error, "cannot write the log of upload sessions");
            // Whether the batch was written is unknown until the journal is opened again.
            self.journal = None;
            for answer in answers {
                let _client_gone = answer.send(Err(Unavailable::because(&error)));
            }
            return;
        }
        let outcomes: Vec<Outcome> = {
            let mut machine = self.machine.write();
            entries
                .into_iter()
                .map(|entry| machine.apply(entry))
                .collect()
        };
        self.publish_versions();
        for (answer, outcome) in answers.into_iter().zip(outcomes) {
            let _client_gone = answer.send(Ok(outcome));
        }
        self.compact();
    }

    fn publish_versions(&self) {
        let machine = self.machine.read();
        let now = StateVersions::of(&machine);
        self.versions
            .send_if_modified(|published| std::mem::replace(published, now) != now);
    }

    fn append(&mut self, entries: &[LogEntry]) -> Result<(), JournalError> {
        let journal = if let Some(journal) = &mut self.journal {
            journal
        } else {
            let (journal, machine) = Journal::open(&self.home)?;
            *self.machine.write() = machine;
            self.journal.insert(journal)
        };
        if let Some(home) = journal.move_to_disk(&self.machine.read())? {
            self.home = home;
        }
        journal.append(entries)
    }

    fn compact(&mut self) {
        let Some(journal) = &mut self.journal else {
            return;
        };
        let machine = self.machine.read();
        if let Err(error) = journal.compact(&machine) {
            tracing::warn!(%error, "cannot compact the log of upload sessions");
            drop(machine);
            self.journal = None;
        }
    }
}
