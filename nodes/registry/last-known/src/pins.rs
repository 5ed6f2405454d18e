//! The repositories that are pinned, and those of them that have changed.

use roadstead_images::RepositoryFilter;
use roadstead_oci::{GlobKind, Globs, Name};
use tokio::sync::Notify;

use crate::work_set::WorkSet;

/// The setting `pinned`, and the work for it.
#[derive(Debug, Default)]
pub(crate) struct PinnedRepositories {
    pub(crate) patterns: Option<Globs>,
    /// The beginnings of the patterns, up to the first star.
    prefixes: Vec<String>,
    pub(crate) changed: WorkSet,
    pub(crate) all_changed: Notify,
    /// Repositories that were pushed to here, of which other nodes have yet to hear.
    pub(crate) pushed: WorkSet,
}

impl PinnedRepositories {
    pub(crate) fn new(patterns: &[String]) -> Self {
        let literal = |pattern: &String| pattern.split('*').next().unwrap_or_default().to_owned();
        Self {
            patterns: (!patterns.is_empty()).then(|| Globs::new(GlobKind::Repository, patterns)),
            prefixes: patterns.iter().map(literal).collect(),
            ..Self::default()
        }
    }

    pub(crate) fn contains(&self, name: &Name) -> bool {
        let patterns = self.patterns.as_ref();
        patterns.is_some_and(|patterns| patterns.matches(name.as_str()))
    }

    /// Reads the repository again soon, if it is pinned.
    pub(crate) fn survey(&self, name: &Name) {
        if self.contains(name) {
            self.changed.add(name.clone());
        }
    }

    /// The same at all nodes.
    pub(crate) fn announce(&self, name: &Name) {
        if self.contains(name) {
            self.changed.add(name.clone());
            self.pushed.add(name.clone());
        }
    }
}

impl RepositoryFilter for PinnedRepositories {
    fn has(&self, name: &Name) -> bool {
        self.contains(name)
    }

    fn may_have(&self, beginning: &str) -> bool {
        let mut prefixes = self.prefixes.iter();
        prefixes.any(|it| it.starts_with(beginning) || beginning.starts_with(it.as_str()))
    }
}
