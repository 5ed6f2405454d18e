//! Saves the changes of this process as batches. Its task runs only after a change.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_metadata_client::Timestamp;
use roadstead_oci::Name;
use roadstead_repository::StoreCopy;
use roadstead_util::{LogContext, Supervisor, Worker};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use super::batches::{PendingAction, PendingChange, PendingEdit};
use super::entry::JournalEntry;
use super::{Journal, now};
use crate::changes::{Cause, LinkChange, TagUpdate};

/// Links whose changes stay in memory while the store fails, and edits in a batch.
const MOST_LINKS: usize = 100_000;
const EDITS: usize = 1000;

/// The longest time that a request waits for its batch to be saved. Its link is stored, so it succeeds anyway.
const SAVED_WITHIN: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The timeout of the last save and compaction, which delay the end of the process.
const CLOSED_WITHIN: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Queue {
    unsaved: Mutex<Unsaved>,
    added: Notify,
    /// The number of edits whose saving has succeeded or failed.
    tried: watch::Sender<u64>,
    saved_batches: AtomicU64,
    workers: Supervisor,
}

#[derive(Default)]
struct Unsaved {
    edits: Vec<PendingEdit>,
    links: usize,
    added: u64,
    is_saving: bool,
}

impl Queue {
    pub(super) fn edits(&self) -> Vec<PendingEdit> {
        self.unsaved.lock().edits.clone()
    }

    pub(super) fn entries(&self, name: &Name) -> Vec<JournalEntry> {
        let unsaved = self.unsaved.lock();
        let edits = unsaved.edits.iter().filter(|it| it.repository == *name);
        edits.flat_map(|it| it.entries.clone()).collect()
    }
}

impl PendingEdit {
    /// The edit as replication needs it, without entries.
    fn new(update: &TagUpdate<'_>, changes: &[LinkChange], replicates: bool) -> Option<Self> {
        use Cause as C;
        let (new, cause) = (&changes.first()?.new, update.origin.cause);
        let action = match new.clone() {
            Some(digest) => PendingAction::Pushed {
                digest,
                subject: update
                    .pushed
                    .and_then(|it| Some(it.0.subject.as_ref()?.digest.clone())),
                pushed: update.origin.pushed,
            },
            None if cause == C::Retention => PendingAction::Removed,
            None => PendingAction::Deleted,
        };
        // These changes are not replicated: they concern only this site, or came from a peer.
        let is_local = matches!(
            cause,
            C::Replica | C::PeerDeletion | C::Mirror | C::Eviction | C::Repair
        );
        let changes = changes.iter().filter(|_| replicates && !is_local);
        let (mut keys, manifest): (Vec<_>, Vec<_>) = changes.partition(|it| it.tag().is_some());
        // A push with tags lists only those: replication finds the manifest through them.
        if keys.is_empty() || new.is_none() {
            keys.extend(manifest);
        }
        let indexes = keys.iter().filter(|it| !it.parts.is_empty());
        let parts = indexes.filter_map(|it| Some((it.old.clone()?, it.parts.clone())));
        Some(Self {
            repository: update.name.clone(),
            keys: keys.iter().map(|it| it.reference.to_string()).collect(),
            action,
            at: now(),
            entries: Vec::new(),
            parts: parts.collect(),
        })
    }

    fn links(&self) -> usize {
        self.keys.len().max(self.entries.len()) + self.parts.values().flatten().count()
    }
}

impl Journal {
    /// Records the changes of an edit, and returns when they are saved or the store has refused them. `has_entry`
    /// selects the changes that enter the history.
    pub(crate) async fn record(
        self: &Arc<Self>,
        (update, changes): (&TagUpdate<'_>, &[LinkChange]),
        began: Timestamp,
        is_mirrored: bool,
        has_entry: impl Fn(&LinkChange) -> bool,
    ) {
        let Some(mut edit) = PendingEdit::new(update, changes, self.replicates && !is_mirrored)
        else {
            return;
        };
        let undo_ms = self
            .undo
            .as_millis()
            .try_into()
            .ok()
            .filter(|period| *period > 0);
        let is_urgent = {
            let mut unsaved = self.queue.unsaved.lock();
            for change in changes.iter().filter(|it| has_entry(it)) {
                let entry = JournalEntry::new(update.origin, change.clone(), began, edit.at);
                let serial = unsaved.added;
                edit.entries.push(JournalEntry {
                    serial,
                    undo_ms,
                    ..entry
                });
            }
            if edit.links() == 0 || unsaved.links >= MOST_LINKS {
                return;
            }
            // A push by digest may wait for the next batch, so that the platforms of an image share one with its index.
            let is_referrer = update.pushed.is_some_and(|it| it.0.subject.is_some());
            let may_wait = !is_referrer
                && edit.keys.is_empty()
                && edit.entries.iter().all(JournalEntry::is_untagged_push);
            unsaved.links += edit.links();
            unsaved.added += 1;
            unsaved.edits.push(edit);
            !may_wait || unsaved.edits.len() >= EDITS
        };
        // A mirror does not wait for the save, which would delay a pull. Nor does replication: until it has read its link
        // back, a client's change of that link counts as a conflict.
        if let Some(saved) = is_urgent.then(|| self.flush())
            && !matches!(update.origin.cause, Cause::Mirror | Cause::Replica)
        {
            let _saved_later = timeout(SAVED_WITHIN, saved).await;
        }
    }

    /// Starts to save the queue. Edits that come during a write share the next batch.
    fn flush(self: &Arc<Self>) -> impl Future<Output = bool> + use<> {
        let mut unsaved = self.queue.unsaved.lock();
        if !std::mem::replace(&mut unsaved.is_saving, true) {
            let saving = Arc::clone(self).keep_saving();
            LogContext::none().in_scope(|| self.queue.workers.spawn("history", saving));
        }
        self.queue.added.notify_one();
        let (number, mut tried) = (unsaved.added, self.watch());
        async move { tried.wait_for(|it| *it >= number).await.is_ok() }
    }

    /// Signals each attempt of this process to save a batch.
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.queue.tried.subscribe()
    }

    async fn keep_saving(self: Arc<Self>) {
        let queue = &self.queue;
        let failure = if self.replicates {
            "replication: could not note pushes and deletions, and keeps trying; peers get them late"
        } else {
            "could not save the history of tags, and keeps trying"
        };
        let worker = Worker::new("history", failure);

        loop {
            let (batch, added): (Vec<_>, _) = {
                let mut unsaved = queue.unsaved.lock();
                unsaved.is_saving = !unsaved.edits.is_empty();
                let edits = unsaved.edits.iter().take(EDITS).cloned();
                (edits.map(PendingChange::Change).collect(), unsaved.added)
            };
            if batch.is_empty() {
                return;
            }
            let saved = worker.attempt(Self::save(&*self.store, &batch)).await;
            if saved.is_err() {
                queue.tried.send_replace(added);
                let _or_elapsed = timeout(RETRY_PAUSE, queue.added.notified()).await;
                continue;
            }
            if self.replicates {
                self.activity.announce(&*self.store).await;
            }
            queue.saved_batches.fetch_add(1, Ordering::Relaxed);

            let mut unsaved = queue.unsaved.lock();
            let links: usize = unsaved
                .edits
                .drain(..batch.len())
                .map(|it| it.links())
                .sum();
            unsaved.links -= links;
            let saved = unsaved.added - unsaved.edits.len() as u64;
            queue.tried.send_modify(|it| *it = saved.max(*it));
        }
    }

    /// The number of batches that this process has saved since its start.
    pub fn saved_batches(&self) -> u64 {
        self.queue.saved_batches.load(Ordering::Relaxed)
    }

    /// Saves the rest at the end of a process. Outside a cluster it also compacts, or a series of commands would pile up batches.
    pub(crate) async fn close(self: &Arc<Self>, is_alone: bool) {
        let closing = async {
            self.flush().await;
            if is_alone && self.saved_batches() > 0 {
                // After an import, the storage may be copied before any server has seen it.
                let watched = StoreCopy::record(&*self.store).await;
                self.report_compaction(&watched.and(self.compact_all().await.map(drop)));
            }
        };
        if !self.refuses_writes.load(Ordering::Relaxed) {
            let _left_to_the_next = timeout(CLOSED_WITHIN, Box::pin(closing)).await;
        }
    }
}
