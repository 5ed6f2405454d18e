//! The journal of tag changes: the history, the push times, the undo, and the changes that replication has yet to read.
//!
//! ```text
//! intent ──▶ the links change ──▶ queue in memory ──▶ batch ──▶ (replication's log) ──▶ segments of each repository
//! ```
//! A change leaves a place only after it has reached the next one, and readers look in this order: so they miss none.
//! Beside its segments, each repository has [notes](roadstead_repository::ImageNote).

mod activity;
mod batches;
mod change;
mod converted;
mod deletions;
mod entry;
mod facts;
mod files;
mod history;
mod intents;
mod listing;
mod missing_tags;
mod notes;
mod segments;
mod verdict;
mod writer;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_config::Config;
use roadstead_machine::Timestamp;
use roadstead_oci::{Name, Tag};
use roadstead_repository::{ConvertedNotes, ImageNote, StoreCopy, list_tags};
use roadstead_storage_driver::{Driver, StoreError};
use roadstead_util::{Clock, FailureStreak, Live, system_clock};
use tokio::sync::OnceCell;

pub use activity::{Activity, ActivityWatch};
use batches::KnownBatches;
pub use batches::{Batch, PendingAction, PendingChange, PendingEdit, changes_in};
pub use change::{
    Cause, ChangeContext, ChangeRecord, LinkChange, ManifestSummary, Recording, Reporting,
};
pub use deletions::Deletion;
pub use entry::JournalEntry;
use files::{JournalFiles, directory};
pub use history::History;
use intents::Intents;
pub use intents::{Intent, IntentFileName};
pub use listing::JournalListing;
pub use missing_tags::missing_in_all;
pub use missing_tags::search::{MissingTags, SearchExtent};
use segments::Wanted;
pub use verdict::Verdict;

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
    /// For `retention.undo`. `None` in a journal that only reads.
    config: Option<Live<Config>>,
    /// Dates the entries. The nodes of a cluster agree on it.
    clock: Clock,
    /// The number of records that this process has begun.
    begun: AtomicU64,
    intents: Arc<Intents>,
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

fn now() -> Timestamp {
    system_clock()().into()
}

impl Journal {
    pub fn new(store: Arc<dyn Driver>) -> Self {
        Self {
            intents: Intents::new(Arc::clone(&store)),
            store,
            replicates: false,
            undo: Duration::ZERO,
            config: None,
            clock: system_clock(),
            begun: AtomicU64::new(0),
            queue: writer::Queue::default(),
            failures: FailureStreak::default(),
            activity: Activity::default(),
            known: KnownBatches::default(),
            unsaved_notes: Mutex::default(),
            converted: Mutex::default(),
            is_search_requested: AtomicBool::new(false),
        }
    }

    pub fn for_writing(self, config: &Live<Config>, clock: Clock) -> Arc<Self> {
        let present = config.get();
        Arc::new(Self {
            replicates: present.replication.is_some(),
            undo: present.history.undo.unwrap_or_default(),
            config: Some(config.clone()),
            clock,
            ..self
        })
    }

    /// As `undo`, for notes, to which `retention.undo` may apply.
    fn longest_undo(&self) -> Duration {
        let config = self.config.as_ref().map(Live::get);
        let of_retention = config.and_then(|config| Some(config.retention.as_ref()?.undo));
        of_retention.unwrap_or_default().max(self.undo)
    }

    /// The time that an entry would get now.
    pub fn now(&self) -> Timestamp {
        (self.clock)().into()
    }

    /// The time by which this machine's clock is ahead of that of the entries.
    pub fn own_clock_ahead(&self) -> Duration {
        let own_time = system_clock()();
        own_time.duration_since((self.clock)()).unwrap_or_default()
    }

    pub async fn has_tags(&self, name: &Name) -> Result<bool, StoreError> {
        Ok(!list_tags(&*self.store, name, None, 1).await?.is_empty())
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
