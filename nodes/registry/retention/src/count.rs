//! Counts decisions, and selects the repositories of a scheduled run. Runs, previews and the web UI share it.

use std::collections::BTreeMap;

use roadstead_content::RegistryError;
use roadstead_oci::Name;

use crate::planner::{RepositoryDecisions, RetentionPlanner};
use crate::waiting::WaitReason;

/// Warnings about repositories that a count collects.
const WARNINGS: usize = 20;

#[derive(Debug, Default, Clone, Copy)]
pub struct Removals {
    pub tags: usize,
    pub untagged: usize,
}

impl Removals {
    pub fn total(self) -> usize {
        self.tags + self.untagged
    }

    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        let (tags, untagged) = (self.tags + other.tags, self.untagged + other.untagged);
        Self { tags, untagged }
    }
}

#[derive(Debug, Default)]
pub struct TagCount {
    pub all: usize,
    pub to_remove: Removals,
    /// The repositories with removals that need no confirmation, unless they are too many.
    pub unattended: BTreeMap<Name, Removals>,
    /// Sentences about the first repositories that wait for one, or cannot be read.
    pub warnings: Vec<String>,
    /// Whether images would go from a repository that has no tags.
    pub has_digest_only: bool,
    /// Sentences about patterns.
    pub unmatched: Vec<String>,
}

impl TagCount {
    pub fn add(&mut self, decided: &RepositoryDecisions) {
        let (tags, untagged) = (decided.removed().count(), decided.released().count());
        let going = Removals { tags, untagged };
        self.all += decided.images.len();
        self.to_remove = self.to_remove.plus(going);
        self.has_digest_only |= decided.wait_reason() == Some(WaitReason::Untagged);
        if let Some(warning) = decided.warning() {
            self.warnings.push(warning);
            self.warnings.truncate(WARNINGS);
        } else if going.total() > 0 {
            self.unattended.insert(decided.name.clone(), going);
        }
    }

    /// Selects the repositories that a scheduled run cleans within `limit` removals. It skips those that exceed the
    /// limit alone, and if necessary the largest other one. If the rest still exceeds it, all repositories wait.
    pub fn within(&self, limit: usize) -> BTreeMap<Name, Removals> {
        let amounts = self.unattended.values().map(|it| it.total());
        let up_to = |most: usize| amounts.clone().filter(move |it| *it <= most);
        let below_largest = up_to(limit).max().unwrap_or_default().saturating_sub(1);
        let fits = |most: &usize| up_to(*most).sum::<usize>() <= limit;
        let most = [limit, below_largest].into_iter().find(fits);
        let mut due = self.unattended.clone();
        due.retain(|_, it| Some(it.total()) <= most);
        due
    }
}

impl RetentionPlanner {
    pub async fn count(&self) -> Result<TagCount, RegistryError> {
        let (mut walk, mut counted) = (self.walk().await?, TagCount::default());
        while let Some(decided) = walk.next().await? {
            counted.add(&decided);
        }
        counted.unmatched = walk.unmatched_patterns();
        Ok(counted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_repositories_wait_alone_and_many_small_ones_together() {
        let due = |amounts: &[usize]| -> Vec<usize> {
            let mut count = TagCount::default();
            for (at, amount) in amounts.iter().enumerate() {
                let going = Removals {
                    tags: 1,
                    untagged: amount - 1,
                };
                count
                    .unattended
                    .insert(format!("r{at}").parse().unwrap(), going);
            }
            count
                .within(100)
                .into_values()
                .map(Removals::total)
                .collect()
        };
        assert_eq!(due(&[60, 40]), [60, 40]);
        assert_eq!(due(&[101, 500, 90, 2]), [90, 2]);
        assert_eq!(due(&[99, 2]), [2]);
        assert!(due(&[60, 60]).is_empty());
        assert!(due(&[40, 41, 42, 43, 1]).is_empty());
    }
}
