//! Retention: removes the tags that no rule of the configuration keeps.
//!
//! ```text
//! read the tags ──▶ decide ──▶ list the tags that go ──▶ remove them     (... ──▶ the garbage collection removes the images)
//!                                      └──▶ restore, for some time
//! ```
//! `roadstead_tag_rules` decides; `retention/DESIGN.md` explains why no image is lost.

mod command;
mod doubts;
mod files;
mod fingerprint;
mod in_use;
mod leftovers;
mod node_settings;
mod noted_tags;
mod planner;
mod presence;
mod pulls;
mod pushed_again;
mod release;
mod removal;
mod restore;
mod restored;
mod run;
mod schedule;
mod state;
mod waiting;

use std::fmt;
use std::sync::Arc;

use roadstead_config::{Config, RetentionSettings};

use crate::Registry;
use crate::backend::Backend;
use crate::http::Notifier;
use crate::manifests::Manifests;
use crate::tags::Tags;
pub use command::{ImageReference, InvalidRetentionCommand, RetentionCommand, TagSelection};
pub use fingerprint::RetentionFingerprint;
pub use leftovers::UntaggedDecision;
pub use node_settings::retention_differences;
pub(crate) use noted_tags::unreadable;
pub use planner::{RepositoryDecisions, RepositoryWalk, RetentionPlanner};
pub(crate) use pulls::PullRecorder;
pub(crate) use restored::keeping_push_time;
pub(crate) use schedule::RetentionSchedule;

/// Requests to the store at a time.
const AT_ONCE: usize = 16;

/// Carries out retention. Cheap to clone.
#[derive(Clone)]
pub struct Retention {
    backend: Backend,
    tags: Tags,
    manifests: Arc<Manifests>,
    /// `None` without rules: tags can be restored all the same.
    pub(crate) planner: Option<RetentionPlanner>,
    notifier: Option<Notifier>,
}

impl Registry {
    pub fn retention(&self) -> Retention {
        Retention {
            backend: self.backend.clone(),
            tags: self.tags.clone(),
            manifests: Arc::clone(&self.manifests),
            planner: RetentionPlanner::new(Arc::clone(&self.backend.store), self.config()),
            notifier: None,
        }
    }
}

impl Retention {
    /// Sends an event for each removed tag.
    #[must_use]
    pub(crate) fn notifying(self, notifier: Option<Notifier>) -> Self {
        Self { notifier, ..self }
    }

    fn config(&self) -> &Config {
        &self.backend.config
    }

    pub(crate) fn fingerprint(&self) -> RetentionFingerprint {
        RetentionFingerprint::of(self.config())
    }

    fn settings(&self) -> Option<&RetentionSettings> {
        self.config().retention.as_ref()
    }
}

impl fmt::Debug for Retention {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Retention")
            .field("planner", &self.planner)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
