//! Delivers the events of a queue to its endpoint: in order, each until the endpoint accepts it or it is set aside.

mod lane;
mod lookahead;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http::StatusCode;
use roadstead_http_client::RequestError;
use roadstead_util::{Backoff, Clock, Worker};
use serde_json::Value;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::event::is_expired;
use crate::outbox::{Outbox, Position, QueuedEvent};
use crate::stats::EndpointCounters;
use lookahead::{Attempts, Lookahead, Verdict};

pub(crate) use lane::Lane;

/// Pauses between rounds of retries. The first is short, for an event that only met a bad moment.
const ROUNDS: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_hours(1));

/// A round ends after this many failures, so that a long queue does not flood the endpoint. The next one continues there.
const FAILURES_OF_A_ROUND: u32 = 100;

/// Sends an envelope once. Has a time limit of its own.
#[async_trait]
pub(crate) trait DeliveryTarget: Send + Sync {
    async fn attempt(&self, envelope: Bytes) -> Result<StatusCode, RequestError>;
}

/// Delivers the events of one queue.
#[derive(Clone)]
pub(crate) struct Deliverer {
    pub(crate) queue: usize,
    /// The queue of the events that are set aside.
    pub(crate) aside: usize,
    pub(crate) lane: Lane,
    pub(crate) outbox: Outbox,
    pub(crate) endpoint: Arc<dyn DeliveryTarget>,
    pub(crate) tally: Arc<EndpointCounters>,
    pub(crate) retries: RetrySchedule,
    /// Whether a refused event holds back the later ones until it is accepted.
    pub(crate) is_ordered: bool,
    /// Time limit for a running attempt after the drain has begun.
    pub(crate) grace: Duration,
    pub(crate) clock: Clock,
}

impl Deliverer {
    /// Runs until the drain, or until the outbox is closed.
    pub(crate) async fn run(mut self, drain: CancellationToken) {
        let (mut position, mut ahead) = (Position::default(), Lookahead::default());
        let failure = format!(
            "notifications for the endpoint {} wait, since their delivery fails",
            self.tally.name
        );
        let worker = Worker::new("notifications", failure);

        loop {
            let next = self.outbox.next(self.queue, position);
            let Some(Some(waiting)) = drain.run_until_cancelled(next).await else {
                return;
            };
            for event in waiting {
                let after = event.position.after();
                if self
                    .deliver(&event, &mut ahead, &worker, &drain)
                    .await
                    .is_none()
                {
                    return;
                }
                worker.succeeded();
                self.lane.first_has_left();
                position = after;
            }
        }
    }

    /// Repeats an event until the endpoint accepts it, or until it leaves the queue otherwise. `None` if it is interrupted.
    async fn deliver(
        &mut self,
        event: &QueuedEvent,
        ahead: &mut Lookahead,
        worker: &Worker,
        drain: &CancellationToken,
    ) -> Option<()> {
        if ahead.is_delivered(event.position) {
            self.outbox.delivered(self.queue, event.position).await;
            return Some(());
        }
        let mut attempts = Attempts::new(event.position);
        loop {
            drain.run_until_cancelled(self.retries.wait()).await?;
            drain
                .run_until_cancelled(self.lane.wait_for_turn(&self.outbox))
                .await?;
            if self.outbox.is_dropped(self.queue, event.position) {
                return Some(());
            }
            let Err(reason) = self.attempt(event, drain).await? else {
                self.succeeded();
                ahead.first_accepted(&attempts);
                self.outbox.delivered(self.queue, event.position).await;
                return Some(());
            };
            self.failed(&reason);
            worker.failed(&reason);
            self.lane.attempt_failed();
            if self.is_ordered {
                continue;
            }
            match ahead.failed(&mut attempts) {
                Verdict::Retry => {}
                // At once after the failure, so that the endpoint hardly recovers between the two.
                Verdict::Probe => {
                    if let Some(probe) = self.probe(ahead, &mut attempts).await
                        && self.attempt(&probe, drain).await?.is_ok()
                    {
                        self.retries.succeeded();
                        ahead.probe_accepted(&mut attempts, probe.position);
                    } else {
                        self.lane.first_is_stuck();
                    }
                }
                Verdict::SetAside => {
                    if self.set_aside(event, &reason).await {
                        self.retries.succeeded();
                        ahead.first_set_aside();
                        return Some(());
                    }
                }
            }
        }
    }

    /// A later event to try, if there is one.
    async fn probe(&self, ahead: &Lookahead, attempts: &mut Attempts) -> Option<QueuedEvent> {
        let extent = self.outbox.extent(self.queue).await?;
        let position = ahead.choose(attempts, extent.end)?;
        self.outbox.read(self.queue, position, 0).await?.pop()
    }

    /// Sends an event once, and counts the outcome. The error is the reason for the log. `None` if it is interrupted.
    async fn attempt(
        &self,
        event: &QueuedEvent,
        drain: &CancellationToken,
    ) -> Option<Result<(), String>> {
        if drain.is_cancelled() {
            return None;
        }
        let outcome = tokio::select! {
            outcome = self.endpoint.attempt(event.envelope.clone()) => outcome,
            () = after(drain, self.grace) => return None,
        };
        Some(match outcome {
            Ok(status) if self.tally.answered(status) => Ok(()),
            Ok(status) => Err(status.to_string()),
            Err(error) => {
                self.tally.update(|metrics| metrics.errors += 1);
                Err(error.to_string())
            }
        })
    }

    fn succeeded(&mut self) {
        if let failures @ 1.. = self.retries.succeeded() {
            tracing::debug!(target: "recovery", "delivered an event after failed attempts");
            tracing::info!(
                endpoint = self.tally.name,
                failures,
                "notifications: delivery succeeded again"
            );
        }
    }

    fn failed(&mut self, reason: &str) {
        let failures = self.retries.failed();
        // An endpoint may be down for days: log only each power of two.
        if failures.is_power_of_two() {
            tracing::warn!(
                endpoint = self.tally.name, failures, %reason,
                "notifications: delivery failed; retrying"
            );
        }
    }
}

async fn after(drain: &CancellationToken, grace: Duration) {
    drain.cancelled().await;
    tokio::time::sleep(grace).await;
}

/// The retry schedule of the CNCF registry: at once, until there are `threshold` failures in a row, and from then on with a
/// backoff, until an attempt succeeds.
#[derive(Debug, Clone)]
pub(crate) struct RetrySchedule {
    threshold: u32,
    backoff: Duration,
    failures: u32,
    failed: Option<Instant>,
}

impl RetrySchedule {
    pub(crate) fn new(threshold: u32, backoff: Duration) -> Self {
        Self {
            threshold,
            backoff,
            failures: 0,
            failed: None,
        }
    }

    async fn wait(&self) {
        if self.failures >= self.threshold
            && let Some(failed) = self.failed
        {
            tokio::time::sleep(self.backoff.saturating_sub(failed.elapsed())).await;
        }
    }

    fn failed(&mut self) -> u32 {
        self.failures = self.failures.saturating_add(1);
        self.failed = Some(Instant::now());
        self.failures
    }

    /// Returns the number of failures before it.
    fn succeeded(&mut self) -> u32 {
        self.failed = None;
        std::mem::take(&mut self.failures)
    }
}

/// Events that the endpoint refuses while it accepts others. They wait in a queue of their own, and are retried rarely.
impl Deliverer {
    /// Moves the first event of the queue aside. Returns false if the disk fails.
    async fn set_aside(&self, event: &QueuedEvent, reason: &str) -> bool {
        if !self.move_aside(self.queue, event).await {
            return false;
        }
        tracing::warn!(
            endpoint = self.tally.name, event = %summary(event), %reason,
            "notifications: set an event aside, since the endpoint refuses it but accepts later ones; it is retried for 7 days"
        );
        true
    }

    /// Runs until the drain, or until the outbox is closed.
    pub(crate) async fn retry_set_aside(self, drain: CancellationToken) {
        let mut pauses = ROUNDS;
        loop {
            let due = async {
                self.outbox.next(self.aside, Position::default()).await?;
                tokio::time::sleep(pauses.next_delay()).await;
                Some(())
            };
            let Some(Some(())) = drain.run_until_cancelled(due).await else {
                return;
            };
            if self.round(&drain).await == Some(0) {
                pauses.reset();
            }
        }
    }

    /// Tries each event once. Returns the number of failures, unless it is interrupted.
    async fn round(&self, drain: &CancellationToken) -> Option<u32> {
        let extent = self.outbox.extent(self.aside).await?;
        let (mut from, mut failures) = (extent.first(), 0);
        while from.sequence < extent.end && failures < FAILURES_OF_A_ROUND {
            let event = self.outbox.read(self.aside, from, 0).await?.pop()?;
            from = event.position.after();
            let (endpoint, summary) = (&self.tally.name, summary(&event));
            match self.attempt(&event, drain).await? {
                Ok(()) => tracing::info!(
                    endpoint, event = %summary,
                    "notifications: delivered an event that was set aside"
                ),
                Err(reason) if !self.is_ordered && is_expired(&event.envelope, (self.clock)()) => {
                    self.tally.update(|metrics| metrics.dropped += 1);
                    tracing::error!(
                        endpoint, event = %summary, %reason,
                        "notifications: dropped an event that was set aside; the endpoint still refuses it after 7 days"
                    );
                }
                Err(_still_refused) => {
                    failures += 1;
                    let is_alone = extent.end - extent.head == 1;
                    if !is_alone && !self.move_aside(self.aside, &event).await {
                        return None;
                    }
                    continue;
                }
            }
            self.outbox.delivered(self.aside, event.position).await;
        }
        Some(failures)
    }

    /// Moves the first event of a queue to the end of those that are set aside.
    async fn move_aside(&self, queue: usize, event: &QueuedEvent) -> bool {
        let added = self.outbox.add(vec![self.aside], event.envelope.clone());
        let is_added = added.await.is_ok();
        if is_added {
            self.outbox.delivered(queue, event.position).await;
        }
        is_added
    }
}

/// The facts of an envelope that identify its event for an operator.
fn summary(event: &QueuedEvent) -> String {
    let envelope: Value = serde_json::from_slice(&event.envelope).unwrap_or_default();
    let field = |name: &str| envelope.pointer(&format!("/events/0/{name}"))?.as_str();
    let shown = [
        "id",
        "action",
        "target/repository",
        "target/tag",
        "target/digest",
    ];
    let shown: Vec<&str> = shown.into_iter().filter_map(field).collect();
    shown.join(" ")
}

#[cfg(test)]
mod tests;
