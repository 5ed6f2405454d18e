//! The state of the runs, in `/roadstead/retention/state`: which rules have run, and how much the last runs removed.
//!
//! Nodes of a cluster may write it at the same time. Then a run is repeated, or is a dry run once more.

use roadstead_config::Config;
use roadstead_metadata_client::Timestamp;
use roadstead_oci::Digest;
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{Driver, JsonRecord, StoreError};
use roadstead_util::Problem;
use serde::{Deserialize, Serialize};

use crate::identity::identity;
use crate::rule_changes::{RuleChanges, RuleRecord};

/// The state has the patterns of the rules, and a configuration has up to 1 MiB.
const LIMIT: usize = 4 << 20;
const RECORD: JsonRecord<RetentionState> = JsonRecord::new(own::RETENTION_STATE, LIMIT);

/// Runs that are remembered.
const RUNS: usize = 10;

/// A run may always remove so many tags and untagged images, and twice as many as a recent or a confirmed run.
const USUAL: usize = 100;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RetentionState {
    /// Removals that wait for a confirmation since the last run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) waiting: Option<usize>,
    /// Why that run skipped a repository.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) failure: Option<String>,
    /// Identifies the rules of the last run.
    pub(crate) rules: Option<Digest>,
    /// When it began, by the clock of the store.
    pub(crate) began: Timestamp,
    /// Tags and untagged images that the last runs removed, the latest first.
    removed: Vec<usize>,
    /// The most that a requested run has removed by these rules.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) confirmed: Option<usize>,
    /// The rules of the last run, each with its repositories.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    each_rule: Vec<RuleRecord>,
}

impl RetentionState {
    /// `None` if the last run had the rules of this configuration.
    pub(crate) fn changes_in(&self, config: &Config) -> Option<RuleChanges> {
        let settings = config.retention.as_ref()?;
        let is_new = self.rules != Some(identity(settings, &config.immutable));
        let present = || RuleRecord::all(settings, &config.immutable);
        is_new.then(|| RuleChanges::between(&self.each_rule, &present()))
    }

    /// Remembers the rules of this configuration as those of the last run.
    pub(crate) fn adopt(&mut self, config: &Config) {
        let Some(settings) = &config.retention else {
            return;
        };

        let rules = Some(identity(settings, &config.immutable));
        if self.rules != rules {
            self.rules = rules;
            self.confirmed = None;
        }
        self.each_rule = RuleRecord::all(settings, &config.immutable);
    }

    pub(crate) fn confirmation_problem(&self) -> Option<Problem> {
        let sentence = format!(
            "Retention waits for a confirmation of removals ({}): `roadstead retention preview` lists them, and `roadstead retention run` confirms them",
            self.waiting?
        );
        Some(Problem::warning("retention confirmation", sentence))
    }

    /// Content that cannot be read counts as absent: then the next run is a dry run.
    pub(crate) async fn load(store: &dyn Driver) -> Result<Self, StoreError> {
        Ok(RECORD.load_lenient(store).await?.unwrap_or_default())
    }

    pub(crate) async fn save(&self, store: &dyn Driver) -> Result<(), StoreError> {
        RECORD.save(store, self).await
    }

    pub(crate) fn add_run(&mut self, removed: usize) {
        self.removed.insert(0, removed);
        self.removed.truncate(RUNS);
    }

    /// The most that a run may remove without a confirmation.
    pub(crate) fn limit(&self) -> usize {
        let most = self.removed.iter().max().copied().max(self.confirmed);
        USUAL.max(most.unwrap_or_default().saturating_mul(2))
    }
}

#[cfg(test)]
mod tests {
    use roadstead_config::ImmutableRule;
    use roadstead_oci::Algorithm;
    use roadstead_storage_driver::{FileStore as _, MemoryDriver};

    use super::*;
    use crate::identity::immutable_identity;

    #[tokio::test]
    async fn the_state_has_a_frozen_format() {
        let store = MemoryDriver::new();
        let mut state = RetentionState::load(&store).await.unwrap();
        assert_eq!(state, RetentionState::default());
        state.rules = Some(Digest::of(Algorithm::Sha256, b"rules"));
        state.began = Timestamp(1_800_000_000_000);
        state.add_run(7);
        state.add_run(0);
        state.save(&store).await.unwrap();
        let stored = store.get(&RECORD.path, LIMIT).await.unwrap();
        let golden = include_str!("../tests/golden/retention-state-1.json");
        assert_eq!(stored, golden.trim_end());
        assert_eq!(RetentionState::load(&store).await.unwrap(), state);
    }

    #[test]
    fn untagged_images_and_immutable_tags_are_part_of_the_rules() {
        let mut settings = crate::tests::settings(1);
        let before = identity(&settings, &[]);
        let immutable = ImmutableRule {
            repositories: vec!["**".to_owned()],
            tags: vec!["v*".to_owned()],
            except: Vec::new(),
            deletable: true,
        };
        let mut excepting = immutable.clone();
        excepting.except.push("v0".to_owned());
        assert_ne!(
            immutable_identity(&excepting),
            immutable_identity(&immutable)
        );
        assert_ne!(identity(&settings, &[immutable]), before);
        settings.rules[0].remove_untagged = true;
        assert_ne!(identity(&settings, &[]), before);
    }

    #[test]
    fn a_confirmed_amount_stays_usual() {
        let golden = include_str!("../tests/golden/retention-state-2.json").trim_end();
        let mut state: RetentionState = serde_json::from_str(golden).unwrap();
        assert_eq!(serde_json::to_string(&state).unwrap(), golden);
        (0..RUNS).for_each(|_| state.add_run(0));
        assert_eq!(state.limit(), 220);
    }

    #[test]
    fn the_stored_rules_tell_which_repositories_have_changed() {
        let config = |newest| Config {
            retention: Some(crate::tests::settings(newest)),
            ..Config::default()
        };
        let mut state = RetentionState::default();
        state.adopt(&config(1));
        let golden = include_str!("../tests/golden/retention-state-3.json").trim_end();
        assert_eq!(serde_json::to_string(&state).unwrap(), golden);

        let state: RetentionState = serde_json::from_str(golden).unwrap();
        assert!(state.changes_in(&config(1)).is_none());
        let changes = state.changes_in(&config(2)).unwrap();
        assert!(changes.affect(&crate::tests::name()));
    }

    #[test]
    fn a_run_may_remove_twice_as_much_as_one_of_the_last_ten() {
        let mut state = RetentionState::default();
        assert_eq!(state.limit(), 100);
        state.add_run(400);
        for _ in 0..9 {
            assert_eq!(state.limit(), 800);
            state.add_run(0);
        }
        assert_eq!(state.limit(), 800);
        state.add_run(0);
        assert_eq!(state.limit(), 100);
    }
}
