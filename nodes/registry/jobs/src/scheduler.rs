//! Runs a [`Job`] when it is due or requested, on the node that leads the garbage collection.
//!
//! Every node schedules every job. Two nodes may both believe to lead, so a job must be safe to run twice at a time.

use std::convert::Infallible;
use std::time::Duration;

use roadstead_content::{CollectionTracker, RegistryError};
use roadstead_garbage::CollectError;
use roadstead_metadata_client::{Lease, Unavailable};
use roadstead_storage_driver::StoreError;
use roadstead_verify::VerifyError;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::{Instrument as _, Span};

/// Interval of the check whether a job is due.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Interval of the check whether this node still leads, during a run that [stops itself](Schedule::stops_itself).
const LEAD_CHECK_INTERVAL: Duration = Duration::from_mins(1);

/// The reason why a job or a command ended early.
#[derive(Debug, thiserror::Error)]
pub enum StopReason {
    /// Or this node has no lease.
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
    Verify(#[from] VerifyError),
}

/// The times of a job. No delay is longer than `interval`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Schedule {
    /// `None`: only on request.
    pub(crate) interval: Option<Duration>,
    pub(crate) first_delay: Duration,
    /// The delay if another node leads when the job is due.
    pub(crate) standby_delay: Duration,
    pub(crate) retry_delay: Duration,
    /// After a failure, requests wait for this time, too.
    pub(crate) failure_pause: Duration,
    /// A run is not dropped at the drain: it watches [`Turn::stop`], and saves its position.
    pub(crate) stops_itself: bool,
}

impl Schedule {
    /// A delay that stands for the whole interval.
    pub(crate) const INTERVAL: Duration = Duration::MAX;

    /// The defaults: each delay is a minute.
    pub(crate) fn every(interval: Option<Duration>) -> Self {
        let minute = Duration::from_mins(1);
        Self {
            interval,
            first_delay: minute,
            standby_delay: minute,
            retry_delay: minute,
            failure_pause: Duration::ZERO,
            stops_itself: false,
        }
    }

    fn due_after(&self, delay: Duration) -> Option<Instant> {
        Some(Instant::now() + delay.min(self.interval?))
    }
}

/// The delay until the next run; `None` leaves its time as it is.
pub(crate) type NextRun = Result<Option<Duration>, StopReason>;

/// Receives the output of a requested run line by line. Its reader may be gone.
pub(crate) type Output = mpsc::UnboundedSender<String>;

/// A run at the leading node.
pub(crate) struct Turn<'a, C> {
    pub(crate) request: Option<(&'a C, &'a Output)>,
    /// The run is requested, or its time has come.
    pub(crate) is_due: bool,
    /// The epoch of this node's lease.
    pub(crate) epoch: u64,
    /// Cancelled at the drain. For a job that stops itself, also when the lead is lost.
    pub(crate) stop: &'a CancellationToken,
}

pub(crate) trait Job: Send {
    /// For messages.
    const NAME: &str;

    /// What an operator can request.
    type Command: Send + Sync;

    fn schedule(&self) -> Schedule;

    /// Called at every node before each check. Returns whether there is work that cannot wait until the job is due.
    fn poll(&mut self) -> impl Future<Output = bool> + Send {
        async { false }
    }

    /// Ends when the next check should not wait for its time.
    fn woken(&mut self) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }

    fn run(&mut self, turn: Turn<'_, Self::Command>) -> impl Future<Output = NextRun> + Send;

    /// Called in place of `run` if another node leads.
    fn stand_by(&mut self) {}

    /// Counts a failure. The scheduler logs it.
    fn failed(&mut self);
}

#[derive(Debug)]
pub(crate) struct Request<C> {
    command: C,
    output: Output,
    result: oneshot::Sender<Result<(), StopReason>>,
    /// Of the requester, whom the audit lines of the run name.
    span: Span,
}

/// Takes requests for a job. One may wait for the present run.
#[derive(Debug, Clone)]
pub(crate) struct Queue<C>(mpsc::Sender<Request<C>>);

pub(crate) type Requests<C> = mpsc::Receiver<Request<C>>;

pub(crate) fn queue<C>() -> (Queue<C>, Requests<C>) {
    let (sender, requests) = mpsc::channel(1);
    (Queue(sender), requests)
}

impl<C> Queue<C> {
    /// Waits for the end of the requested run. Fails with the text `if_full` if another request waits.
    pub(crate) async fn submit(
        &self,
        command: C,
        output: Output,
        if_full: &str,
    ) -> Result<(), StopReason> {
        let (result, ended) = oneshot::channel();
        let request = Request {
            command,
            output,
            result,
            span: Span::current(),
        };
        if let Err(TrySendError::Full(_)) = self.0.try_send(request) {
            return Err(StopReason::Other(if_full.to_owned()));
        }
        ended.await.unwrap_or(Err(StopReason::Stopping))
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Scheduler {
    pub(crate) lease: Lease,
    pub(crate) collection: CollectionTracker,
    pub(crate) drain: CancellationToken,
}

impl Scheduler {
    /// Runs the job until the drain.
    pub(crate) async fn run<J: Job>(self, mut job: J, mut requests: Requests<J::Command>) {
        let schedule = job.schedule();
        let mut due = schedule.due_after(schedule.first_delay);
        let mut last_failure = None;
        loop {
            let waiting = async {
                let request = tokio::select! {
                    Some(request) = requests.recv() => Some(request),
                    () = job.woken() => None,
                    () = sleep(CHECK_INTERVAL) => None,
                };
                (request, job.poll().await)
            };
            let Some((request, has_work)) = self.drain.run_until_cancelled(waiting).await else {
                return;
            };
            let is_due = request.is_some() || due.is_some_and(|due| due <= Instant::now());
            if !is_due && !has_work {
                continue;
            }
            let span = request
                .as_ref()
                .map_or_else(Span::none, |it| it.span.clone());
            let next = Box::pin(self.take_turn(&mut job, request.as_ref(), is_due))
                .instrument(span)
                .await;
            let mut has_failed = false;
            match &next {
                _ if request.is_some() => {}
                Ok(None) | Err(StopReason::NotLeading | StopReason::Stopping) => {}
                Ok(Some(delay)) => (due, last_failure) = (schedule.due_after(*delay), None),
                Err(StopReason::Cancelled) => due = schedule.due_after(Schedule::INTERVAL),
                Err(reason) => {
                    job.failed();
                    let failure = reason.to_string();
                    if last_failure.as_ref() != Some(&failure) {
                        tracing::error!("{} failed, and will be tried again: {failure}", J::NAME);
                    }
                    (last_failure, has_failed) = (Some(failure), true);
                }
            }
            if let Some(request) = request {
                let _requester_gone = request.result.send(next.map(drop));
            }
            if has_failed {
                let pause = sleep(schedule.failure_pause);
                self.drain.run_until_cancelled(pause).await;
                due = schedule.due_after(schedule.retry_delay);
            }
        }
    }

    async fn take_turn<J: Job>(
        &self,
        job: &mut J,
        request: Option<&Request<J::Command>>,
        is_due: bool,
    ) -> NextRun {
        let (schedule, stop) = (job.schedule(), self.drain.child_token());
        let epoch = self.lease.epoch().ok_or(StopReason::NotLeading)?;
        let leads = stop.run_until_cancelled(self.collection.may_lead(epoch));
        let leads = match leads.await.ok_or(StopReason::Stopping)? {
            // As in `watch_lead`; a failure would cost the long delay of such a job.
            Err(_unknown) if schedule.stops_itself => false,
            leads => leads?,
        };
        if !leads {
            job.stand_by();
            // A due run is the leader's matter; a request has to be sent there.
            return match request {
                None => Ok(is_due.then_some(schedule.standby_delay)),
                Some(_) => Err(StopReason::NotLeading),
            };
        }
        let running = job.run(Turn {
            request: request.map(|request| (&request.command, &request.output)),
            is_due,
            epoch,
            stop: &stop,
        });
        tokio::select! {
            next = running => next,
            () = stop.cancelled(), if !schedule.stops_itself => Err(StopReason::Stopping),
            never = self.watch_lead(&stop), if schedule.stops_itself => match never {},
        }
    }

    async fn watch_lead(&self, stop: &CancellationToken) -> Infallible {
        loop {
            sleep(LEAD_CHECK_INTERVAL).await;
            if !self.collection.is_leader(&self.lease).await {
                stop.cancel();
            }
        }
    }
}

#[cfg(test)]
mod tests;
