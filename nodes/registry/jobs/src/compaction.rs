//! The leader merges the small files that all nodes append: the batches of the history, and the pull times.
//!
//! Readers find the files either way, so a late compaction only costs them requests. The leader therefore needs no signal from
//! other nodes: it looks after its own writes, again while it finds work, and otherwise seldom.

use std::sync::Arc;
use std::time::Duration;

use roadstead_admin::{Job, Needs, NextRun, Schedule, Turn};
use roadstead_content::Content;
use tokio::time::Instant;

/// An idle bucket charges two listings for each look.
const IDLE_INTERVAL: Duration = Duration::from_mins(10);

/// Pushes within this time share the cost of a compaction.
const BUSY_INTERVAL: Duration = Duration::from_mins(1);

/// After so many files, the next compaction comes sooner.
const MANY_FILES: u64 = 64;
const CROWDED_INTERVAL: Duration = Duration::from_secs(10);

/// The pulls of a deleted image stay for as long as its history.
const PULLS_KEPT_FOR: Duration = Duration::from_hours(90 * 24);

#[derive(Debug)]
pub(crate) struct Compaction {
    content: Arc<Content>,
    interval: Option<Duration>,
    /// The files that this process had written at its last turn.
    seen_files: u64,
    /// When it wrote the first one after that.
    waiting_since: Option<Instant>,
}

impl Compaction {
    pub(crate) fn new(content: &Arc<Content>) -> Self {
        Self {
            content: Arc::clone(content),
            interval: Some(IDLE_INTERVAL),
            seen_files: 0,
            waiting_since: None,
        }
    }

    /// Runs only after this process has written, so that a dry run changes nothing.
    pub(crate) fn for_command(content: &Arc<Content>) -> Self {
        Self {
            interval: None,
            ..Self::new(content)
        }
    }

    fn own_files(&self) -> u64 {
        self.content.backend.journal.saved_batches() + self.content.pulls.appended_files()
    }

    fn end_waiting(&mut self) {
        self.seen_files = self.own_files();
        self.waiting_since = None;
    }
}

impl Job for Compaction {
    const NAME: &str = "history compaction";
    const NEEDS: Needs = Needs::Writes;

    fn schedule(&self) -> Schedule {
        Schedule::every(self.interval)
    }

    async fn poll(&mut self) -> bool {
        match self.own_files() - self.seen_files {
            0 => false,
            MANY_FILES.. => true,
            _few => {
                self.waiting_since
                    .get_or_insert_with(Instant::now)
                    .elapsed()
                    >= BUSY_INTERVAL
            }
        }
    }

    async fn run(&mut self, _turn: Turn<'_>) -> NextRun {
        self.end_waiting();
        let backend = &self.content.backend;

        let (batches, pulls) =
            tokio::join!(backend.journal.compact_all(), self.content.pulls.compact());
        let files = match (batches, pulls) {
            // Status names a full storage itself.
            (Err(error), _) if error.is_write_refused() => return Ok(Some(BUSY_INTERVAL)),
            (_, Err(error)) if error.is_write_refused() => return Ok(Some(BUSY_INTERVAL)),
            (batches, pulls) => batches?.max(pulls?),
        };

        Ok(Some(match files as u64 {
            0 => IDLE_INTERVAL,
            MANY_FILES.. => CROWDED_INTERVAL,
            _few => BUSY_INTERVAL,
        }))
    }

    fn stand_by(&mut self) {
        self.end_waiting();
    }

    fn failed(&mut self) {}
}

/// Applies the limits of the history to repositories that no longer change, and forgets the pulls of deleted images.
#[derive(Debug)]
pub(crate) struct HistorySweep(pub(crate) Arc<Content>);

impl Job for HistorySweep {
    const NAME: &str = "history cleanup";
    const NEEDS: Needs = Needs::Writes;

    fn schedule(&self) -> Schedule {
        Schedule {
            first_delay: Duration::from_hours(1),
            stored_as: Some("history-cleanup"),
            ..Schedule::every(Some(Duration::from_hours(24)))
        }
    }

    async fn run(&mut self, _turn: Turn<'_>) -> NextRun {
        let backend = &self.0.backend;
        backend.journal.sweep().await?;

        let config = backend.policy.get();
        let rules = config
            .retention
            .iter()
            .flat_map(|retention| &retention.rules);
        let kept_for = rules
            .filter_map(|rule| rule.keep.pulled_within)
            .fold(PULLS_KEPT_FOR, Duration::max);
        self.0.pulls.forget_deleted(kept_for).await?;
        Ok(Some(Schedule::INTERVAL))
    }

    fn failed(&mut self) {}
}
