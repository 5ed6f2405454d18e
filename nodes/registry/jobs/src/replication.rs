//! Replication as a job: it runs for as long as this node leads.

use std::sync::Arc;
use std::time::Duration;

use roadstead_admin::{Job, Needs, NextRun, Schedule, Turn};
use roadstead_replication::Replication;

/// A node that does not lead asks this often whether it should: pushes wait meanwhile.
const INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct ReplicationJob(pub(crate) Arc<Replication>);

impl Job for ReplicationJob {
    const NAME: &str = "replication";
    const NEEDS: Needs = Needs::Nothing;
    const HAS_OWN_STATUS: bool = true;

    fn schedule(&self) -> Schedule {
        Schedule {
            first_delay: Duration::ZERO,
            standby_delay: Duration::ZERO,
            // A run lasts for as long as this node leads.
            overdue_after: Duration::MAX,
            ..Schedule::every(Some(INTERVAL))
        }
    }

    async fn run(&mut self, turn: Turn<'_>) -> NextRun {
        Box::pin(self.0.lead(turn.epoch)).await?;
        Ok(Some(Duration::ZERO))
    }

    /// The lag shows it.
    fn failed(&mut self) {}
}
