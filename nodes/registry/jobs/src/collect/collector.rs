//! Decides when this node collects: every node runs this task, and one node at a time leads a collection, or evicts.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use roadstead_config::GcSettings;
use roadstead_content::{CollectionTracker, Content};
use roadstead_metadata_client::{CollectCommand, CollectOutcome, Lease, Metadata};
use roadstead_mirror::{Evictor, Mirrors};
use roadstead_storage_driver::Driver;
use roadstead_telemetry::metrics::CollectionMetrics;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::coordinator::{Coordinator, StopReason};
use super::report::CollectObservers;
use super::request_queue::{CancelSwitch, GcRequest, RequestQueue, WaitingRequests};
use crate::repair::Repairer;
use crate::retention::{Retention, RetentionSchedule};

/// Interval of the check whether a collection is due.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The first collection is due within this time, so that a process that is often restarted collects, too.
const FIRST_WITHIN: Duration = Duration::from_hours(1);

/// The pause after a failure, and the time until the next attempt: a failed mark costs as much as a successful one.
const FAILURE_PAUSE: Duration = Duration::from_secs(5);
const RETRY_AFTER: Duration = Duration::from_mins(1);

/// Collects garbage while the registry serves. Cheap to clone.
#[derive(Clone)]
pub struct Collector {
    pub store: Arc<dyn Driver>,
    pub(super) metadata: Arc<dyn Metadata>,
    pub state: CollectionTracker,
    pub lease: Lease,
    pub(crate) evictor: Evictor,
    /// The doubtful settings that have switched collections off.
    pub(super) refusal: Option<String>,
    retention: Retention,
    pub(super) repairer: Arc<Repairer>,
}

impl Collector {
    pub fn new(content: &Arc<Content>, mirrors: &Mirrors, retention: Retention) -> Self {
        let backend = &content.backend;
        Self {
            store: Arc::clone(&backend.store),
            metadata: Arc::clone(&backend.metadata),
            state: backend.collection.clone(),
            lease: backend.lease.clone(),
            evictor: mirrors.evictor(),
            refusal: backend.config.doubts.collection(),
            retention,
            repairer: Arc::new(Repairer {
                content: Arc::clone(content),
                mirrors: mirrors.clone(),
            }),
        }
    }

    /// Collects when it is due or requested and this node leads, until cancelled.
    pub async fn run(
        &self,
        settings: GcSettings,
        requests: mpsc::Receiver<GcRequest>,
        observers: CollectObservers,
        cancelled: CancellationToken,
    ) {
        let coordinator = Coordinator::new(self.clone(), settings, observers.clone());
        let retention = self.retention.clone().notifying(observers.notifier.clone());
        let retention = RetentionSchedule::new(retention, self.clone());
        let switch = CancelSwitch::default();
        let (queue, waiting) = RequestQueue::new(self, settings, observers, &switch);
        let WaitingRequests {
            collections,
            retentions,
        } = waiting;
        let collecting = self.collect_in_turn(coordinator, collections, &switch, &cancelled);
        let retaining = Box::pin(retention.run(retentions, &cancelled));
        tokio::join!(queue.run(requests, &cancelled), collecting, retaining);
    }

    /// Follows the collections and the deletions of all nodes, and protects the objects of requests in flight, until
    /// cancelled. Saves when mirrored images were last used.
    pub async fn follow(&self, metrics: CollectionMetrics, cancelled: CancellationToken) {
        let collections = self
            .state
            .follow(self.lease.clone(), metrics, cancelled.clone());
        tokio::join!(collections, self.evictor.keep_reporting(&cancelled));
    }

    async fn collect_in_turn(
        &self,
        mut coordinator: Coordinator,
        mut requests: mpsc::Receiver<GcRequest>,
        switch: &CancelSwitch,
        cancelled: &CancellationToken,
    ) {
        let settings = coordinator.settings;
        let after = |wait: Option<Duration>| wait.map(|wait| Instant::now() + wait);
        let mut due = after(settings.interval.map(|it| it.min(FIRST_WITHIN)));
        while let Some(request) = cancelled
            .run_until_cancelled(next_request(&mut requests))
            .await
        {
            let is_due = request.is_some() || due.is_some_and(|due| due <= Instant::now());
            let is_running = !self.state.view().stamp.is_over;
            if !is_due && !is_running && !coordinator.is_eviction_due() {
                continue;
            }
            coordinator.settings.untagged = settings.untagged;
            coordinator.cancelled = switch.begin(is_running);
            let turn = async {
                match request {
                    None => self.collect(&mut coordinator, is_due).await,
                    Some(request) => self.collect_on_request(&mut coordinator, request).await,
                }
            };
            let ended = cancelled.run_until_cancelled(turn).await;
            switch.end();
            match ended {
                None => return,
                Some(Ok(false)) => {}
                Some(Err(StopReason::NotLeading)) => coordinator.report.stopped_leading(),
                Some(Ok(true) | Err(StopReason::Cancelled)) => due = after(settings.interval),
                Some(Err(reason)) => {
                    coordinator.report.failed(&reason);
                    cancelled.run_until_cancelled(sleep(FAILURE_PAUSE)).await;
                    due = after(settings.interval.map(|it| it.min(RETRY_AFTER)));
                }
            }
        }
    }

    /// Returns whether a collection has been completed. Unlike a due collection, a requested one is not done when
    /// another node leads: that node answers the request.
    async fn collect_on_request(
        &self,
        coordinator: &mut Coordinator,
        request: GcRequest,
    ) -> Result<bool, StopReason> {
        coordinator.settings.untagged |= request.untagged;
        coordinator.report.copy_to(Some(request.output.clone()));
        let collected = match self.lease.epoch() {
            Some(epoch) if self.state.may_lead(epoch).await? => {
                self.lead(coordinator, epoch, true).await
            }
            _ => Err(StopReason::NotLeading),
        };
        coordinator.report.copy_to(None);
        request.finish(collected.as_ref().err());
        collected
    }

    /// Leads a collection, if no other node does. Returns whether the due collection has been completed, or is another
    /// node's.
    async fn collect(
        &self,
        coordinator: &mut Coordinator,
        is_due: bool,
    ) -> Result<bool, StopReason> {
        let Some(epoch) = self.lease.epoch() else {
            return Ok(false);
        };
        if !self.state.may_lead(epoch).await? {
            coordinator.schedule.postpone();
            return Ok(is_due);
        }
        self.lead(coordinator, epoch, is_due).await
    }

    /// Takes the lead, unless another node was faster, and collects.
    async fn lead(
        &self,
        coordinator: &mut Coordinator,
        epoch: u64,
        is_due: bool,
    ) -> Result<bool, StopReason> {
        match self.state.propose(CollectCommand::Begin { epoch }).await? {
            CollectOutcome::Began { term } => {
                coordinator.lead(term, is_due).await?;
                Ok(is_due)
            }
            _busy_or_fenced => Err(StopReason::NotLeading),
        }
    }
}

impl fmt::Debug for Collector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Collector")
            .field("state", &self.state)
            .finish_non_exhaustive()
    }
}

/// The next request, or `None` after the check interval.
pub(crate) async fn next_request(requests: &mut mpsc::Receiver<GcRequest>) -> Option<GcRequest> {
    match tokio::time::timeout(CHECK_INTERVAL, requests.recv()).await {
        // The queue has ended.
        Ok(None) => {
            sleep(CHECK_INTERVAL).await;
            None
        }
        Ok(request) => request,
        Err(_elapsed) => None,
    }
}
