//! Saves the changes of this process as batches. Its task runs only after a change.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name};
use roadstead_repository::StoreCopy;
use roadstead_util::{LogContext, Supervisor, Worker};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use super::batches::{PendingAction, PendingChange, PendingEdit};
use super::entry::JournalEntry;
use super::{Journal, now};
use crate::changes::{Cause, LinkChange, TagUpdate};

/// While the store fails, the changes of this many links stay in memory. Further changes are dropped.
const MAX_UNSAVED_LINKS: usize = 100_000;
const MAX_EDITS_PER_BATCH: usize = 1000;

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
    /// The number of links that `edits` name.
    links: usize,
    /// The number of edits that were queued since the process started.
    added: u64,
    /// Whether the task that saves the queue is running.
    is_saving: bool,
}

impl Queue {
    pub(super) fn edits(&self) -> Vec<PendingEdit> {
        self.unsaved.lock().edits.clone()
    }

    pub(super) fn entries(&self, name: &Name) -> Vec<JournalEntry> {
        let unsaved = self.unsaved.lock();
        let edits = unsaved.edits.iter().filter(|edit| edit.repository == *name);
        edits.flat_map(|edit| edit.entries.clone()).collect()
    }
}

impl PendingEdit {
    /// The edit as replication needs it, still without entries for the history. `None` if there are no changes.
    fn new(update: &TagUpdate<'_>, changes: &[LinkChange], replicates: bool) -> Option<Self> {
        let new_digest = &changes.first()?.new;
        let cause = update.origin.cause;
        let action = match new_digest.clone() {
            Some(digest) => PendingAction::Pushed {
                digest,
                subject: pushed_subject(update).cloned(),
                pushed: update.origin.pushed,
            },
            None if cause == Cause::Retention => PendingAction::Removed,
            None => PendingAction::Deleted,
        };

        // These changes are not replicated: they concern only this site, or came from a peer.
        let is_local = matches!(
            cause,
            Cause::Replica | Cause::PeerDeletion | Cause::Mirror | Cause::Eviction | Cause::Repair
        );
        let replicated: &[LinkChange] = if replicates && !is_local {
            changes
        } else {
            &[]
        };

        // A push with tags lists only those: replication finds the manifest through them.
        let (mut listed, by_digest): (Vec<_>, Vec<_>) =
            replicated.iter().partition(|change| change.tag().is_some());
        if listed.is_empty() || new_digest.is_none() {
            listed.extend(by_digest);
        }

        let removed_indexes = listed.iter().filter(|change| !change.parts.is_empty());
        let parts =
            removed_indexes.filter_map(|index| Some((index.old.clone()?, index.parts.clone())));

        Some(Self {
            repository: update.name.clone(),
            keys: listed
                .iter()
                .map(|change| change.reference.to_string())
                .collect(),
            action,
            at: now(),
            entries: Vec::new(),
            parts: parts.collect(),
        })
    }

    /// The number of links that the edit counts toward [`MAX_UNSAVED_LINKS`].
    fn links(&self) -> usize {
        self.keys.len().max(self.entries.len()) + self.parts.values().flatten().count()
    }
}

/// The subject of the pushed manifest, if that is a referrer such as a signature.
fn pushed_subject<'a>(update: &TagUpdate<'a>) -> Option<&'a Digest> {
    let (manifest, _bytes) = update.pushed?;
    let subject = manifest.subject.as_ref()?;
    Some(&subject.digest)
}

impl Journal {
    /// Records the changes of an edit, and returns when they are saved or the store has refused them. `has_entry`
    /// selects the changes that enter the history.
    pub(crate) async fn record(
        self: &Arc<Self>,
        update: &TagUpdate<'_>,
        changes: &[LinkChange],
        began: Timestamp,
        is_mirrored: bool,
        has_entry: impl Fn(&LinkChange) -> bool,
    ) {
        let replicates = self.replicates && !is_mirrored;
        let Some(mut edit) = PendingEdit::new(update, changes, replicates) else {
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
            for change in changes.iter().filter(|change| has_entry(change)) {
                let entry = JournalEntry::new(update.origin, change.clone(), began, edit.at);
                let serial = unsaved.added;
                edit.entries.push(JournalEntry {
                    serial,
                    undo_ms,
                    ..entry
                });
            }
            if edit.links() == 0 || unsaved.links >= MAX_UNSAVED_LINKS {
                return;
            }

            // A push by digest may wait for the next batch, so that the platforms of an image share one with its index.
            let is_referrer = pushed_subject(update).is_some();
            let may_wait = !is_referrer
                && edit.keys.is_empty()
                && edit.entries.iter().all(JournalEntry::is_untagged_push);

            unsaved.links += edit.links();
            unsaved.added += 1;
            unsaved.edits.push(edit);
            !may_wait || unsaved.edits.len() >= MAX_EDITS_PER_BATCH
        };
        if !is_urgent {
            return;
        }

        let saved = self.flush();

        // A mirror does not wait for the save, which would delay a pull. Nor does replication: until it has read its link
        // back, a client's change of that link counts as a conflict.
        if !matches!(update.origin.cause, Cause::Mirror | Cause::Replica) {
            let _saved_later = timeout(SAVED_WITHIN, saved).await;
        }
    }

    /// Starts to save the queue, whether or not the caller awaits the result. The future ends when saving the edits that are
    /// queued now has succeeded or failed. Edits that come during a write share the next batch.
    fn flush(self: &Arc<Self>) -> impl Future<Output = ()> + use<> {
        let mut unsaved = self.queue.unsaved.lock();
        if !unsaved.is_saving {
            unsaved.is_saving = true;
            let saving = Arc::clone(self).keep_saving();
            LogContext::none().in_scope(|| self.queue.workers.spawn("history", saving));
        }
        self.queue.added.notify_one();

        let queued = unsaved.added;
        let mut tried = self.watch();
        async move {
            let _or_journal_dropped = tried.wait_for(|count| *count >= queued).await;
        }
    }

    /// Signals each attempt of this process to save a batch.
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.queue.tried.subscribe()
    }

    /// Saves batches until the queue is empty, and retries after each failure.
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
                let edits = unsaved.edits.iter().take(MAX_EDITS_PER_BATCH).cloned();
                (edits.map(PendingChange::Change).collect(), unsaved.added)
            };
            if batch.is_empty() {
                return;
            }

            let saved = worker.attempt(Self::save(&*self.store, &batch)).await;
            if saved.is_err() {
                tracing::debug!(target: "recovery", "keeping history entries for a retry");
                // Releases all waiting requests. Their edits stay in the queue for the next attempt.
                queue.tried.send_replace(added);
                let _or_elapsed = timeout(RETRY_PAUSE, queue.added.notified()).await;
                continue;
            }

            if self.replicates {
                self.activity.announce(&*self.store).await;
            }
            queue.saved_batches.fetch_add(1, Ordering::Relaxed);

            let mut unsaved = queue.unsaved.lock();
            let saved_links: usize = unsaved
                .edits
                .drain(..batch.len())
                .map(|edit| edit.links())
                .sum();
            unsaved.links -= saved_links;

            // After a failure, `tried` may be ahead of the saved edits, and must not go back.
            let saved_edits = unsaved.added - unsaved.edits.len() as u64;
            queue
                .tried
                .send_modify(|count| *count = saved_edits.max(*count));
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
                let recorded = StoreCopy::record(&*self.store).await;
                let compacted = self.compact_all().await.map(drop);
                self.report_compaction(&recorded.and(compacted));
            }
        };

        if !self.refuses_writes.load(Ordering::Relaxed) {
            let _left_to_the_next = timeout(CLOSED_WITHIN, Box::pin(closing)).await;
        }
    }
}
