//! Runs a [`Job`] when it is due, on the node that leads the garbage collection.
//!
//! Every node schedules every job. Two nodes may both believe that they lead, so a job must be safe to run twice at a time.

mod stored;

use std::convert::Infallible;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use roadstead_content::{Backend, CollectionTracker, RegistryError};
use roadstead_metadata_client::Unavailable;
use roadstead_repository::CollectError;
use roadstead_storage_driver::StoreError;
use roadstead_storage_state::StorageState;
use roadstead_util::{Alarm, Problem, Problems, Severity, Worker};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use stored::StoredSchedule;

/// Interval of the check whether a job is due.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Interval of the check whether this node still leads, during a run that [stops itself](Schedule::stops_itself).
const LEAD_CHECK_INTERVAL: Duration = Duration::from_mins(1);

/// The reason why a job or a command ended early.
#[derive(Debug, thiserror::Error)]
pub enum StopReason {
    /// Another node leads, this node has no lease, or the metadata service cannot say which node leads.
    #[error("another node leads the collection")]
    NotLeading,
    #[error("the registry is stopping")]
    Stopping,
    #[error("the collection was cancelled")]
    Cancelled,
    #[error("{0} objects still exist after their removal")]
    NotRemoved(usize),
    /// A refusal, or a failure in another process.
    #[error("{0}")]
    Other(String),
    #[error(transparent)]
    Metadata(#[from] Unavailable),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Collect(#[from] CollectError),
    #[error(transparent)]
    Registry(#[from] RegistryError),
    #[error(transparent)]
    Failed(Box<dyn Error + Send + Sync>),
}

impl StopReason {
    pub fn failed(error: impl Error + Send + Sync + 'static) -> Self {
        Self::Failed(Box::new(error))
    }
}

/// The times of a job. No delay is longer than `interval`.
#[derive(Debug, Clone, Copy)]
pub struct Schedule {
    /// `None` if the job runs only on request.
    pub interval: Option<Duration>,
    pub first_delay: Duration,
    /// The file in which a cluster keeps the time of the last run. Without one, each new leader runs the job.
    pub stored_as: Option<&'static str>,
    /// The delay if another node leads when the job is due.
    pub standby_delay: Duration,
    pub retry_delay: Duration,
    /// A run without [progress](JobProgress) for this time is a problem.
    pub overdue_after: Duration,
    /// The pause after a failure. Unlike `retry_delay`, it also delays requested runs.
    pub failure_pause: Duration,
    /// If set, the scheduler does not drop a run at shutdown. The run watches [`Turn::stop`], and saves its position.
    pub stops_itself: bool,
}

impl Schedule {
    /// A delay that stands for the whole interval.
    pub const INTERVAL: Duration = Duration::MAX;

    /// A schedule with this interval, and the usual delays.
    pub fn every(interval: Option<Duration>) -> Self {
        let minute = Duration::from_mins(1);
        Self {
            interval,
            first_delay: minute,
            stored_as: None,
            standby_delay: minute,
            // Short enough that a failure leaves Status within a minute after its cause has ended.
            retry_delay: minute / 2,
            overdue_after: Duration::from_hours(24),
            failure_pause: Duration::ZERO,
            stops_itself: false,
        }
    }

    /// The time after `delay`, but at most one interval from now. `None` for a job that runs only on request.
    fn due_after(&self, delay: Duration) -> Option<Instant> {
        let interval = self.interval?;
        Some(Instant::now() + delay.min(interval))
    }
}

/// The delay until a job's next run; `None` keeps the time that is already scheduled.
pub type NextRun = Result<Option<Duration>, StopReason>;

/// The context of one run of a job at the leading node.
#[derive(Debug)]
pub struct Turn<'a> {
    /// `false` if the job runs ahead of its schedule, because [`Job::poll`] has found work.
    pub is_due: bool,
    /// The epoch of this node's lease.
    pub epoch: u64,
    /// Cancelled at the drain. For a job that stops itself, also when the lead is lost.
    pub stop: &'a CancellationToken,
    pub progress: &'a JobProgress,
}

/// Lets a run that lasts for days show that it is healthy. The scheduler itself reports the end of a run.
#[derive(Debug, Clone)]
pub struct JobProgress {
    worker: Worker,
    failure: Alarm,
}

impl JobProgress {
    /// Restarts the time after which the run is overdue, and clears the failure of an earlier run.
    pub fn report(&self) {
        self.worker.made_progress();
        self.failure.clear();
    }
}

/// The state of the storage for which the scheduler lets a job wait. A run that is due meanwhile begins afterwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Needs {
    Nothing,
    /// Writes are switched on, and the storage has no outage. It may be full, since some jobs make room.
    Writes,
    /// The same for scheduled runs. A run for which [`Job::poll`] has found work begins anyway, and tells its client why it fails.
    WritesUnlessRequested,
}

pub trait Job: Send {
    /// The job's name in logs, metrics and Status.
    const NAME: &str;

    /// Whether the job reports its failures in Status itself. If not, the scheduler shows a failure there until a run succeeds.
    const HAS_OWN_STATUS: bool = false;

    const NEEDS: Needs;

    /// Its interval may change with the policy, unless the schedule is stored.
    fn schedule(&self) -> Schedule;

    /// Called at every node before each check. Returns whether there is work that cannot wait until the job is due.
    fn poll(&mut self) -> impl Future<Output = bool> + Send {
        async { false }
    }

    /// Completes when the scheduler should check the job at once, without waiting for the next periodic check.
    fn woken(&mut self) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }

    fn run(&mut self, turn: Turn<'_>) -> impl Future<Output = NextRun> + Send;

    /// Called in place of `run` if another node leads.
    fn stand_by(&mut self) {}

    /// Called in place of `run` if the stored schedule says that the job is not due, even if its last run here has failed.
    fn not_due(&mut self) {}

    /// Counts a failure. The scheduler logs it.
    fn failed(&mut self);
}

#[derive(Debug, Clone)]
pub struct Scheduler {
    pub storage: StorageState,
    pub collection: CollectionTracker,
    pub drain: CancellationToken,
    pub problems: Problems,
}

impl Scheduler {
    pub fn of(backend: &Backend, drain: CancellationToken) -> Self {
        Self {
            storage: backend.storage.clone(),
            collection: backend.collection.clone(),
            drain,
            problems: backend.health().problems.clone(),
        }
    }

    /// Runs the job whenever it is due, until the server shuts down.
    pub async fn run<J: Job>(self, mut job: J) {
        let mut schedule = job.schedule();
        let stored = self.stored_schedule(&schedule);
        let first_delay = match stored {
            // The stored schedule may say that the job is due sooner, so it is read early.
            Some(_) => schedule.first_delay.min(schedule.standby_delay),
            None => schedule.first_delay,
        };
        let mut due = schedule.due_after(first_delay);

        let progress = JobProgress {
            worker: Worker::new(J::NAME, "").overdue_after(schedule.overdue_after),
            failure: Alarm::default(),
        };
        let mut logged_failure = None;
        let mut last_turn_epoch = None;
        // Creates the job's series in the metric, so that it exists before the first failure.
        self.problems.set(J::NAME, 0, "");

        loop {
            let waiting = async {
                let _or_elapsed = timeout(CHECK_INTERVAL, job.woken()).await;
                job.poll().await
            };
            let Some(has_work) = self.drain.run_until_cancelled(waiting).await else {
                return;
            };

            if job.schedule().interval != schedule.interval {
                schedule = job.schedule();
                due = schedule.due_after(schedule.first_delay);
            }

            // The lead ends with the lease, and the next leader reports whether the job fails. This node may never get
            // another turn, if the job runs only on request.
            let epoch = self.storage.lease.epoch();
            if epoch.is_some() && epoch != last_turn_epoch {
                progress.failure.clear();
            }

            let is_due = due.is_some_and(|due| due <= Instant::now());
            if !is_due && !has_work {
                continue;
            }

            last_turn_epoch = epoch;
            let turn =
                Box::pin(self.take_turn(&mut job, is_due, has_work, stored.as_ref(), &progress));
            match progress.worker.timed(turn).await {
                Ok(None) => progress.report(),
                Ok(Some(delay)) => {
                    progress.report();
                    logged_failure = None;
                    due = schedule.due_after(delay);
                }
                // From now on, the next leader reports whether the job fails.
                Err(StopReason::NotLeading | StopReason::Stopping) => progress.failure.clear(),
                Err(StopReason::Cancelled) => {
                    progress.report();
                    due = schedule.due_after(Schedule::INTERVAL);
                }
                Err(reason) => {
                    job.failed();
                    let failure = reason.to_string();
                    if logged_failure.as_ref() != Some(&failure) {
                        tracing::error!("{} failed, and will be tried again: {failure}", J::NAME);
                    }

                    // An unavailable metadata service has its own entry in Status.
                    if !J::HAS_OWN_STATUS && !matches!(reason, StopReason::Metadata(_)) {
                        let sentence = format!("The last run of {} failed: {failure}", J::NAME);
                        let problem = Problem::new(Severity::Symptom, J::NAME, sentence);
                        progress.failure.raise(problem);
                    }
                    logged_failure = Some(failure);

                    let pause = sleep(schedule.failure_pause);
                    self.drain.run_until_cancelled(pause).await;
                    tracing::debug!(target: "recovery", "scheduled a failed job again");
                    due = schedule.due_after(schedule.retry_delay);
                }
            }
        }
    }

    /// The schedule that the nodes of a cluster share through the storage, if the job needs one.
    fn stored_schedule(&self, schedule: &Schedule) -> Option<StoredSchedule> {
        let file = schedule.stored_as?;
        // A single registry counts its intervals from its own start.
        if self.storage.lease.is_single_registry() {
            return None;
        }

        let interval = schedule.interval?;
        // With such a short interval, each new leader soon runs the job anyway.
        if interval <= schedule.standby_delay {
            return None;
        }

        Some(StoredSchedule {
            store: Arc::clone(&self.storage.store),
            file,
            interval,
            first_run: schedule.due_after(schedule.first_delay)?,
        })
    }

    /// Runs the job once if this node leads.
    async fn take_turn<J: Job>(
        &self,
        job: &mut J,
        is_due: bool,
        has_work: bool,
        stored: Option<&StoredSchedule>,
        progress: &JobProgress,
    ) -> NextRun {
        let schedule = job.schedule();
        let stop = self.drain.child_token();

        let epoch = self.storage.lease.epoch().ok_or(StopReason::NotLeading)?;
        let asking = stop.run_until_cancelled(self.collection.may_lead(epoch));
        let answer = asking.await.ok_or(StopReason::Stopping)?;
        // Every node asks, not only the leader. So an unreachable metadata service is not a failed run: the job stays due.
        let leads = answer.map_err(|_unknown| StopReason::NotLeading)?;
        if !leads {
            job.stand_by();
            return Ok(is_due.then_some(schedule.standby_delay));
        }

        let may_run = J::NEEDS == Needs::Nothing || self.storage.writes().are_tried();
        let is_requested = has_work && J::NEEDS == Needs::WritesUnlessRequested;
        if !may_run && !is_requested {
            return Ok(None);
        }

        let turn = Turn {
            is_due: is_due && may_run,
            epoch,
            stop: &stop,
            progress,
        };
        let running = run_unless_early(job, turn, stored);
        tokio::select! {
            next = running => next,
            () = stop.cancelled(), if !schedule.stops_itself => Err(StopReason::Stopping),
            never = self.watch_lead(&stop), if schedule.stops_itself => match never {},
        }
    }

    /// Cancels `stop` when this node loses the lead. Never returns, so that the run can end by itself.
    async fn watch_lead(&self, stop: &CancellationToken) -> Infallible {
        loop {
            sleep(LEAD_CHECK_INTERVAL).await;
            if !self.collection.is_leader(&self.storage.lease).await {
                stop.cancel();
            }
        }
    }
}

/// Runs the job, unless the stored schedule says that it is not due yet: another leader may have run it since this process
/// set its timer.
async fn run_unless_early(
    job: &mut impl Job,
    turn: Turn<'_>,
    stored: Option<&StoredSchedule>,
) -> NextRun {
    if turn.is_due
        && let Some(stored) = stored
    {
        let left = stored.time_left().await;
        if !left.is_zero() {
            job.not_due();
            return Ok(Some(left));
        }
    }

    let next = job.run(turn).await;

    let waits_whole_interval = matches!(
        next,
        Ok(Some(Schedule::INTERVAL)) | Err(StopReason::Cancelled)
    );
    if waits_whole_interval && let Some(stored) = stored {
        stored.record_run().await;
    }
    next
}

#[cfg(test)]
mod tests;
