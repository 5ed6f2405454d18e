//! Finds the date of each manifest without a tag: from the journal, the pulls and the periods.

mod dating;

use std::sync::Arc;
use std::time::Duration;

use roadstead_machine::Timestamp;
use roadstead_oci::{Digest, Tag};
use roadstead_storage_driver::Driver;
use roadstead_tag_rules::InUseRules;
use roadstead_util::system_clock;
use tokio::time::Instant;

use crate::dates::ImageEvent;
use crate::hold_period::HoldPeriods;
use crate::notes::ImageNote;
use crate::pull_times::{ManifestKey, ManifestUse, PullTimes};
use crate::refusal::CollectError;
use crate::store_clock::store_time;
use crate::store_copy::StoreCopy;
use crate::undo_periods::UndoPeriods;
use crate::untagged_pulls::TaggedPeriod;
use crate::view::RepositoryView;

/// The records that apply to all repositories, at one moment.
#[derive(Debug, Default)]
pub struct HoldRecords {
    pub undo: UndoPeriods,
    pub pulls: PullTimes,
    in_use_rules: Arc<InUseRules>,
    copy: StoreCopy,
    pub now: Timestamp,
    /// The time by which this machine's clock is ahead of the store's.
    clock_ahead: Duration,
}

/// A pull by digest that a process could not save yet.
#[derive(Debug, Clone, Copy)]
pub struct UnsavedUse {
    pub key: ManifestKey,
    /// `None` counts as now.
    pub at: Option<Instant>,
}

/// What the journal says about the images of one repository.
#[derive(Debug, Default)]
pub struct JournalFacts {
    pub events: Vec<RecordedEvent>,
    pub tagged: Vec<TaggedPeriod>,
    /// The tags whose link is gone or has another image, although no entry says so.
    pub unexplained: Vec<RecordedTag>,
    /// The tags that had vanished when a client pushed them again: each with its former image, and the time of that push.
    pub replaced: Vec<RecordedTag>,
    /// The storage refuses writes, so it may have refused the entries of deletions.
    pub may_lack_deletions: bool,
    /// The time by which this machine's clock is ahead of the cluster's, which dates the entries.
    pub own_clock_ahead: Duration,
    pub notes: Vec<ImageNote>,
}

impl JournalFacts {
    /// Whether the view lacks a tag that no entry has deleted.
    pub fn has_vanished_tags(&self, view: &RepositoryView) -> bool {
        let mut unexplained = self.unexplained.iter();
        unexplained.any(|lost| !view.tags.contains_key(lost.tag.as_str()))
    }
}

/// A push, a loss of a tag or a deletion, by the clock of its node.
#[derive(Debug, Clone)]
pub struct RecordedEvent {
    pub digest: Digest,
    pub event: ImageEvent,
    pub tag: Option<Tag>,
    pub at: Timestamp,
    /// `history.undo` at that time. `None` if retention has removed the tag, since its note has the period.
    pub undo: Option<Duration>,
}

/// A tag as its last entry has left it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecordedTag {
    pub digest: Digest,
    pub tag: Tag,
    pub at: Timestamp,
}

impl HoldRecords {
    /// Reads all but the pulls.
    pub async fn without_pulls(
        store: &dyn Driver,
        periods: &HoldPeriods,
    ) -> Result<Self, CollectError> {
        Ok(Self {
            undo: UndoPeriods::read(store, periods).await?,
            now: store_time(store).await?.into(),
            ..Self::default()
        })
    }

    pub async fn read(store: &dyn Driver, periods: &HoldPeriods) -> Result<Self, CollectError> {
        let mut records = Self {
            undo: UndoPeriods::read(store, periods).await?,
            ..Self::default()
        };
        records.read_pulls(store, periods).await?;
        Ok(records)
    }

    /// Completes the records for [`add_to`](Self::add_to).
    pub async fn read_pulls(
        &mut self,
        store: &dyn Driver,
        periods: &HoldPeriods,
    ) -> Result<(), CollectError> {
        self.pulls = PullTimes::load(store, periods.in_use).await?;
        self.in_use_rules = Arc::clone(&periods.in_use_rules);
        self.copy = StoreCopy::find(store).await?;

        // Otherwise a pull that was saved meanwhile would seem to come from the future.
        let own_time = system_clock()();
        let now = store_time(store).await?;
        self.now = now.into();
        self.clock_ahead = own_time.duration_since(now).unwrap_or_default();
        Ok(())
    }

    /// Adds pulls by digest that are not in the store. If the period is unknown, they keep their manifests for a day.
    pub fn add_unsaved_uses(&mut self, uses: &[UnsavedUse], periods: &HoldPeriods) {
        let period = match self.pulls.period() {
            Duration::ZERO => periods
                .in_use
                .duration()
                .unwrap_or(Duration::from_hours(24)),
            period => period,
        };
        let uses = uses.iter().map(|unsaved| {
            let pulled = self.now.minus(unsaved.at.map_or_default(|at| at.elapsed()));
            (
                unsaved.key,
                ManifestUse {
                    pinned_until: Some(pulled.plus(period)),
                    ..ManifestUse::pulled_at(pulled)
                },
            )
        });
        self.pulls.add(uses);
    }

    /// The notes of one repository, the oldest first, with the ends that apply now.
    pub fn with_present_ends(&self, mut notes: Vec<ImageNote>) -> Vec<ImageNote> {
        self.undo.apply(&mut notes);
        notes
    }
}
