//! Events that the endpoint refuses while it accepts others. They wait in a queue of their own, and are retried rarely.

use std::time::Duration;

use roadstead_util::Backoff;
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use super::Deliverer;
use crate::event::is_expired;
use crate::outbox::{Position, QueuedEvent};

/// Pauses between rounds of retries. The first is short, for an event that only met a bad moment.
const ROUNDS: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_hours(1));

/// A round ends after this many failures, so that a long queue does not flood the endpoint. The next one continues there.
const FAILURES_OF_A_ROUND: u32 = 100;

impl Deliverer {
    /// Moves the first event of the queue aside. Returns false if the disk fails.
    pub(super) async fn set_aside(&self, event: &QueuedEvent, reason: &str) -> bool {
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
