//! The leader adopts the changes that a lost process has left unfinished.

use std::sync::Arc;
use std::time::Duration;

use roadstead_admin::{Job, Needs, NextRun, Schedule, Turn};
use roadstead_content::Content;

/// The leader looks at the leases this often. It lists the storage only after one has ended.
const INTERVAL: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(crate) struct IntentSearch(pub(crate) Arc<Content>);

impl Job for IntentSearch {
    const NAME: &str = "search for interrupted changes";
    const NEEDS: Needs = Needs::Writes;

    fn schedule(&self) -> Schedule {
        Schedule::every(Some(INTERVAL))
    }

    async fn run(&mut self, _turn: Turn<'_>) -> NextRun {
        self.0.interrupted_changes().search().await?;
        Ok(Some(INTERVAL))
    }

    fn stand_by(&mut self) {
        self.0.interrupted_changes().forget_search();
    }

    fn failed(&mut self) {}
}
