//! Delivers the events of a queue to its endpoint: in order, each until the endpoint accepts it.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http::StatusCode;
use roadstead_http_client::RequestError;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::outbox::{Outbox, Position, QueuedEvent};
use crate::stats::EndpointCounters;

/// Sends an envelope once. Has a time limit of its own.
#[async_trait]
pub(crate) trait DeliveryTarget: Send + Sync {
    async fn attempt(&self, envelope: Bytes) -> Result<StatusCode, RequestError>;
}

/// Delivers the events of one queue.
pub(crate) struct Deliverer {
    pub(crate) queue: usize,
    pub(crate) outbox: Outbox,
    pub(crate) endpoint: Arc<dyn DeliveryTarget>,
    pub(crate) tally: Arc<EndpointCounters>,
    pub(crate) retries: RetrySchedule,
    /// Time limit for a running attempt after the drain has begun.
    pub(crate) grace: Duration,
}

impl Deliverer {
    /// Runs until the drain, or until the outbox is closed.
    pub(crate) async fn run(mut self, drain: CancellationToken) {
        let mut position = Position::default();
        loop {
            let next = self.outbox.next(self.queue, position);
            let Some(Some(waiting)) = drain.run_until_cancelled(next).await else {
                return;
            };
            for event in waiting {
                let after = event.position.after();
                if self.deliver(event, &drain).await == Delivery::Interrupted {
                    return;
                }
                position = after;
            }
        }
    }

    /// Repeats an event until the endpoint accepts it, or until it is dropped from a full queue.
    async fn deliver(&mut self, event: QueuedEvent, drain: &CancellationToken) -> Delivery {
        loop {
            let wait = self.retries.wait();
            if drain.run_until_cancelled(wait).await.is_none() || drain.is_cancelled() {
                return Delivery::Interrupted;
            }
            if self.outbox.is_dropped(self.queue, event.position) {
                return Delivery::Done;
            }
            let attempt = self.endpoint.attempt(event.envelope.clone());
            let outcome = tokio::select! {
                outcome = attempt => outcome,
                () = after(drain, self.grace) => return Delivery::Interrupted,
            };
            if self.account(outcome) {
                self.outbox.delivered(self.queue, event.position).await;
                return Delivery::Done;
            }
        }
    }

    /// Counts and logs an outcome. Returns whether the endpoint accepted the event.
    fn account(&mut self, outcome: Result<StatusCode, RequestError>) -> bool {
        let reason: Box<dyn fmt::Display> = match outcome {
            Ok(status) if self.tally.answered(status) => {
                if let failures @ 1.. = self.retries.succeeded() {
                    tracing::info!(
                        endpoint = self.tally.name(),
                        failures,
                        "notifications: delivery succeeded again"
                    );
                }
                return true;
            }
            Ok(status) => Box::new(status),
            Err(error) => {
                self.tally.update(|metrics| metrics.errors += 1);
                Box::new(error)
            }
        };
        let failures = self.retries.failed();
        // An endpoint may be down for days: log only each power of two.
        if failures.is_power_of_two() {
            tracing::warn!(
                endpoint = self.tally.name(), failures, %reason,
                "notifications: delivery failed; retrying"
            );
        }
        false
    }
}

async fn after(drain: &CancellationToken, grace: Duration) {
    drain.cancelled().await;
    tokio::time::sleep(grace).await;
}

#[derive(Debug, PartialEq, Eq)]
enum Delivery {
    Done,
    Interrupted,
}

/// The retry schedule of the CNCF registry: at once, until there are `threshold` failures in a row, and from then on with a
/// backoff, until an attempt succeeds.
#[derive(Debug)]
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

#[cfg(test)]
mod tests;
