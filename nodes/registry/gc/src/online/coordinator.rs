//! Leads a run of the garbage collection.
//!
//! The metadata service records each step, so that another node can continue after any of them: mark and condemn; wait
//! until all nodes have known the condemned objects for long enough; end the writes of expired leases; mark again;
//! reap; remove, and check that the objects are gone. A coordinator that has lost the lead stops.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use roadstead_admin::{JobProgress, StopReason};
use roadstead_config::GcSettings;
use roadstead_content::exists;
use roadstead_metadata_client::{
    CollectCommand, CollectOutcome, CollectionStamp, CollectionState, GcObject, Timestamp,
};
use roadstead_mirror::EvictionSchedule;
use roadstead_repository::{CollectError, CollectRefusal, DamagedEntry, Inventory};
use roadstead_storage_driver::{
    Driver, FencingToken, RateLimit, RateLimitedDriver, StoreError, layout,
};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::announcement::{Garbage, MOST_LISTED};
use super::collector::Collector;
use super::report::CollectReport;
use crate::emptied::remove_emptied;
use crate::{MarkExtent, MarkPolicy, MarkResult, ObjectFilter, UnneededObject};

/// Interval of the check whether all nodes have acknowledged.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Interval of the check whether this node still leads, during the wait for the push window.
const LEAD_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Interval of the check whether a node has joined without the list, so that the wait begins again soon.
const LIST_CHECK_INTERVAL: Duration = Duration::from_mins(5);

/// Added to the push window: a response may still be on its way to the client when its request ends here.
pub(super) const RESPONSE_TIME: Duration = Duration::from_secs(2);

/// Objects removed together. A push of one of them waits for all.
pub(super) const REMOVED_TOGETHER: usize = 256;

/// A mark that finds a listed directory empty is repeated after a pause. The attempts are limited, since it may stay so.
const MARK_ATTEMPTS: usize = 4;
const MARK_PAUSE: Duration = Duration::from_millis(200);

enum NextStep {
    Continue,
    Wait(Duration),
    /// There is nothing to collect.
    Done,
}

#[derive(derive_more::Debug)]
#[debug("Coordinator")]
pub struct Coordinator {
    pub(super) collector: Collector,
    /// With the configured limits of requests.
    pub(super) store: Arc<dyn Driver>,
    pub(super) settings: GcSettings,
    pub(super) report: CollectReport,
    /// Cancels the present run.
    pub(super) cancelled: CancellationToken,
    /// Set by the first turn.
    pub(super) progress: Option<JobProgress>,
    pub(super) inventory: Inventory,
    pub(super) schedule: EvictionSchedule,
    /// The most objects of each kind that the next run may condemn, if it cannot use a list.
    pub(super) reduced_limit: Option<usize>,
    /// The runs that had to give up their list since the last finished run.
    pub(super) lost_lists: usize,
}

impl Coordinator {
    pub fn new(collector: Collector) -> Self {
        let store = Arc::clone(&collector.store);
        let settings = collector.settings;
        let limit = RateLimit {
            requests: settings.requests,
            bytes: settings.bytes,
        };
        let store: Arc<dyn Driver> = if limit == RateLimit::default() {
            store
        } else {
            Arc::new(RateLimitedDriver::new(store, limit))
        };

        Self {
            report: CollectReport::new(
                collector.metrics.clone(),
                collector.backend.notifier(),
                &collector.backend.health().problems,
            ),
            collector,
            store,
            settings,
            cancelled: CancellationToken::new(),
            progress: None,
            inventory: Inventory::default(),
            schedule: EvictionSchedule::default(),
            reduced_limit: None,
            lost_lists: 0,
        }
    }

    /// Runs until there is nothing more to collect: content may become unneeded while a run waits. If no
    /// collection is due, only the open run and the requests are finished.
    pub(super) async fn lead(&mut self, is_due: bool) -> Result<(), StopReason> {
        let term = self.collector.take_lead().await?;
        let cancelled = self.cancelled.clone();

        loop {
            let next = if cancelled.is_cancelled() {
                Err(StopReason::Cancelled)
            } else {
                self.step(term, is_due).await
            };
            match next {
                Ok(NextStep::Continue) => {}
                Ok(NextStep::Wait(wait)) => {
                    let requested = timeout(wait, self.collector.requested.notified());
                    cancelled.run_until_cancelled(requested).await;
                }
                Ok(NextStep::Done) => return Ok(()),
                Err(StopReason::Cancelled) => {
                    self.abandon(term).await?;
                    return Err(StopReason::Cancelled);
                }
                Err(reason) => return Err(reason),
            }
        }
    }

    /// Finishes a run early. Objects whose removal has begun are removed.
    async fn abandon(&mut self, term: u64) -> Result<(), StopReason> {
        let collection = self.collection(term).await?;
        if let Some(run) = collection.run() {
            self.remove_reaped(&collection, run).await?;
            self.finish(&collection).await?;
        }
        self.report.cancelled();
        Ok(())
    }

    /// The present state, if this node still leads.
    pub(super) async fn collection(&self, term: u64) -> Result<CollectionState, StopReason> {
        let metadata = &self.collector.metadata;
        let collection = metadata.collection(None, Duration::ZERO).await?;
        let collection = collection.filter(|collection| collection.term() == term);
        collection.ok_or(StopReason::NotLeading)
    }

    /// Reads the state of the collection, and does the most urgent work that it calls for.
    async fn step(&mut self, term: u64, is_due: bool) -> Result<NextStep, StopReason> {
        let collection = self.collection(term).await?;
        if let Some(run) = collection.run()
            && !run.reaping().is_empty()
        {
            self.remove_reaped(&collection, run).await?;
            return Ok(NextStep::Continue);
        }

        let is_requested = !self.collector.requests(term).await?.open.is_empty();
        // Settings that seem mistyped have switched collections off. Cancel an open run or request: it may have begun with them.
        if self.collector.refusal.is_some() && (is_requested || collection.run().is_some()) {
            self.collector.cancel(None).await?;
            return Err(StopReason::Cancelled);
        }

        // A read-only registry collects only on request. An open run continues when it accepts writes again.
        if !is_requested && self.collector.backend.is_read_only() {
            self.check_cancelled()?;
            return Ok(NextStep::Done);
        }

        self.survey(term).await?;
        if self.is_immediate_due(term).await? {
            Box::pin(self.collect_now(term)).await?;
            return Ok(NextStep::Continue);
        }
        if self.is_eviction_due() {
            Box::pin(self.evict(term)).await?;
            return Ok(NextStep::Continue);
        }

        let Some(run) = collection.run() else {
            let scope = self
                .collector
                .requests(term)
                .await?
                .next_scope(collection.version());
            return if is_due || scope.is_some() {
                self.condemn(&collection, scope).await
            } else {
                Ok(NextStep::Done)
            };
        };

        if self.is_list_lost(&collection).await? {
            self.give_up_list(term).await?;
            return Ok(NextStep::Continue);
        }

        let now = self.collector.metadata.now().await?;
        match run.reap_after() {
            // The wait begins when all nodes have acknowledged the run.
            None => Ok(NextStep::Wait(POLL_INTERVAL)),
            Some(deadline) if now < deadline => {
                let left = time_until(deadline, now);
                // The log's time may have been set back since the run was read.
                let left = left.min(run.wait());
                let pause = if run.list().is_some() {
                    left.min(LIST_CHECK_INTERVAL)
                } else {
                    left
                };
                self.wait(pause, collection.stamp()).await?;
                Ok(NextStep::Continue)
            }
            Some(_passed) => {
                let requests = self.collector.requests(term).await?;
                let scope = requests.scope();
                let always_untagged = self.collector.settings.untagged;
                let until = requests
                    .open
                    .iter()
                    .filter(|request| request.untagged || always_untagged)
                    .map(|request| request.at)
                    .max();
                drop(requests);

                self.reap(&collection, scope.as_ref(), until).await?;
                Ok(NextStep::Continue)
            }
        }
    }

    pub(super) fn check_cancelled(&self) -> Result<(), StopReason> {
        if self.cancelled.is_cancelled() {
            return Err(StopReason::Cancelled);
        }
        Ok(())
    }

    /// Waits for `time`, or until an eviction or an immediate run is due. Fails if this node loses the lead.
    async fn wait(&mut self, time: Duration, stamp: CollectionStamp) -> Result<(), StopReason> {
        let deadline = Instant::now() + time;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() || self.is_eviction_due() || self.is_immediate_due(stamp.term).await?
            {
                return Ok(());
            }

            if let Some(progress) = &self.progress {
                progress.report();
            }
            let pause = sleep(left.min(LEAD_CHECK_INTERVAL));
            let pause = self.cancelled.clone().run_until_cancelled_owned(pause);
            self.surveying_during(stamp.term, pause).await?;

            self.check_cancelled()?;
            if !self.collector.is_unchanged(stamp).await {
                return Err(StopReason::NotLeading);
            }
        }
    }

    /// Begins a run. With a `scope`, the run serves the open requests, and condemns only their objects.
    async fn condemn(
        &mut self,
        collection: &CollectionState,
        scope: Option<BTreeSet<u64>>,
    ) -> Result<NextStep, StopReason> {
        self.store.prove_fences().await?;
        self.report.marking();

        if scope.is_none() {
            // A scheduled run must not inherit `untagged` from a request: that option applies only to the request's scope.
            self.settings.untagged = self.collector.settings.untagged;
        }
        // Two runs have lost their list. If that happened in each wait, nothing would be freed, so this run does without one.
        if self.lost_lists > 1 {
            self.reduced_limit = Some(self.limit_without_list().await?);
        }

        let marked = self.mark_trees(scope.as_ref()).await?;
        self.repair(&marked.damaged).await?;
        let Some(version) = self
            .begin_run(collection.term(), &marked, Duration::MAX)
            .await?
        else {
            return Ok(NextStep::Continue);
        };

        if marked.unneeded.is_empty() {
            self.report.nothing_to_collect();
            self.report.held(marked.held);
        }

        if scope.is_some() {
            let keys = marked.unneeded.iter().map(UnneededObject::key).collect();
            self.record_run(collection.term(), version, keys, marked.has_more)
                .await?;
        } else if marked.unneeded.is_empty() {
            return Ok(NextStep::Done);
        }
        Ok(NextStep::Continue)
    }

    /// Marks the garbage for a run. If some of `scope` is older than the grace period, a second mark adds its younger
    /// objects: they are old enough after the wait, and would otherwise need a run and a wait of their own.
    pub(super) async fn mark_trees(
        &mut self,
        scope: Option<&BTreeSet<u64>>,
    ) -> Result<MarkResult, StopReason> {
        let extent = MarkExtent::Trees(scope);
        let past_grace = self.mark(None, extent, false).await?;

        let found = past_grace.unneeded.len();
        let covers_scope = scope.is_none_or(|keys| keys.len() == found);
        if found == 0 || covers_scope {
            return Ok(past_grace);
        }

        // A result can name a million objects, so do not hold two.
        drop(past_grace);
        self.mark(None, extent, true).await
    }

    /// Condemns and reports the result of a mark, which may be empty. Returns as [`announce`](Self::announce) does.
    pub(super) async fn begin_run(
        &mut self,
        term: u64,
        marked: &MarkResult,
        longest_wait: Duration,
    ) -> Result<Option<u64>, StopReason> {
        let garbage = Garbage {
            objects: marked
                .unneeded
                .iter()
                .map(|unneeded| &unneeded.object)
                .collect(),
            bytes: marked.bytes(),
            wait: self.wait_of_run(longest_wait),
        };
        let Some(version) = self.announce(term, &garbage).await? else {
            return Ok(None);
        };

        Box::pin(self.notes().missing_tags(marked)).await;
        self.report.marked(marked);
        self.report.set_backlog(marked.has_more);
        if marked.unneeded.is_empty() {
            remove_emptied(&*self.store, &marked.emptied).await;
        } else {
            self.report.condemned(marked.unneeded.len(), garbage.wait);
        }
        Ok(Some(version))
    }

    /// Repairs torn links whose only possible content is known. Links that were repaired or deleted in between are left
    /// alone.
    async fn repair(&self, damaged: &[DamagedEntry]) -> Result<(), StopReason> {
        let Collector { lease, state, .. } = &self.collector;
        let Some(epoch) = lease.epoch() else {
            return Err(StopReason::NotLeading);
        };
        let is_held = || lease.epoch() == Some(epoch);
        let token = FencingToken {
            epoch: state.store_epoch(epoch),
            is_held: &is_held,
        };

        for repair in damaged.iter().filter_map(|entry| entry.repair.as_ref()) {
            match self.store.get(&repair.path, layout::LINK_LIMIT).await {
                Ok(content) if layout::link_target(&content).is_none() => {}
                Err(StoreError::TooLarge { .. }) => {}
                Ok(_) | Err(StoreError::NotFound(_)) => continue,
                Err(error) => return Err(error.into()),
            }

            match self
                .store
                .put_fenced(token, vec![repair.clone().into()])
                .await
            {
                Err(error) if error.is_write_refused() => break,
                written => written?,
            }
            tracing::warn!(link = %repair.path, "garbage collection: repaired a torn link");
        }
        Ok(())
    }

    /// Marks with the settings of this run. `any_age` ignores the grace period.
    pub(super) async fn mark(
        &mut self,
        only: Option<&dyn ObjectFilter>,
        extent: MarkExtent<'_>,
        any_age: bool,
    ) -> Result<MarkResult, StopReason> {
        // The marks that begin a collection migrate. The later ones only confirm its objects.
        if only.is_none() {
            self.collector.backend.migrate().await;
        }

        let evictor = self.collector.evictor.clone();
        let grace = self.settings.grace;
        let limit = match self.reduced_limit {
            Some(reduced) if only.is_none() => reduced,
            _ => MOST_LISTED,
        };
        let policy = MarkPolicy {
            untagged: self.settings.untagged,
            grace: if any_age { Duration::ZERO } else { grace },
            now: SystemTime::from(self.collector.metadata.now_for_ages().await?),
            only,
            limit,
            mirrors: evictor.repositories(),
            periods: self.collector.backend.hold_periods(),
            unsaved_uses: &evictor.content.pulls.unsaved_uses(),
            journal: Some(&evictor.content.backend.journal),
            may_be_empty: !evictor.is_directory(),
        };

        for _ in 1..MARK_ATTEMPTS {
            match self.mark_by(&policy, extent).await {
                // No client has pushed an image yet.
                Err(StopReason::Collect(CollectError::Refused {
                    refusal: CollectRefusal::MissingDirectory,
                    ..
                })) if only.is_none() && !exists(&*self.store, &layout::blobs()).await? => {
                    return Ok(MarkResult::default());
                }
                // A bucket may list a directory for a while after its last object has gone, and its first blob precedes its link.
                Err(StopReason::Collect(CollectError::Refused {
                    refusal: CollectRefusal::DanglingPath | CollectRefusal::NoRepositories,
                    ..
                })) if policy.may_be_empty => sleep(MARK_PAUSE).await,
                marked => return marked,
            }
        }
        self.mark_by(&policy, extent).await
    }

    pub(super) async fn mark_by(
        &mut self,
        policy: &MarkPolicy<'_>,
        extent: MarkExtent<'_>,
    ) -> Result<MarkResult, StopReason> {
        let marking = crate::mark(&*self.store, &mut self.inventory, policy, extent);
        let marking = Box::pin(marking);
        if let Some(marked) = self.cancelled.run_until_cancelled(marking).await {
            return Ok(marked?);
        }

        // An interrupted mark leaves an incomplete inventory.
        self.inventory = Inventory::default();
        Err(StopReason::Cancelled)
    }

    pub(super) async fn finish(&self, collection: &CollectionState) -> Result<(), StopReason> {
        self.end_run(collection).await?;
        self.report.finished();
        Ok(())
    }

    /// Finishes the run. Objects that are still condemned are kept.
    pub(super) async fn end_run(&self, collection: &CollectionState) -> Result<(), StopReason> {
        let term = collection.term();
        let version = collection.version();
        let finish = CollectCommand::Finish { term, version };
        match self.collector.state.propose(finish).await? {
            CollectOutcome::Finished => {}
            _fenced => return Err(StopReason::NotLeading),
        }

        if collection.list().is_some() {
            // If this fails, the next list replaces the file.
            let _best_effort = self.store.remove_files(&[layout::own::CONDEMNED]).await;
        }
        Ok(())
    }
}

/// Zero if the deadline has passed.
pub(super) fn time_until(deadline: Timestamp, now: Timestamp) -> Duration {
    Duration::from_millis(deadline.0.saturating_sub(now.0))
}

pub(super) fn objects_of(unneeded: &[UnneededObject]) -> Vec<GcObject> {
    unneeded
        .iter()
        .map(|unneeded| unneeded.object.clone())
        .collect()
}
