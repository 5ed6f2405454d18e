//! One run over all repositories that the rules name.

use futures::FutureExt as _;
use parking_lot::Mutex;
use roadstead_admin::{RetentionFingerprint, RetentionReply};
use roadstead_content::RegistryError;
use roadstead_metadata_client::Timestamp;
use roadstead_oci::Name;
use roadstead_repository::{StoreCopy, store_time};
use roadstead_storage_driver::Optional as _;
use roadstead_util::{ITEMS_AT_ONCE, OrderedOutput, OutputSection, run_side_by_side};

use crate::Retention;
use crate::count::TagCount;
use crate::full::{self, is_refusal};
use crate::planner::{RepositoryDecisions, RepositoryWalk, RetentionPlanner};
use crate::rule_changes::RuleChanges;
use crate::state::RetentionState;
use crate::unreliable_times::UnreliableRecord;
use crate::waiting::WaitReason;

pub(crate) const NO_RULES: &str = "the configuration has no retention.rules";

const RULES_CHANGED: &str = "the settings have changed during the run, so it ends here";

pub type RetentionOutput<'a> = &'a (dyn Fn(RetentionReply) + Send + Sync);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RunMode {
    /// Removes nothing.
    DryRun,
    /// Skips the repositories that wait for a confirmation or exceed the limit. The dry run has just checked both, but a
    /// clock may have jumped since.
    Scheduled { limit: usize },
    /// An operator confirms the decisions.
    Requested(DigestOnly),
}

/// What a requested run does with a repository that has only untagged images. A plain `retention run` skips it: scripts call that
/// command unattended, and no operator sees the warning that the repository would be emptied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DigestOnly {
    Skip,
    Clean,
}

#[derive(Debug, Default)]
struct RunResult {
    counted: TagCount,
    removed_tags: usize,
    /// Removed tags and untagged images together.
    removed: usize,
    /// Tags and untagged images that wait for a confirmation.
    waiting: usize,
    /// The error of the first repository that failed.
    failure: Option<RegistryError>,
}

impl RunResult {
    /// Whether the run removes what is due in this repository. Counts it as removed or as waiting, beforehand: a repository that
    /// fails halfway, or is cleaned beside the next one, must count against the limit.
    fn admit(
        &mut self,
        decided: &RepositoryDecisions,
        mode: RunMode,
        print: RetentionOutput<'_>,
    ) -> bool {
        let name = &decided.name;
        let untagged = &decided.untagged;
        let removals = decided.removed().count() + untagged.len();
        match (mode, decided.wait_reason()) {
            (RunMode::DryRun | RunMode::Scheduled { .. }, Some(reason)) => {
                report_repository(decided, reason);
                self.waiting += reason.tags() + untagged.len();
            }
            (RunMode::Requested(DigestOnly::Skip), Some(reason @ WaitReason::Untagged)) => {
                let command = reason.confirming_command();
                print(RetentionReply::Warning(format!(
                    "{name} skipped: {reason}. To remove them, run `{command}`"
                )));
                self.waiting += untagged.len();
            }
            (RunMode::DryRun, None) => {}
            (RunMode::Scheduled { limit }, None) if self.removed + removals > limit => {
                report_waiting(name, removals, limit);
                self.waiting += removals;
            }
            (_, reason) => {
                if let Some(reason) = reason {
                    let warning = format!("{name}: {reason}. This run confirms it");
                    print(RetentionReply::Warning(warning));
                }
                self.removed += removals;
                return true;
            }
        }
        false
    }
}

/// A repository that a pass has dealt with.
struct CleanedRepository {
    decided: RepositoryDecisions,
    /// The failure of its removals.
    failure: Option<RegistryError>,
}

impl Retention {
    /// A run that no operator watches. It removes nothing from repositories whose rules are new. Those with unusually many
    /// removals, or with a [`WaitReason`], wait for [`run_on_request`](Self::run_on_request).
    pub(crate) async fn run_scheduled(&self) -> Result<(), RegistryError> {
        let _only_run = self.running.lock().await;
        let Some((run, planner)) = self.begin_with_present_policy() else {
            return Ok(());
        };

        if let Some(difference) = self.differences().await?.first() {
            self.metrics
                .set_waiting(planner.count().await?.to_remove.total());
            tracing::warn!(
                "retention: removing nothing, since {difference}; give the nodes the same settings"
            );
            return Ok(());
        }

        run.save_evidence().await?;
        let mut state = run.begin_run().await?;

        let mut result = run.pass(&planner, RunMode::DryRun, &drop).await?;
        if let Some(changes) = state.changes_in(&run.config()) {
            pause_changed(&mut result.counted, &changes);
        }
        state.adopt(&run.config());
        run.remove_usual(&planner, &mut state, &mut result).await?;

        run.end_run(state, &result).await?;
        result.failure.map_or(Ok(()), Err)
    }

    /// Cleans the repositories whose removals in the dry run are within the limit, and adds to its result.
    async fn remove_usual(
        &self,
        planner: &RetentionPlanner,
        state: &mut RetentionState,
        result: &mut RunResult,
    ) -> Result<(), RegistryError> {
        let limit = state.limit();
        let candidates = &result.counted.unattended;
        let due = result.counted.within(limit);
        for (name, removals) in candidates {
            if !due.contains_key(name) {
                report_waiting(name, removals.total(), limit);
                result.waiting += removals.total();
            }
        }
        let is_usual = due.len() == candidates.len();

        let mut cleaned = RunResult::default();
        if !due.is_empty() {
            let due_planner = planner.showing(move |name| due.contains_key(name));
            cleaned = self
                .pass(&due_planner, RunMode::Scheduled { limit }, &drop)
                .await?;
        }

        // Recorded runs can raise the limit. If repositories were held back, recording this run could let them pass next
        // time without a confirmation.
        if is_usual {
            state.add_run(cleaned.removed);
        }

        result.waiting += cleaned.waiting;
        result.failure = result.failure.take().or(cleaned.failure);
        Ok(())
    }

    /// Removes all tags that are due. If another run is in progress, waits for its end first.
    pub(crate) async fn run_on_request(
        &self,
        expected: &RetentionFingerprint,
        digest_only: DigestOnly,
        print: RetentionOutput<'_>,
    ) -> Result<(), RegistryError> {
        let _only_run = self.unless_interrupted(self.running.lock()).await?;
        if let Some(refusal) = self.config().suspects.retention() {
            return Err(RegistryError::SwitchedOff(refusal));
        }

        let begun = self.begin_with_present_policy();
        let settings = begun
            .as_ref()
            .map_or(self, |(run, _planner)| run)
            .fingerprint();
        if *expected != settings {
            let refusal = "the registry runs with other settings for retention";
            return Err(RegistryError::Unsupported(refusal));
        }

        let (run, planner) = begun.ok_or(RegistryError::Unsupported(NO_RULES))?;
        run.remove_confirmed(planner, digest_only, print).await
    }

    async fn remove_confirmed(
        &self,
        mut planner: RetentionPlanner,
        digest_only: DigestOnly,
        print: RetentionOutput<'_>,
    ) -> Result<(), RegistryError> {
        match self.save_evidence().await {
            // A full storage cannot record pulls. The run goes on, and keeps the tags of rules with `pulledwithin`.
            Err(error) if is_refusal(&error) => planner.knows_pulls = false,
            saved => saved?,
        }

        let state = self.begin_run().await?;
        let result = self
            .pass(&planner, RunMode::Requested(digest_only), print)
            .await?;

        let settings = planner.settings();
        let advice = full::advice(settings, planner.knows_pulls, result.failure.as_ref());
        advice.map(RetentionReply::Warning).for_each(print);

        // The word of one namespace confirms no rule and no amount for the others, and does not put off their next run.
        if self.within.is_none() {
            self.record_confirmed(state, &result, print).await?;
        }

        print(RetentionReply::RunEnded(result.removed_tags, settings.undo));
        result.failure.map_or(Ok(()), Err)
    }

    async fn record_confirmed(
        &self,
        mut state: RetentionState,
        result: &RunResult,
        print: RetentionOutput<'_>,
    ) -> Result<(), RegistryError> {
        if state.changes_in(&self.config()).is_some() {
            let warnings = result.counted.unmatched.iter().cloned();
            warnings.map(RetentionReply::Warning).for_each(print);
        }
        state.adopt(&self.config());
        state.confirmed = state.confirmed.max(Some(result.removed));
        state.add_run(result.removed);

        match self.end_run(state, result).await {
            // The removals have happened, even if a full storage cannot save the state.
            Err(error) if is_refusal(&error) => Ok(()),
            ended => ended,
        }
    }

    /// Cleans each repository as `mode` allows, and records its unreliable times. A repository that fails is skipped.
    async fn pass(
        &self,
        planner: &RetentionPlanner,
        mode: RunMode,
        print: RetentionOutput<'_>,
    ) -> Result<RunResult, RegistryError> {
        let mut walk = planner.walk().await?;
        let mut result = Mutex::new(RunResult::default());
        let mut unreliable: UnreliableRecord = walk.unreliable.clone();

        let mut has_outdated_rules = false;
        while !has_outdated_rules
            && let Some(names) = self.unless_interrupted(walk.next_names()).await??
        {
            let output = OrderedOutput::new(print);
            let cleanings = names
                .into_iter()
                .map(|name| self.decide_and_clean(&walk, name, mode, &result, output.section()));
            let batch = run_side_by_side(ITEMS_AT_ONCE, cleanings).boxed().await?;

            for cleaned in batch {
                let Some(CleanedRepository { decided, failure }) = cleaned else {
                    has_outdated_rules = true;
                    continue;
                };

                walk.add_matches(&decided);
                if decided.failure.is_none() {
                    let is_requested = matches!(mode, RunMode::Requested(_));
                    unreliable.set(&decided.name, &decided.unreliable, is_requested);
                }

                let result = result.get_mut();
                result.counted.add(&decided);
                result.failure = result.failure.take().or(decided.failure).or(failure);
            }
        }
        if has_outdated_rules {
            tracing::warn!("retention: {RULES_CHANGED}");
            print(RetentionReply::Warning(RULES_CHANGED.to_owned()));
        }

        let mut result = result.into_inner();
        if unreliable != walk.unreliable {
            // If the storage refuses this write, the next run finds the unreliable times again.
            unreliable.save(self.store()).await.unless_refused()?;
        }

        if result.removed_tags > 0 {
            tracing::info!(removed = result.removed_tags, "retention: removed tags");
        }
        result.counted.unmatched = walk.unmatched_patterns();
        Ok(result)
    }

    /// Cleans a repository right after the decision: a tag that an old decision counts on keeping could be gone. `None` if the
    /// rules have changed, since an operator who corrects a rule expects the wrong one to stop.
    async fn decide_and_clean(
        &self,
        walk: &RepositoryWalk,
        name: Name,
        mode: RunMode,
        result: &Mutex<RunResult>,
        output: OutputSection<'_, RetentionReply>,
    ) -> Result<Option<CleanedRepository>, RegistryError> {
        let decided = self.unless_interrupted(walk.decide_all(name)).await?;
        if mode != RunMode::DryRun && self.has_outdated_policy() {
            return Ok(None);
        }

        let print = |reply| output.print(reply);
        let mut failure = None;
        if decided.failure.is_none() {
            failure = self.clean(&decided, mode, result, &print).await.err();
        }

        if let Some(error) = decided.failure.as_ref().or(failure.as_ref())
            && !self.interrupted.is_cancelled()
        {
            let name = &decided.name;
            tracing::warn!(repository = %name, %error, "retention: skipped a repository");
            print(RetentionReply::Warning(format!("{name} skipped: {error}")));
            tracing::debug!(target: "recovery", "retention goes on after a failure");
        }
        Ok(Some(CleanedRepository { decided, failure }))
    }

    /// Carries out the decisions for one repository, or counts them as waiting for a confirmation.
    async fn clean(
        &self,
        decided: &RepositoryDecisions,
        mode: RunMode,
        result: &Mutex<RunResult>,
        print: RetentionOutput<'_>,
    ) -> Result<(), RegistryError> {
        for record in &decided.obsolete_records {
            self.store().remove_if_exists(record).await?;
        }

        let is_admitted = result.lock().admit(decided, mode, print);
        if is_admitted {
            let removed_tags = self.remove_tags(decided, print).await?;
            result.lock().removed_tags += removed_tags;
            self.release_untagged(&decided.name, &decided.untagged, print)
                .await?;
        }
        Ok(())
    }

    /// Saves the facts that a run decides by: this node's pulls, and the range of file times that stem from copying the store.
    async fn save_evidence(&self) -> Result<(), RegistryError> {
        let store = self.store();
        self.marked.write().await.clear();
        self.content.pulls.save(&[]).await?;
        Ok(StoreCopy::record(store).await?)
    }

    /// The state for a run that begins now.
    async fn begin_run(&self) -> Result<RetentionState, RegistryError> {
        let store = self.store();
        let mut state = RetentionState::load(store).await?;
        state.began = Timestamp::from(store_time(store).await?);
        Ok(state)
    }

    /// Shows the last run's failure, and the removals that wait for a confirmation, in the metrics and in Status.
    pub(crate) fn report(&self, state: &RetentionState) {
        self.metrics.set_waiting(state.waiting.unwrap_or(0));

        let problems = &self.content.backend.health().problems;
        let failure = state.failure.clone();
        let count = usize::from(failure.is_some());
        problems.set("skipped by retention", count, failure.unwrap_or_default());
        problems.set_stored("retention", state.confirmation_problem());
    }

    async fn end_run(
        &self,
        mut state: RetentionState,
        result: &RunResult,
    ) -> Result<(), RegistryError> {
        let failure = result.failure.as_ref();
        state.failure = failure.map(|error| format!("The last run of retention failed: {error}"));
        state.waiting = (result.waiting > 0).then_some(result.waiting);
        self.report(&state);

        state.save(self.store()).await?;
        self.metrics.ran();
        Ok(())
    }
}

/// Leaves the repositories whose rules have changed to the next run.
fn pause_changed(counted: &mut TagCount, changes: &RuleChanges) {
    let paused = counted
        .unattended
        .extract_if(.., |name, _removals| changes.affect(name));
    let going: usize = paused.map(|(_name, removals)| removals.total()).sum();

    tracing::info!(
        tags = counted.all,
        going,
        "retention: the rules are new, so nothing is removed this time where they have changed; `roadstead retention preview` lists the tags that the next run removes"
    );
    for pattern in &counted.unmatched {
        tracing::warn!("retention: {pattern}");
    }
}

fn report_waiting(repository: &Name, going: usize, limit: usize) {
    tracing::warn!(
        going,
        limit,
        %repository,
        "retention: waiting for a confirmation, since a run would remove unusually many tags; `roadstead retention preview` lists them, `roadstead retention run` removes them"
    );
}

fn report_repository(decided: &RepositoryDecisions, reason: WaitReason) {
    tracing::warn!(
        repository = %decided.name,
        "retention: waiting for a confirmation for this repository, since {reason}; `roadstead retention preview` lists the decisions, `{}` confirms them", reason.confirming_command()
    );
}
