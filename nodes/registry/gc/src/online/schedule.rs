//! Garbage collection and eviction as one job: both need the lead that the metadata service grants.

use std::time::Duration;

use roadstead_admin::{Job, Needs, NextRun, Schedule, StopReason, Turn};
use tokio_util::sync::CancellationToken;

use super::computing::beside_other_tasks;
use super::coordinator::Coordinator;
use super::requests::RequestRecord;

/// The first collection is due within this time, so that a process that is often restarted collects, too.
const FIRST_DELAY: Duration = Duration::from_hours(1);

/// The pause after a failure. A failed mark reads as much as a successful one, so it must not be repeated at once.
const FAILURE_PAUSE: Duration = Duration::from_secs(5);

impl Job for Coordinator {
    const NAME: &str = "garbage collection";
    const NEEDS: Needs = Needs::WritesUnlessRequested;

    fn schedule(&self) -> Schedule {
        Schedule {
            first_delay: FIRST_DELAY,
            stored_as: Some("collection"),
            failure_pause: FAILURE_PAUSE,
            ..Schedule::every(self.settings.interval)
        }
    }

    /// An open run is finished, even if this node's configuration schedules none.
    async fn poll(&mut self) -> bool {
        let is_requested = !self.collector.record.lock().await.open.is_empty();
        is_requested
            || (self.has_open_run() && !self.collector.backend.is_read_only())
            || self.is_eviction_due()
    }

    async fn woken(&mut self) {
        self.collector.requested.notified().await;
    }

    async fn run(&mut self, turn: Turn<'_>) -> NextRun {
        // A turn that continues a run also obeys a cancellation from before it.
        if !self.has_open_run() {
            self.forget_cancellation();
        }
        self.cancelled = self.collector.cancellation.lock().clone();
        self.progress = Some(turn.progress.clone());

        let collected = beside_other_tasks(Box::pin(self.lead(turn.is_due))).await;
        self.forget_cancellation();

        match &collected {
            Ok(()) | Err(StopReason::Cancelled) => {}
            Err(StopReason::NotLeading) => {
                tracing::debug!(target: "recovery", "a collection has lost its lead");
                self.report.stopped_leading();
            }
            Err(reason) => self.collector.fail(reason).await,
        }
        collected.map(|()| turn.is_due.then_some(Schedule::INTERVAL))
    }

    fn stand_by(&mut self) {
        self.schedule.postpone();

        // Only the leader reports these problems, so clear them here.
        self.report.log_damaged(&[]);
        self.report.set_backlog(false);
        self.collector
            .backend
            .health()
            .problems
            .set("damaged pins", 0, "");

        self.forget_cancellation();
        // If the record is locked, the next call clears it. The leader answers the commands that wait here.
        if let Ok(mut record) = self.collector.record.try_lock() {
            *record = RequestRecord::default();
        }
    }

    fn failed(&mut self) {
        self.report.failed();
    }
}

impl Coordinator {
    fn has_open_run(&self) -> bool {
        !self.collector.state.view().stamp.is_over
    }

    fn forget_cancellation(&self) {
        *self.collector.cancellation.lock() = CancellationToken::new();
    }
}
