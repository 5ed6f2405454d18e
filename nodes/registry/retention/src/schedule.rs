//! Retention as a scheduled job. If two nodes both act as the leader, they only do the same work twice.

use std::time::{Duration, SystemTime};

use roadstead_admin::{Job, NextRun, Schedule, StopReason, Turn};
use roadstead_content::RegistryError;
use roadstead_metadata_client::Timestamp;
use roadstead_repository::store_time;
use roadstead_storage_driver::{Driver, StoreError};
use roadstead_util::Problem;

use crate::Retention;
use crate::state::{RetentionState, identity};

#[derive(Debug)]
pub struct RetentionJob {
    retention: Retention,
    /// The epoch under which the settings of this node are published.
    published: Option<u64>,
}

impl RetentionJob {
    pub fn new(retention: Retention) -> Self {
        Self {
            retention,
            published: None,
        }
    }

    /// Returns the time until the next run.
    async fn run_if_due(&self, interval: Duration) -> Result<Duration, StopReason> {
        let store = self.retention.store();
        let state = RetentionState::load(store).await?;
        let began = state.began;
        let now = Timestamp::from(store_time(store).await?);
        let due = began.plus(interval);
        // A time in the future comes from a clock that was wrong.
        if began <= now && now < due {
            self.retention.report(&state);
            return Ok(Duration::from_millis(due.0 - now.0));
        }
        self.retention.run_scheduled().await?;
        Ok(interval)
    }
}

impl Job for RetentionJob {
    const NAME: &str = "retention";

    fn schedule(&self) -> Schedule {
        Schedule::every(self.retention.settings().and_then(|it| it.interval))
    }

    fn is_paused(&self) -> bool {
        self.retention.content.backend.is_read_only()
    }

    /// Publishes the settings of this node under each new lease.
    async fn poll(&mut self) -> bool {
        let lease = &self.retention.content.backend.lease;
        let epoch = lease.epoch().filter(|_| !lease.is_single_registry());
        if let Some(epoch) = epoch.filter(|epoch| self.published != Some(*epoch)) {
            match self.retention.publish_settings(epoch).await {
                Ok(()) => self.published = Some(epoch),
                Err(error) => tracing::debug!(%error, "retention: could not publish the settings"),
            }
        }
        false
    }

    async fn run(&mut self, _turn: Turn<'_>) -> NextRun {
        match self.schedule().interval {
            Some(interval) => self.run_if_due(interval).await.map(Some),
            None => Ok(None),
        }
    }

    fn stand_by(&mut self) {
        self.retention.report(&RetentionState::default());
    }

    fn failed(&mut self) {
        self.retention.metrics.failed();
    }
}

/// The next run on the schedule.
#[derive(Debug, Clone, Copy)]
pub struct ScheduledRun {
    /// When the run begins; the present time if it is overdue.
    pub at: SystemTime,
    /// Set if the rules are new: that run removes nothing, and this is the time of the one after it.
    pub after_dry_run: Option<SystemTime>,
    /// It waits for a confirmation if it would remove more tags.
    pub limit: usize,
}

impl Retention {
    /// Reads the next run from the storage, so all nodes give the same answer. `None` if runs start only on request.
    pub async fn scheduled_run(&self) -> Result<Option<ScheduledRun>, RegistryError> {
        let settings = self.settings().filter(|_| !self.config().storage.read_only);
        let Some((settings, interval)) = settings.and_then(|it| Some((it, it.interval?))) else {
            return Ok(None);
        };
        let state = RetentionState::load(self.store()).await?;
        let now = Timestamp::from(store_time(self.store()).await?);
        let at = if state.began <= now {
            state.began.plus(interval).max(now)
        } else {
            now
        };
        let is_dry = state.rules != Some(identity(settings, &self.config().immutable));
        Ok(Some(ScheduledRun {
            at: at.into(),
            after_dry_run: is_dry.then(|| at.plus(interval).into()),
            limit: state.limit(),
        }))
    }

    /// The problems of the last run, from the storage: they are the same at all nodes, and outlast restarts.
    pub async fn problems(store: &dyn Driver) -> Result<Vec<Problem>, StoreError> {
        let state = RetentionState::load(store).await?;
        let failure = state
            .failure
            .as_ref()
            .map(|sentence| Problem::warning("retention", sentence));
        Ok(state
            .confirmation_problem()
            .into_iter()
            .chain(failure)
            .collect())
    }
}
