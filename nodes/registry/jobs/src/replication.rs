//! Replication as a job: it runs for as long as this node leads.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use roadstead_admin::{Job, NextRun, Schedule, Turn};
use roadstead_replication::Replication;
use roadstead_retention::Retention;

/// A node that does not lead asks this often whether it should: pushes wait meanwhile.
const INTERVAL: Duration = Duration::from_secs(1);

const CLEAN_UP_INTERVAL: Duration = Duration::from_hours(1);

pub(crate) struct ReplicationJob {
    pub(crate) replication: Arc<Replication>,
    pub(crate) retention: Retention,
}

impl ReplicationJob {
    /// Replication writes undo lists, too. Without rules, no run of retention removes those that have expired.
    async fn keep_cleaning_up(&self) -> Infallible {
        loop {
            tokio::time::sleep(CLEAN_UP_INTERVAL).await;
            if self.retention.planner.is_none()
                && let Err(error) = self.retention.clean_up().await
            {
                tracing::warn!(%error, "replication: could not remove expired undo lists");
            }
        }
    }
}

impl Job for ReplicationJob {
    const NAME: &str = "replication";
    const HAS_OWN_STATUS: bool = true;

    fn schedule(&self) -> Schedule {
        Schedule {
            first_delay: Duration::ZERO,
            standby_delay: Duration::ZERO,
            ..Schedule::every(Some(INTERVAL))
        }
    }

    async fn run(&mut self, turn: Turn<'_>) -> NextRun {
        tokio::select! {
            led = Box::pin(self.replication.lead(turn.epoch)) => led?,
            never = Box::pin(self.keep_cleaning_up()) => match never {},
        }
        Ok(Some(Duration::ZERO))
    }

    /// The lag shows it.
    fn failed(&mut self) {}
}
