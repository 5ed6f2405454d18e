//! One run over all repositories that the rules name.

use roadstead_garbage::store_time;
use roadstead_metadata::Timestamp;
use roadstead_retention::Age;

use super::Retention;
use super::planner::RetentionPlanner;
use super::state::{RetentionState, identity};
use crate::error::RegistryError;

pub(super) const NO_RULES: &str = "the configuration has no retention.rules";

/// Receives the output line by line.
pub(super) type RetentionOutput<'a> = &'a (dyn Fn(String) + Send + Sync);

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TagCount {
    pub(crate) all: usize,
    pub(crate) going: usize,
}

impl Retention {
    /// A run that no operator watches. It removes nothing if the rules are new, or if it would remove unusually many tags:
    /// then it waits for [`run_on_request`](Self::run_on_request).
    pub(super) async fn run_scheduled(&self) -> Result<(), RegistryError> {
        let (Some(planner), Some(settings)) = (&self.planner, self.settings()) else {
            return Ok(());
        };
        let mut state = self.begin_run().await?;
        let (rules, limit) = (
            Some(identity(settings, &self.config().immutable)),
            state.limit(),
        );
        let TagCount { all, going } = planner.count().await?;
        if state.rules != rules {
            tracing::info!(
                tags = all,
                going,
                "retention: the rules are new, so nothing is removed this time; `roadstead retention preview` lists the tags that the next run removes"
            );
            state.rules = rules;
        } else if going > limit {
            self.report_waiting(going, limit);
        } else {
            let removed = self.remove_all(planner, limit, &|_line| {}).await?;
            state.add_run(removed);
        }
        self.end_run(&state).await
    }

    /// Removes all tags that no rule keeps.
    pub(super) async fn run_on_request(
        &self,
        print: RetentionOutput<'_>,
    ) -> Result<(), RegistryError> {
        let (Some(planner), Some(settings)) = (&self.planner, self.settings()) else {
            return Err(RegistryError::Unsupported(NO_RULES));
        };
        let mut state = self.begin_run().await?;
        state.rules = Some(identity(settings, &self.config().immutable));
        let removed = self.remove_all(planner, usize::MAX, print).await?;
        state.add_run(removed);
        self.end_run(&state).await?;
        let undo = Age(settings.undo);
        print(format!(
            "{removed} tags removed; they can be restored for {undo}"
        ));
        Ok(())
    }

    /// Ends early above the limit: the tags were counted a moment ago, and a clock may have jumped since.
    async fn remove_all(
        &self,
        planner: &RetentionPlanner,
        limit: usize,
        print: RetentionOutput<'_>,
    ) -> Result<usize, RegistryError> {
        let (mut walk, mut removed) = (planner.walk().await?, 0);
        while let Some(decided) = walk.next().await? {
            let untagged = walk.going_untagged(&decided.name).await?;
            let going = removed + decided.removed().count() + untagged.len();
            if going > limit {
                self.report_waiting(going, limit);
                break;
            }
            removed += self.remove_tags(&decided, print).await?;
            self.release_untagged(&decided.name, &untagged, print)
                .await?;
        }
        if removed > 0 {
            tracing::info!(removed, "retention: removed tags");
        }
        Ok(removed)
    }

    fn report_waiting(&self, going: usize, limit: usize) {
        self.backend.retention_metrics.set_waiting(going);
        tracing::warn!(
            going,
            limit,
            "retention: waiting for a confirmation, since a run would remove unusually many tags; `roadstead retention preview` lists them, `roadstead retention run` removes them"
        );
    }

    /// Saves the pulls of this node, so that they count, and returns the state for a run that begins now.
    async fn begin_run(&self) -> Result<RetentionState, RegistryError> {
        let store = &*self.backend.store;
        self.backend.retention_metrics.set_waiting(0);
        self.backend.pulls.save(&[]).await?;
        let mut state = RetentionState::load(store).await?;
        state.began = Timestamp::from(store_time(store).await?);
        Ok(state)
    }

    async fn end_run(&self, state: &RetentionState) -> Result<(), RegistryError> {
        self.clean_up().await?;
        state.save(&*self.backend.store).await?;
        self.backend.retention_metrics.ran();
        Ok(())
    }
}

impl RetentionPlanner {
    pub(crate) async fn count(&self) -> Result<TagCount, RegistryError> {
        let (mut walk, mut counted) = (self.walk().await?, TagCount::default());
        while let Some(decided) = walk.next().await? {
            counted.all += decided.images.len();
            counted.going += decided.removed().count();
        }
        Ok(counted)
    }
}
