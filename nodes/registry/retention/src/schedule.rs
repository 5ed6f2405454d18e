//! Retention as a scheduled job. If two nodes both act as the leader, they only do the same work twice.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use roadstead_admin::{Job, Needs, NextRun, Schedule, StopReason, Turn};
use roadstead_config::Config;
use roadstead_content::RegistryError;
use roadstead_metadata_client::Timestamp;
use roadstead_repository::store_time;
use roadstead_storage_driver::{Driver, StoreError};
use roadstead_util::Problem;

use crate::state::RetentionState;
use crate::{Retention, TagCount, retention_fingerprint};

#[derive(Debug)]
pub struct RetentionJob {
    retention: Retention,
    /// The policy to which the records in the storage were last adapted.
    policy: Arc<Config>,
    /// The epoch under which the settings of this node are published.
    published: Option<u64>,
}

impl RetentionJob {
    pub fn new(retention: Retention) -> Self {
        Self {
            // The start of the server has adapted them to this one.
            policy: Arc::clone(&retention.content.backend.config),
            retention,
            published: None,
        }
    }

    /// After a reload, does for the storage what a restart with the new policy would.
    async fn follow_policy(&mut self) {
        let policy = self.retention.config();
        let writes = self.retention.content.backend.storage.writes();
        if Arc::ptr_eq(&policy, &self.policy) || !writes.are_tried() {
            return;
        }

        let before = std::mem::replace(&mut self.policy, policy);
        if retention_fingerprint(&before) != retention_fingerprint(&self.policy) {
            self.published = None;
            self.retention.record_copy().await;
        }
        if self.policy.retention.is_none() {
            self.stand_by();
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
    const NEEDS: Needs = Needs::WritesUnlessRequested;

    fn schedule(&self) -> Schedule {
        let config = self.retention.config();
        Schedule::every(config.retention.as_ref().and_then(|it| it.interval))
    }

    /// Publishes the settings of this node under each new lease, and after each change.
    async fn poll(&mut self) -> bool {
        Box::pin(self.follow_policy()).await;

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
    /// Set if all removals are in repositories with new rules: that run removes nothing, and this is the time of the one after it.
    pub after_dry_run: Option<SystemTime>,
    /// The removals that wait for a further run, since their repositories have new rules.
    pub paused: usize,
    /// It waits for a confirmation if it would remove more tags.
    pub limit: usize,
}

impl Retention {
    /// Reads the next run from the storage, so all nodes give the same answer. `None` if runs start only on request.
    pub async fn scheduled_run(
        &self,
        counted: &TagCount,
    ) -> Result<Option<ScheduledRun>, RegistryError> {
        let config = self.config();
        let settings = config
            .retention
            .as_ref()
            .filter(|_| !config.storage.read_only);
        let Some(interval) = settings.and_then(|it| it.interval) else {
            return Ok(None);
        };
        let state = RetentionState::load(self.store()).await?;
        let now = Timestamp::from(store_time(self.store()).await?);
        let at = if state.began <= now {
            state.began.plus(interval).max(now)
        } else {
            now
        };

        let changes = state.changes_in(&config);
        let mut paused = 0;
        let mut is_dry = changes.is_some();
        for (name, removals) in &counted.unattended {
            if changes.as_ref().is_some_and(|changes| changes.affect(name)) {
                paused += removals.total();
            } else {
                is_dry = false;
            }
        }

        Ok(Some(ScheduledRun {
            at: at.into(),
            after_dry_run: is_dry.then(|| at.plus(interval).into()),
            paused,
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
