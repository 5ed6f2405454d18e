//! One run over all repositories that the rules name.

use roadstead_admin::{RetentionFingerprint, RetentionReply};
use roadstead_content::RegistryError;
use roadstead_metadata_client::Timestamp;
use roadstead_repository::{StoreCopy, store_time};

use crate::Retention;
use crate::planner::{RepositoryDecisions, RetentionPlanner};
use crate::state::{RetentionState, identity};
use crate::unreliable_times::UnreliableRecord;
use crate::waiting::WaitReason;

pub(crate) const NO_RULES: &str = "the configuration has no retention.rules";

/// Warnings about repositories that a count collects.
const WARNINGS: usize = 20;

pub type RetentionOutput<'a> = &'a (dyn Fn(RetentionReply) + Send + Sync);

#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct TagCount {
    pub all: usize,
    pub to_remove: usize,
    /// Those of `to_remove` that need no confirmation of their repository.
    unattended: usize,
    /// Sentences about the first repositories that wait for one.
    pub warnings: Vec<String>,
    /// Sentences about patterns.
    pub unmatched: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RunMode {
    /// Removes nothing.
    DryRun,
    /// Skips the repositories that wait, and ends early above the limit: the tags were counted a moment ago, and a clock
    /// may have jumped since.
    Scheduled { limit: usize },
    /// An operator confirms all decisions.
    Requested,
}

#[derive(Debug, Default)]
struct RunResult {
    removed: usize,
    /// Tags that wait for a confirmation.
    waiting: usize,
    unmatched: Vec<String>,
}

impl Retention {
    /// A run that no operator watches. It removes nothing if the rules are new, or if it would remove unusually many tags:
    /// then it waits for [`run_on_request`](Self::run_on_request), as single repositories do for a [`WaitReason`].
    pub(crate) async fn run_scheduled(&self) -> Result<(), RegistryError> {
        let (Some(planner), Some(settings)) = (&self.planner, self.settings()) else {
            return Ok(());
        };
        let metrics = &self.metrics;
        if let Some(difference) = self.differences().await?.first() {
            metrics.set_waiting(planner.count().await?.to_remove);
            tracing::warn!(
                "retention: removing nothing, since {difference}; restart the nodes with the same settings"
            );
            return Ok(());
        }
        let _only_run = self.running.lock().await;
        let mut state = self.begin_run().await?;
        let (rules, limit) = (
            Some(identity(settings, &self.config().immutable)),
            state.limit(),
        );
        let counted = planner.count().await?;
        let (mut mode, mut waiting) = (RunMode::DryRun, 0);
        if state.rules != rules {
            tracing::info!(
                tags = counted.all,
                going = counted.to_remove,
                "retention: the rules are new, so nothing is removed this time; `roadstead retention preview` lists the tags that the next run removes"
            );
            for pattern in &counted.unmatched {
                tracing::warn!("retention: {pattern}");
            }
            state.rules = rules;
        } else if counted.unattended > limit {
            waiting = counted.unattended;
            report_waiting(waiting, limit);
        } else {
            mode = RunMode::Scheduled { limit };
        }
        let result = self.pass(planner, mode, &|_line| {}).await?;
        if mode != RunMode::DryRun {
            state.add_run(result.removed);
        }
        metrics.set_waiting(waiting + result.waiting);
        self.end_run(&state).await
    }

    /// Removes all tags that no rule keeps, after the present run.
    pub(crate) async fn run_on_request(
        &self,
        expected: &RetentionFingerprint,
        print: RetentionOutput<'_>,
    ) -> Result<(), RegistryError> {
        if let Some(refusal) = self.config().suspects.retention() {
            return Err(RegistryError::SwitchedOff(refusal));
        }
        if *expected != self.fingerprint() {
            let refusal = "the registry runs with other settings for retention";
            return Err(RegistryError::Unsupported(refusal));
        }
        let (Some(planner), Some(settings)) = (&self.planner, self.settings()) else {
            return Err(RegistryError::Unsupported(NO_RULES));
        };
        let _only_run = self.running.lock().await;
        let mut state = self.begin_run().await?;
        let result = self.pass(planner, RunMode::Requested, print).await?;
        let rules = Some(identity(settings, &self.config().immutable));
        if state.rules != rules {
            let warnings = result.unmatched.into_iter();
            warnings.map(RetentionReply::Warning).for_each(print);
        }
        state.rules = rules;
        state.add_run(result.removed);
        self.metrics.set_waiting(0);
        self.end_run(&state).await?;
        print(RetentionReply::RunEnded(result.removed, settings.undo));
        Ok(())
    }

    /// Passes all repositories, and records their unreliable times.
    async fn pass(
        &self,
        planner: &RetentionPlanner,
        mode: RunMode,
        print: RetentionOutput<'_>,
    ) -> Result<RunResult, RegistryError> {
        let store = self.store();
        let (mut walk, mut result) = (planner.walk().await?, RunResult::default());
        walk.reads_ahead = mode == RunMode::DryRun;
        let mut unreliable: UnreliableRecord = walk.unreliable.clone();
        while let Some(decided) = walk.next().await? {
            unreliable.set(
                &decided.name,
                &decided.unreliable,
                mode == RunMode::Requested,
            );
            let untagged = walk.untagged_to_remove(&decided.name).await?;
            let to_remove = result.removed + decided.removed().count() + untagged.len();
            match (mode, decided.wait_reason()) {
                (RunMode::Requested, Some(reason)) => {
                    let warning = format!("{}: {reason}. This run confirms it", decided.name);
                    print(RetentionReply::Warning(warning));
                }
                (_, Some(reason)) => {
                    report_repository(&decided, reason);
                    result.waiting += reason.tags();
                    continue;
                }
                (RunMode::DryRun, None) => continue,
                (RunMode::Scheduled { limit }, None) if to_remove > limit => {
                    report_waiting(to_remove, limit);
                    result.waiting += to_remove;
                    break;
                }
                (_, None) => {}
            }
            result.removed += self.remove_tags(&decided, print).await?;
            self.release_untagged(&decided.name, &untagged, print)
                .await?;
            for record in &decided.obsolete_records {
                store.remove_if_exists(record).await?;
            }
        }
        if unreliable != walk.unreliable {
            unreliable.save(store).await?;
        }
        if result.removed > 0 {
            tracing::info!(removed = result.removed, "retention: removed tags");
        }
        result.unmatched = walk.unmatched_patterns();
        Ok(result)
    }

    /// Saves the pulls of this node, so that they count, and returns the state for a run that begins now.
    async fn begin_run(&self) -> Result<RetentionState, RegistryError> {
        let store = self.store();
        self.marked.lock().await.clear();
        self.content.pulls.save(&[]).await?;
        StoreCopy::record(store, true).await?;
        self.keep_pushed_again().await?;
        let mut state = RetentionState::load(store).await?;
        state.began = Timestamp::from(store_time(store).await?);
        Ok(state)
    }

    async fn end_run(&self, state: &RetentionState) -> Result<(), RegistryError> {
        self.clean_up().await?;
        state.save(self.store()).await?;
        self.metrics.ran();
        Ok(())
    }
}

fn report_waiting(to_remove: usize, limit: usize) {
    tracing::warn!(
        going = to_remove,
        limit,
        "retention: waiting for a confirmation, since a run would remove unusually many tags; `roadstead retention preview` lists them, `roadstead retention run` removes them"
    );
}

fn report_repository(decided: &RepositoryDecisions, reason: WaitReason) {
    tracing::warn!(
        repository = %decided.name,
        "retention: waiting for a confirmation for this repository, since {reason}; `roadstead retention preview` lists the decisions, `roadstead retention run` confirms them"
    );
}

impl RetentionPlanner {
    pub async fn count(&self) -> Result<TagCount, RegistryError> {
        let (mut walk, mut counted) = (self.walk().await?, TagCount::default());
        while let Some(decided) = walk.next().await? {
            let to_remove = decided.removed().count();
            counted.all += decided.images.len();
            counted.to_remove += to_remove;
            match decided.warning() {
                None => counted.unattended += to_remove,
                Some(warning) if counted.warnings.len() < WARNINGS => {
                    counted.warnings.push(warning);
                }
                Some(_) => {}
            }
        }
        counted.unmatched = walk.unmatched_patterns();
        Ok(counted)
    }
}
