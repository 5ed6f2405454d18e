//! The journal of tag changes: the history, the push times, the undo, and the pending changes of replication.
//!
//! ```text
//! Tags::apply ──▶ queue in memory ──▶ batch ──▶ (replication's log) ──▶ segments of each repository
//! ```
//! An entry leaves a place only after it has reached the next one, and readers look in this order: so they miss none.
//! Beside its segments, each repository has [notes](roadstead_repository::ImageNote).

pub(crate) mod activity;
pub(crate) mod batches;
mod converted;
pub(crate) mod entry;
mod facts;
mod files;
pub(crate) mod history;
pub(crate) mod listing;
pub(crate) mod missing_tags;
mod notes;
pub(crate) mod page;
pub(crate) mod rows;
mod segments;
mod writer;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_config::Config;
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Name, Tag};
use roadstead_repository::{ConvertedNotes, ImageNote, StoreCopy};
use roadstead_storage_driver::{Driver, StoreError};
use roadstead_util::FailureStreak;
use tokio::sync::OnceCell;

use activity::Activity;
use batches::{KnownBatches, changes_in};
use files::{JournalFiles, directory};
use history::History;
use segments::Wanted;

/// Files that are read, or repositories that are merged, at a time.
const AT_ONCE: usize = 16;

/// Reads and writes the journal. It sends no request before its first use.
#[derive(derive_more::Debug)]
#[debug("Journal")]
pub struct Journal {
    store: Arc<dyn Driver>,
    /// Whether this site replicates. Then the leader of replication reads the batches, and compacts them afterwards.
    replicates: bool,
    /// `history.undo`: an entry that was superseded within this time stays, whatever the limits of the history.
    undo: Duration,
    /// The same for notes, to which `retention.undo` may apply.
    longest_undo: Duration,
    refuses_writes: Arc<AtomicBool>,
    queue: writer::Queue,
    /// Failed compactions of single repositories are no problem, since their history stays complete.
    failures: FailureStreak,
    pub activity: Activity,
    known: KnownBatches,
    unsaved_notes: Mutex<Vec<ImageNote>>,
    /// Filled at the first use. A new cell replaces it, so that a conversion which began earlier cannot overwrite a later one.
    converted: Mutex<Arc<OnceCell<Arc<ConvertedNotes>>>>,
    is_search_requested: AtomicBool,
}

pub fn now() -> Timestamp {
    roadstead_util::system_clock()().into()
}

impl Journal {
    pub fn new(store: Arc<dyn Driver>) -> Self {
        Self {
            store,
            replicates: false,
            undo: Duration::ZERO,
            longest_undo: Duration::ZERO,
            refuses_writes: Arc::default(),
            queue: writer::Queue::default(),
            failures: FailureStreak::default(),
            activity: Activity::default(),
            known: KnownBatches::default(),
            unsaved_notes: Mutex::default(),
            converted: Mutex::default(),
            is_search_requested: AtomicBool::new(false),
        }
    }

    pub(crate) fn for_writing(self, config: &Config, refuses: &Arc<AtomicBool>) -> Arc<Self> {
        let undo = config.history.undo.unwrap_or_default();
        let retention = config.retention.as_ref();
        let longest_undo = retention.map_or(undo, |retention| retention.undo.max(undo));

        Arc::new(Self {
            replicates: config.replication.is_some(),
            undo,
            longest_undo,
            refuses_writes: Arc::clone(refuses),
            ..self
        })
    }

    /// The entries of a repository, or of one of its tags.
    pub async fn read(&self, name: &Name, tag: Option<&Tag>) -> Result<History, StoreError> {
        self.read_wanted(name, tag, Wanted::All).await
    }

    async fn read_wanted(
        &self,
        name: &Name,
        tag: Option<&Tag>,
        wanted: Wanted,
    ) -> Result<History, StoreError> {
        // Queue, batches, segments: in any other order, an entry that moves on meanwhile could be missed.
        let mut entries = self.queue.entries(name);

        let batches = Box::pin(self.batches(Some(name))).await?;
        let edits = changes_in(&batches).filter(|edit| edit.repository == *name);
        entries.extend(edits.flat_map(|edit| edit.entries.clone()));
        if tag.is_some() {
            entries.retain(|entry| entry.tag() == tag);
        }

        let files = JournalFiles::list(&*self.store, directory(name)?).await?;
        let segments = Box::pin(files.read_segments(&*self.store, tag, wanted)).await?;
        entries.extend(segments.entries);

        Ok(History::new(name, entries))
    }

    /// The history from which to show and sort tags. It is empty after a failure, so that file times apply.
    pub async fn push_times(&self, name: &Name, tag: Option<&Tag>) -> History {
        self.read_or_empty(name, tag, Wanted::All).await
    }

    /// As [`push_times`](Self::push_times), without a long past. Enough to sort tags for a reader, but not to remove any.
    pub async fn present_tags(&self, name: &Name) -> History {
        self.read_or_empty(name, None, Wanted::PresentTags).await
    }

    async fn read_or_empty(&self, name: &Name, tag: Option<&Tag>, wanted: Wanted) -> History {
        let read = tokio::try_join!(
            self.read_wanted(name, tag, wanted),
            StoreCopy::find(&*self.store)
        );

        match read {
            Ok((history, copy)) => History { copy, ..history },
            Err(error) => {
                tracing::warn!(%error, repository = %name, "could not read the history of tags; their file times count as push times");
                History::new(name, Vec::new())
            }
        }
    }
}

#[cfg(test)]
mod tests;
