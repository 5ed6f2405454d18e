//! Saves the changes of this process as batches. Its task runs only after a change.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_machine::Timestamp;
use roadstead_oci::Name;
use roadstead_repository::StoreCopy;
use roadstead_util::{LogContext, Supervisor, Worker};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use crate::Journal;
use crate::batches::{PendingAction, PendingChange, PendingEdit};
use crate::change::{Cause, ChangeContext, LinkChange, Recording};
use crate::entry::JournalEntry;
use crate::intents::{Intent, IntentFile};

/// While the store fails, the changes of this many links stay in memory. Further changes are dropped.
const MAX_UNSAVED_LINKS: usize = 100_000;
const MAX_EDITS_PER_BATCH: usize = 1000;

/// The longest time that a request waits for its batch to be saved. Its intent is stored, so it succeeds anyway.
const SAVED_WITHIN: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The timeout of the last save and compaction, which delay the end of the process.
const CLOSED_WITHIN: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct Queue {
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
    /// The files of ended intents, each with the number of edits that must be saved before they go.
    closed: Vec<(u64, Vec<Arc<IntentFile>>)>,
}

impl Queue {
    pub(crate) fn edits(&self) -> Vec<PendingEdit> {
        self.unsaved.lock().edits.clone()
    }

    pub(crate) fn entries(&self, name: &Name) -> Vec<JournalEntry> {
        let unsaved = self.unsaved.lock();
        let edits = unsaved.edits.iter().filter(|edit| edit.repository == *name);
        edits.flat_map(|edit| edit.entries.clone()).collect()
    }
}

impl PendingEdit {
    /// The form in which a batch has changes that ended at this time. `None` if there are none.
    fn of(
        context: &ChangeContext,
        changes: &[LinkChange],
        at: Timestamp,
        replicates: bool,
    ) -> Option<Self> {
        let new_digest = &changes.first()?.new;
        let action = match new_digest.clone() {
            Some(digest) => PendingAction::Pushed {
                digest,
                subject: context.subject().cloned(),
                pushed: context.pushed,
            },
            None if context.cause == Cause::Retention => PendingAction::Removed,
            None => PendingAction::Deleted,
        };

        let is_replicated = replicates && !context.reporting.is_local;
        let replicated = if is_replicated { changes } else { &[] };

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
            repository: context.repository.clone(),
            keys: listed
                .iter()
                .map(|change| change.reference.to_string())
                .collect(),
            action,
            at,
            entries: Vec::new(),
            parts: parts.collect(),
        })
    }

    /// The number of links that the edit counts toward [`MAX_UNSAVED_LINKS`].
    fn links(&self) -> usize {
        self.keys.len().max(self.entries.len()) + self.parts.values().flatten().count()
    }
}

impl Journal {
    /// Queues the entries of changes that have happened by this time. `has_entry` selects those that enter the history.
    /// Call [`close`](Self::close) afterwards.
    pub fn add(
        &self,
        intent: &mut Intent,
        changes: &[LinkChange],
        at: Timestamp,
        has_entry: impl Fn(&LinkChange) -> bool,
    ) {
        let context = &intent.context;
        let Some(mut edit) = PendingEdit::of(context, changes, at, self.replicates) else {
            return;
        };
        let shown = changes.iter().filter(|change| has_entry(change));
        edit.entries = shown
            .map(|change| JournalEntry::of(context, change, at))
            .collect();

        let mut unsaved = self.queue.unsaved.lock();
        if edit.links() == 0 || unsaved.links >= MAX_UNSAVED_LINKS {
            return;
        }

        // A push by digest may wait for the next batch, so that the platforms of an image share one with its index.
        let may_wait = context.subject().is_none()
            && edit.keys.is_empty()
            && edit.entries.iter().all(JournalEntry::is_untagged_push);

        unsaved.links += edit.links();
        unsaved.added += 1;
        unsaved.edits.push(edit);
        intent.has_urgent_entries |= !may_wait || unsaved.edits.len() >= MAX_EDITS_PER_BATCH;
    }

    /// Saves the entries of an intent. Its files go once those are durable, unless changes remain in `doubt`: then the intent joins
    /// the [doubtful](Self::take_doubtful) ones.
    pub async fn close(self: &Arc<Self>, intent: Intent, doubt: Vec<LinkChange>) {
        let is_urgent = intent.has_urgent_entries;
        let is_awaited = is_urgent && intent.context.reporting.recording == Recording::Awaited;

        // The queue may also have entries from an earlier look at a doubtful intent, so its files wait for all.
        let files = intent.end(doubt);
        let holds_files = {
            let mut unsaved = self.queue.unsaved.lock();
            let must_wait = !files.is_empty() && !unsaved.edits.is_empty();
            if must_wait {
                let queued = unsaved.added;
                unsaved.closed.push((queued, files));
            }
            must_wait
        };
        if !is_urgent && !holds_files {
            return;
        }

        let saved = self.flush();
        if is_awaited {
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

            let saved_edits = unsaved.added - unsaved.edits.len() as u64;
            unsaved
                .closed
                .retain(|(queued, _files)| *queued > saved_edits);

            // After a failure, `tried` may be ahead of the saved edits, and must not go back.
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
    pub async fn finish(self: &Arc<Self>, is_alone: bool) {
        let closing = async {
            self.flush().await;
            self.intents.removals_ended().await;
            if is_alone && self.saved_batches() > 0 {
                // After an import, the storage may be copied before any server has seen it.
                let recorded = StoreCopy::record(&*self.store).await;
                let compacted = self.compact_all().await.map(drop);
                self.report_compaction(&recorded.and(compacted));
            }
        };

        let _left_to_the_next = timeout(CLOSED_WITHIN, Box::pin(closing)).await;
    }
}
