//! Retention: removes the tags that rules of the configuration match and do not keep.
//!
//! ```text
//! read the tags ──▶ decide ──▶ note the tags that go ──▶ remove them     (... ──▶ the garbage collection removes the images)
//!                                      └──▶ restore, for some time
//! ```
//! `roadstead_tag_rules` decides; `DESIGN.md` explains why no image is lost.

mod count;
mod deletions;
mod fingerprint;
mod full;
mod identity;
mod in_use;
mod leftovers;
mod node_settings;
mod planner;
mod removal;
mod restore;
mod restored;
mod rule_changes;
mod run;
mod running_deletion;
mod schedule;
mod start;
mod state;
mod unreliable_times;
mod waiting;

use std::collections::HashSet;
use std::sync::Arc;

use roadstead_admin::RetentionFingerprint;
use roadstead_config::{Config, RetentionSettings};
use roadstead_content::{Content, RegistryError};
use roadstead_oci::NamePatterns;
use roadstead_replication::Records;
use roadstead_repository::ManifestKey;
use roadstead_storage_driver::Driver;
use roadstead_telemetry::metrics::RetentionMetrics;
use roadstead_util::Derived;
use tokio::sync::{Mutex, RwLock};
use tokio_util::sync::CancellationToken;

pub use count::{Removals, TagCount};
pub use fingerprint::retention_fingerprint;
pub use leftovers::UntaggedDecision;
pub use node_settings::retention_differences;
pub use planner::{RepositoryDecisions, RepositoryWalk, RetentionPlanner};
pub use restored::keeping_push_time;
pub use run::RetentionOutput;
pub use running_deletion::RunningDeletion;
pub use schedule::{RetentionJob, ScheduledRun};

/// Requests to the store at a time.
const AT_ONCE: usize = 16;

const INTERRUPTED: RegistryError =
    RegistryError::Unsupported("interrupted: only the listed tags have changed");

/// Carries out retention. Cheap to clone.
#[derive(Clone, derive_more::Debug)]
#[debug("Retention({planner:?})")]
pub struct Retention {
    content: Arc<Content>,
    metrics: RetentionMetrics,
    /// Held by a run.
    running: Arc<Mutex<()>>,
    /// The images that were marked since the present run began. A mark waits for the removals that hold it.
    marked: Arc<RwLock<HashSet<ManifestKey>>>,
    planner: Arc<Derived<Config, Option<RetentionPlanner>>>,
    records: Records,
    /// The policy with which the present run began.
    of_run: Option<Arc<Config>>,
    /// Limits runs and lists to the repositories that their requester administers.
    pub within: Option<NamePatterns>,
    /// Stops a command between tags: the changes that have begun are completed, and reported.
    pub interrupted: CancellationToken,
    /// No server runs: this process ends with its command, and so does all that it keeps in memory.
    pub is_offline: bool,
}

impl Retention {
    pub fn new(content: &Arc<Content>, metrics: RetentionMetrics) -> Self {
        let backend = &content.backend;
        let store = Arc::clone(&backend.store);
        let planner = move |config: &Config| RetentionPlanner::new(Arc::clone(&store), config);
        Self {
            planner: Arc::new(backend.policy.derive(planner)),
            records: Records::new(Arc::clone(&backend.store)),
            of_run: None,
            within: None,
            content: Arc::clone(content),
            metrics,
            running: Arc::default(),
            marked: Arc::default(),
            interrupted: CancellationToken::new(),
            is_offline: false,
        }
    }

    /// Shares replication's records of push times, so that the process has them in memory only once.
    pub fn share_records(&mut self, records: &Records) {
        self.records = records.clone();
    }

    /// Decides by the rules in force. `None` without rules: tags can be restored all the same.
    pub fn planner(&self) -> Option<RetentionPlanner> {
        let mut planner = Option::clone(&self.planner.get())?;
        planner.records = self.records.clone();
        Some(planner.within(self.within.clone()))
    }

    /// The planner for a run, and a copy that keeps its policy: a removal must get the undo of the rule that decided it.
    fn begin_with_present_policy(&self) -> Option<(Self, RetentionPlanner)> {
        let planner = self.planner()?;
        let run = Self {
            of_run: Some(planner.config()),
            ..self.clone()
        };
        Some((run, planner))
    }

    /// Whether a reload has changed the settings of the present run.
    fn has_outdated_policy(&self) -> bool {
        let in_force = self.content.backend.policy.get();
        let own = self.config();
        own.retention != in_force.retention || own.immutable != in_force.immutable
    }

    /// An interruption drops `work`, which therefore must change no tag.
    async fn unless_interrupted<F: Future>(&self, work: F) -> Result<F::Output, RegistryError> {
        let ended = self.interrupted.run_until_cancelled(Box::pin(work)).await;
        ended.ok_or(INTERRUPTED)
    }

    fn store(&self) -> &dyn Driver {
        &*self.content.backend.store
    }

    fn config(&self) -> Arc<Config> {
        let of_run = self.of_run.clone();
        of_run.unwrap_or_else(|| self.content.backend.policy.get())
    }

    pub fn fingerprint(&self) -> RetentionFingerprint {
        retention_fingerprint(&self.config())
    }

    fn settings(&self) -> Option<RetentionSettings> {
        self.config().retention.clone()
    }
}

#[cfg(test)]
mod tests;
