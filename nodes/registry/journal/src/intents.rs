//! Intents: the records of changes that have begun, until their entries are saved.
//!
//! ```text
//! /roadstead/intents/<milliseconds in 16 digits>-<id>-<epoch of the writer>      a list of records in JSON
//! ```
//! Records that arrive together share a file. It never changes, and its writer removes it when all of them have ended.

mod files;

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::OptionFuture;
use roadstead_machine::Timestamp;
use roadstead_oci::{Digest, Name, Reference};
use roadstead_repository::{ImageNote, store_time};
use roadstead_storage_driver::{Driver, StoreError};
use roadstead_util::millis;
use roadstead_webhooks::Actor;
use tokio::time::Instant;
use uuid::Uuid;

use crate::Journal;
use crate::change::{Cause, ChangeContext, ChangeRecord, LinkChange, Recording, Reporting};
use crate::entry::JournalEntry;
pub use files::IntentFileName;
pub(crate) use files::{IntentFile, Intents, read_all};

/// Beyond so many doubtful intents, those without a file are dropped. In an outage, each push without a tag may leave one.
const MAX_UNSTORED: usize = 1000;

/// A record, from before its first link changes until the outcome of each change is known. If it is dropped before
/// [`Journal::close`], it joins the [doubtful](Journal::take_doubtful) ones.
#[derive(derive_more::Debug)]
#[debug("Intent({})", context.id)]
pub struct Intent {
    pub context: ChangeContext,
    changes: Vec<LinkChange>,
    /// The links and the digests in `changes`.
    known: HashSet<LinkMove>,
    files: Vec<Arc<IntentFile>>,
    /// Since when no process works on it.
    left_at: Option<Instant>,
    pub(crate) has_urgent_entries: bool,
    intents: Arc<Intents>,
}

#[derive(PartialEq, Eq, Hash)]
struct LinkMove {
    reference: Reference,
    old: Option<Digest>,
}

/// An intent that waits in [`Intents`].
struct Doubtful {
    record: ChangeRecord,
    files: Vec<Arc<IntentFile>>,
    left_at: Instant,
}

impl Intent {
    fn new(intents: &Arc<Intents>, record: ChangeRecord) -> Self {
        Self {
            context: record.context,
            changes: record.changes,
            known: HashSet::new(),
            files: Vec::new(),
            left_at: None,
            has_urgent_entries: false,
            intents: Arc::clone(intents),
        }
    }

    /// The recorded changes, or those that are still in doubt.
    pub fn changes(&self) -> &[LinkChange] {
        &self.changes
    }

    /// The time since its process failed, or was found to be gone.
    pub fn left_for(&self) -> Duration {
        self.left_at.map_or_default(|at| at.elapsed())
    }

    /// Records these changes durably, unless it has them already. Call it before their links change. `epoch` is that of the
    /// writer's lease in the store.
    pub async fn record(
        &mut self,
        mut changes: Vec<LinkChange>,
        epoch: u64,
    ) -> Result<(), StoreError> {
        changes.retain(|change| !self.known.contains(&LinkMove::of(change)));
        if changes.is_empty() {
            return Ok(());
        }

        if self.context.reporting.recording != Recording::BestEffort {
            self.write(&changes, epoch).await?;
        }
        self.known.extend(changes.iter().map(LinkMove::of));
        self.changes.extend(changes);
        Ok(())
    }

    async fn write(&mut self, changes: &[LinkChange], epoch: u64) -> Result<(), StoreError> {
        let record = ChangeRecord {
            context: self.context.clone(),
            changes: changes.to_vec(),
        };
        let intents = Arc::clone(&self.intents);
        let (written, dated) = tokio::join!(intents.write(record, epoch), self.date_undo(changes));

        match written {
            Ok(file) => self.files.push(file),
            // A full storage must take the deletions that free it. A storage that is writable only below `docker` must take any change.
            Err(error) if error.is_write_refused() && !self.promises_undo(changes) => {
                if error.is_full() && changes.iter().any(|change| change.new.is_some()) {
                    return Err(error);
                }
                tracing::debug!(target: "recovery", "changing a tag without its refused intent");
            }
            Err(error) => return Err(error),
        }
        dated
    }

    fn promises_undo(&self, changes: &[LinkChange]) -> bool {
        self.context.undo_ms.is_some() && changes.iter().any(|change| change.lost().is_some())
    }

    /// Reads the clock of the store if these changes begin an undo period. A node with a wrong clock must not shorten that.
    pub async fn date_undo(&mut self, changes: &[LinkChange]) -> Result<(), StoreError> {
        let is_needed = self.promises_undo(changes) && self.context.store_time.is_none();
        let reading = is_needed.then(|| store_time(&*self.intents.store));

        if let Some(time) = OptionFuture::from(reading).await {
            self.context.store_time = Some(time?.into());
        }
        Ok(())
    }

    /// Returns the files that are no longer needed.
    pub(crate) fn end(mut self, doubt: Vec<LinkChange>) -> Vec<Arc<IntentFile>> {
        self.changes = doubt;
        if self.changes.is_empty() {
            return std::mem::take(&mut self.files);
        }
        Vec::new()
    }
}

impl Drop for Intent {
    fn drop(&mut self) {
        let is_recorded = self.context.reporting.recording != Recording::BestEffort;
        if self.changes.is_empty() || !is_recorded {
            return;
        }

        let doubtful = Doubtful {
            record: ChangeRecord {
                context: self.context.clone(),
                changes: std::mem::take(&mut self.changes),
            },
            files: std::mem::take(&mut self.files),
            left_at: self.left_at.unwrap_or_else(Instant::now),
        };
        let mut waiting = self.intents.doubtful.lock();
        if waiting.len() < MAX_UNSTORED || !doubtful.files.is_empty() {
            waiting.push(doubtful);
        }
        if self.left_at.is_none() {
            self.intents.doubted.notify_one();
        }
    }
}

impl LinkMove {
    fn of(change: &LinkChange) -> Self {
        Self {
            reference: change.reference.clone(),
            old: change.old.clone(),
        }
    }
}

impl Journal {
    /// Begins the record of a change. Sends no request. Without `has_undo`, the change begins no period of `history.undo`.
    pub fn begin(
        &self,
        repository: &Name,
        cause: Cause,
        actor: Actor,
        reporting: Reporting,
        has_undo: bool,
    ) -> Intent {
        let context = ChangeContext {
            id: Uuid::new_v4(),
            repository: repository.clone(),
            began: self.now(),
            serial: self.begun.fetch_add(1, Ordering::Relaxed),
            cause,
            actor,
            reporting,
            pushed: None,
            manifest: None,
            undo_ms: Some(millis(self.undo)).filter(|period| has_undo && *period > 0),
            store_time: None,
        };
        let changes = Vec::new();
        Intent::new(&self.intents, ChangeRecord { context, changes })
    }

    /// Takes the intents whose outcome is unknown, the latest first. Each returns when it is dropped.
    pub fn take_doubtful(&self) -> Vec<Intent> {
        let mut doubtful = std::mem::take(&mut *self.intents.doubtful.lock());
        doubtful.sort_by_key(|left| std::cmp::Reverse(left.record.context.order()));

        let intents = doubtful.into_iter().map(|left| {
            let mut intent = Intent::new(&self.intents, left.record);
            intent.files = left.files;
            intent.left_at = Some(left.left_at);
            intent
        });
        intents.collect()
    }

    pub fn has_doubtful(&self) -> bool {
        !self.intents.doubtful.lock().is_empty()
    }

    /// Completes when a further intent has become doubtful.
    pub async fn doubted(&self) {
        self.intents.doubted.notified().await;
    }

    /// The files of intents that this process does not hold.
    pub async fn other_intents(&self) -> Result<Vec<IntentFileName>, StoreError> {
        self.intents.list_others().await
    }

    /// Adds the records in these files to the doubtful ones, since their writers are gone.
    pub async fn adopt(&self, files: Vec<IntentFileName>) -> Result<(), StoreError> {
        for name in files {
            let records = files::read(&*self.store, &name.path).await?;
            let Some(file) = self.intents.hold(name.path) else {
                continue;
            };

            for record in records {
                tracing::debug!(target: "recovery", "adopted the intent of an ended process");
                Intent::new(&self.intents, record)
                    .files
                    .push(Arc::clone(&file));
            }
        }
        Ok(())
    }

    /// The records of all changes that have begun, and may lack their entries.
    pub async fn unfinished(&self) -> Result<Vec<ChangeRecord>, StoreError> {
        read_all(&*self.store).await
    }

    /// The images that unfinished changes of a repository may have taken.
    pub async fn coming_losses(&self, name: &Name) -> Result<Vec<ImageNote>, StoreError> {
        let records = self.unfinished().await?;
        let own = records
            .iter()
            .filter(|record| record.context.repository == *name);
        coming_losses(&*self.store, own.collect()).await
    }
}

/// The images that these records take from their tags or repositories. Each counts as lost just now, since its time is unknown.
pub(crate) async fn coming_losses(
    store: &dyn Driver,
    records: Vec<&ChangeRecord>,
) -> Result<Vec<ImageNote>, StoreError> {
    if records.is_empty() {
        return Ok(Vec::new());
    }
    let now = Timestamp::from(store_time(store).await?);

    let mut notes = Vec::new();
    for ChangeRecord { context, changes } in records {
        for change in changes {
            let mut entry = JournalEntry::of(context, change, context.began.max(now));
            entry.store_time = Some(now);

            // `history forget` may have named the image since the change began.
            let note = entry.undo_note(&context.repository).map(|note| ImageNote {
                pushed: note.pushed.min(context.began),
                ..note
            });
            notes.extend(note);
        }
    }
    Ok(notes)
}

#[cfg(test)]
mod tests;
