//! The leader searches for tags that have vanished without a deletion: after its start, daily, and when a collection has missed some.

use std::sync::Arc;
use std::time::Duration;

use roadstead_admin::{Job, Needs, NextRun, Schedule, Turn};
use roadstead_content::Content;
use roadstead_journal::{MissingTags, SearchExtent};
use tokio::time::Instant;

/// While tags are missing, their repositories are read this often, so that the metric and the log soon show their return.
const RECHECK_INTERVAL: Duration = Duration::from_mins(1);

#[derive(Debug)]
pub(crate) struct MissingTagSearch {
    content: Arc<Content>,
    is_requested: bool,
    /// `None` while no tag is missing.
    recheck_at: Option<Instant>,
}

impl MissingTagSearch {
    pub(crate) fn new(content: &Arc<Content>) -> Self {
        Self {
            content: Arc::clone(content),
            is_requested: false,
            recheck_at: None,
        }
    }

    fn publish(&mut self, found: &MissingTags) {
        let problems = &self.content.backend.health().problems;
        problems.set_stored("missing tags", found.problem());
        self.recheck_at = (!found.is_empty()).then(|| Instant::now() + RECHECK_INTERVAL);
    }
}

impl Job for MissingTagSearch {
    const NAME: &str = "search for missing tags";
    const NEEDS: Needs = Needs::Writes;

    fn schedule(&self) -> Schedule {
        Schedule::every(Some(Duration::from_hours(24)))
    }

    async fn poll(&mut self) -> bool {
        self.is_requested |= self.content.backend.journal.take_search_request();
        self.is_requested || self.recheck_at.is_some_and(|at| at <= Instant::now())
    }

    async fn run(&mut self, turn: Turn<'_>) -> NextRun {
        let extent = if std::mem::take(&mut self.is_requested) || turn.is_due {
            SearchExtent::All
        } else {
            SearchExtent::Affected
        };
        self.recheck_at = None;

        let backend = &self.content.backend;
        let mirrors = &backend.rules().mirrored;
        let found = Box::pin(backend.journal.search_missing(mirrors, extent)).await?;
        self.publish(&found);
        Ok(turn.is_due.then_some(Schedule::INTERVAL))
    }

    fn stand_by(&mut self) {
        self.is_requested = false;
        self.publish(&MissingTags::default());
    }

    fn failed(&mut self) {}
}
