//! Garbage collection and eviction as one job: both need the lead that the metadata service grants.

use std::time::Duration;

use roadstead_metadata_client::{CollectCommand, CollectOutcome};
use tokio_util::sync::CancellationToken;

use super::coordinator::Coordinator;
use crate::scheduler::{Job, NextRun, Schedule, StopReason, Turn};

/// The first collection is due within this time, so that a process that is often restarted collects, too.
const FIRST_DELAY: Duration = Duration::from_hours(1);

/// A failed mark costs as much as a successful one.
const FAILURE_PAUSE: Duration = Duration::from_secs(5);

impl Job for Coordinator {
    const NAME: &str = "garbage collection";

    /// Whether untagged manifests are removed, too, even if the configuration keeps them.
    type Command = bool;

    fn schedule(&self) -> Schedule {
        Schedule {
            first_delay: FIRST_DELAY,
            standby_delay: Schedule::INTERVAL,
            failure_pause: FAILURE_PAUSE,
            counts_requests: true,
            ..Schedule::every(self.settings.interval)
        }
    }

    /// An open run is finished, even if this node's configuration schedules none.
    async fn poll(&mut self) -> bool {
        self.has_open_run() || self.is_eviction_due()
    }

    async fn run(&mut self, turn: Turn<'_, bool>) -> NextRun {
        let (untagged, output) = turn.request.unzip();
        self.settings.untagged = self.collector.settings.untagged || untagged == Some(&true);
        // A turn that continues a run also obeys a cancellation from before it.
        if !self.has_open_run() {
            self.forget_cancellation();
        }
        self.cancelled = self.collector.cancellation.lock().clone();
        self.report.copy_to(output.cloned());
        let collected = self.take_lead(turn.epoch, turn.is_due).await;
        self.report.copy_to(None);
        self.forget_cancellation();
        if matches!(collected, Err(StopReason::NotLeading)) {
            self.report.stopped_leading();
        }
        collected.map(|()| turn.is_due.then_some(Schedule::INTERVAL))
    }

    fn stand_by(&mut self) {
        self.schedule.postpone();
        self.forget_cancellation();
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

    /// Takes the lead, unless another node was faster, and collects.
    async fn take_lead(&mut self, epoch: u64, is_due: bool) -> Result<(), StopReason> {
        let begin = CollectCommand::Begin { epoch };
        match self.collector.state.propose(begin).await? {
            CollectOutcome::Began { term } => self.lead(term, is_due).await,
            _busy_or_fenced => Err(StopReason::NotLeading),
        }
    }
}
