//! Decides when this node runs retention. One node does, the one that leads the garbage collection; two that both believe
//! to lead do the same work twice.

use std::time::Duration;

use roadstead_garbage::store_time;
use roadstead_metadata_client::Timestamp;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::Retention;
use super::command::RetentionCommand;
use super::fingerprint::RetentionFingerprint;
use super::state::RetentionState;
use crate::collect::{Collector, GcCommand, GcRequest, StopReason, next_request};

/// After the start, the first pulls come first.
const FIRST_AFTER: Duration = Duration::from_mins(1);

/// Another node runs retention, or this one failed.
const POSTPONED: Duration = Duration::from_mins(1);

/// A store that hangs must not delay the end of the process.
const LAST_CHECK_WITHIN: Duration = Duration::from_secs(1);

pub(crate) struct RetentionSchedule {
    retention: Retention,
    collector: Collector,
    /// The last failure, so that a repeated one is logged once.
    failure: Option<String>,
    /// The epoch under which the settings of this node are published.
    published: Option<u64>,
}

impl RetentionSchedule {
    pub(crate) fn new(retention: Retention, collector: Collector) -> Self {
        Self {
            retention,
            collector,
            failure: None,
            published: None,
        }
    }

    /// Runs when it is due or requested, until cancelled.
    pub(crate) async fn run(
        mut self,
        mut requests: mpsc::Receiver<GcRequest>,
        cancelled: &CancellationToken,
    ) {
        let interval = self.retention.settings().and_then(|it| it.interval);
        let mut due = interval.map(|interval| Instant::now() + interval.min(FIRST_AFTER));
        while let Some(request) = cancelled
            .run_until_cancelled(next_request(&mut requests))
            .await
        {
            let turn = async {
                self.publish_settings().await;
                match (request, interval) {
                    (Some(request), _) => self.answer(request).await,
                    (None, Some(interval)) if due.is_some_and(|due| due <= Instant::now()) => {
                        let wait = self.run_if_due(interval).await;
                        due = Some(Instant::now() + self.next_after(wait, interval));
                    }
                    (None, _) => {}
                }
            };
            if cancelled.run_until_cancelled(turn).await.is_none() {
                break;
            }
        }
        // Stores are mostly copied while they are not served.
        if self.retention.settings().is_some()
            && let Ok(Err(error)) =
                timeout(LAST_CHECK_WITHIN, self.retention.keep_pushed_again()).await
        {
            tracing::debug!(%error, "retention: could not look for images that were pushed again");
        }
    }

    async fn publish_settings(&mut self) {
        let lease = &self.collector.lease;
        let epoch = lease.epoch().filter(|_| !lease.is_unlimited());
        let Some(epoch) = epoch.filter(|epoch| self.published != Some(*epoch)) else {
            return;
        };
        match self.retention.publish_settings(epoch).await {
            Ok(()) => self.published = Some(epoch),
            Err(error) => tracing::debug!(%error, "retention: could not publish the settings"),
        }
    }

    fn next_after(&mut self, wait: Result<Duration, StopReason>, interval: Duration) -> Duration {
        match wait {
            Ok(wait) => {
                self.failure = None;
                wait
            }
            Err(StopReason::NotLeading) => interval.min(POSTPONED),
            Err(reason) => {
                self.retention.metrics.failed();
                let failure = reason.to_string();
                if self.failure.as_ref() != Some(&failure) {
                    tracing::error!("retention failed, and will be tried again: {failure}");
                }
                self.failure = Some(failure);
                interval.min(POSTPONED)
            }
        }
    }

    /// Returns the time until the next run.
    async fn run_if_due(&self, interval: Duration) -> Result<Duration, StopReason> {
        self.check_lead().await?;
        let store = &*self.collector.store;
        let began = RetentionState::load(store).await?.began;
        let now = Timestamp::from(store_time(store).await?);
        let due = began.plus(interval);
        // A time in the future comes from a clock that was wrong.
        if began <= now && now < due {
            return Ok(Duration::from_millis(due.0 - now.0));
        }
        self.retention.run_scheduled().await?;
        Ok(interval)
    }

    async fn check_lead(&self) -> Result<(), StopReason> {
        match self.collector.lease.epoch() {
            Some(epoch) if self.collector.state.may_lead(epoch).await? => Ok(()),
            _ => Err(StopReason::NotLeading),
        }
    }

    async fn answer(&self, request: GcRequest) {
        let GcCommand::Retention(command) = &request.command else {
            return;
        };
        let done = self.carry_out(command, &request).await;
        request.finish(done.as_ref().err());
    }

    async fn carry_out(
        &self,
        command: &RetentionCommand,
        request: &GcRequest,
    ) -> Result<(), StopReason> {
        self.check_lead().await?;
        let output = request.output.clone();
        let print = move |line| {
            let _reader_gone = output.send(line);
        };
        let (line, settings) = (RetentionFingerprint::LINE, self.retention.fingerprint());
        print(format!("{line}{settings}"));
        Ok(self.retention.carry_out(command, &print).await?)
    }
}
