//! Retention as a job. Two nodes that both believe to lead do the same work twice.

use std::time::Duration;

use roadstead_garbage::store_time;
use roadstead_metadata_client::Timestamp;
use tokio::time::timeout;

use super::Retention;
use super::command::RetentionCommand;
use super::state::RetentionState;
use crate::scheduler::{Job, NextRun, Schedule, StopReason, Turn};

/// A store that hangs must not delay the end of the process.
const LAST_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct RetentionJob {
    retention: Retention,
    /// The epoch under which the settings of this node are published.
    published: Option<u64>,
}

impl RetentionJob {
    pub(crate) fn new(retention: Retention) -> Self {
        Self {
            retention,
            published: None,
        }
    }

    /// Returns the time until the next run.
    async fn run_if_due(&self, interval: Duration) -> Result<Duration, StopReason> {
        let store = self.retention.store();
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
}

impl Job for RetentionJob {
    const NAME: &str = "retention";
    type Command = RetentionCommand;

    fn schedule(&self) -> Schedule {
        Schedule::every(self.retention.settings().and_then(|it| it.interval))
    }

    /// Publishes the settings of this node under each new lease.
    async fn poll(&mut self) -> bool {
        let lease = &self.retention.content.backend.lease;
        let epoch = lease.epoch().filter(|_| !lease.is_unlimited());
        if let Some(epoch) = epoch.filter(|epoch| self.published != Some(*epoch)) {
            match self.retention.publish_settings(epoch).await {
                Ok(()) => self.published = Some(epoch),
                Err(error) => tracing::debug!(%error, "retention: could not publish the settings"),
            }
        }
        false
    }

    async fn run(&mut self, turn: Turn<'_, RetentionCommand>) -> NextRun {
        if let Some((command, output)) = turn.request {
            let print = |line| drop(output.send(line));
            self.retention.carry_out(command, &print).await?;
        } else if let Some(interval) = self.schedule().interval {
            return self.run_if_due(interval).await.map(Some);
        }
        Ok(None)
    }

    fn failed(&mut self) {
        self.retention.metrics.failed();
    }
}

impl Retention {
    /// To be called when the job has ended: stores are mostly copied while they are not served.
    pub(crate) async fn prepare_exit(&self) {
        if self.settings().is_some()
            && let Ok(Err(error)) = timeout(LAST_CHECK_TIMEOUT, self.keep_pushed_again()).await
        {
            tracing::debug!(%error, "retention: could not look for images that were pushed again");
        }
    }
}
