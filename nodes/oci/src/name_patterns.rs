//! A part of the registry, such as the one that a team administers.

use serde::{Deserialize, Serialize};

use crate::{Name, covers};

/// A few patterns for repositories. By default there are none, and no repository matches.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamePatterns(Vec<String>);

impl FromIterator<String> for NamePatterns {
    fn from_iter<I: IntoIterator<Item = String>>(patterns: I) -> Self {
        let mut patterns = Vec::from_iter(patterns);
        patterns.sort_unstable();
        patterns.dedup();
        Self(patterns)
    }
}

impl NamePatterns {
    /// Sorted.
    pub fn as_slice(&self) -> &[String] {
        &self.0
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn has(&self, name: &Name) -> bool {
        self.covers(name.as_str())
    }

    /// Whether one of the patterns [covers] this one.
    pub fn covers(&self, pattern: &str) -> bool {
        self.0.iter().any(|own| covers(own, pattern))
    }

    /// Whether all repositories below this namespace match. It may end with a slash.
    pub fn has_namespace(&self, namespace: &str) -> bool {
        let namespace = namespace.trim_end_matches('/');
        !namespace.is_empty() && self.covers(&format!("{namespace}/**"))
    }

    /// Whether a name that begins like this can match.
    pub fn may_have(&self, beginning: &str) -> bool {
        self.0.iter().any(|pattern| {
            let literal = pattern.split('*').next().unwrap_or_default();
            literal.starts_with(beginning) || beginning.starts_with(literal)
        })
    }

    /// Patterns that match only what both match. Two patterns that merely overlap are left out.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Self {
        let own = self.0.iter().filter(|pattern| other.covers(pattern));
        let others = other.0.iter().filter(|pattern| self.covers(pattern));
        own.chain(others).cloned().collect()
    }
}
