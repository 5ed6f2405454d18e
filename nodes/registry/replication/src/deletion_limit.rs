//! The limit on unusual numbers of deletions. As for retention, usual is twice the largest of the last ten, and at least 100.

use roadstead_config::{Deletions, PeerSettings};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Algorithm, Digest};
use serde::{Deserialize, Serialize};

const USUAL: usize = 100;
const REMEMBERED: usize = 10;
const DAY_MILLIS: u64 = 24 * 60 * 60 * 1000;

/// The followed deletions of one peer.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DeletionLimit {
    /// Days since 1970.
    day: u64,
    /// Counted apart, since the deletion of an image is that of a tag and of a manifest.
    tags: usize,
    manifests: usize,
    /// The numbers of earlier days with deletions and of confirmations, the latest first.
    earlier: Vec<usize>,
    /// It stays engaged on the next day, and over a restart.
    pub(crate) is_engaged: bool,
    /// The [`fingerprint`] of the rules under which the peer's earlier deletions were decided.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) rules: String,
}

/// A hash of the peer's pull rules.
pub(crate) fn fingerprint(peer: &PeerSettings) -> String {
    let rules = peer.pull.iter().map(|rule| {
        let follows = rule.deletions == Deletions::Follow;
        serde_json::json!([rule.repositories, rule.tags, rule.prefix, follows]).to_string()
    });
    let hash = Digest::of(Algorithm::Sha256, rules.collect::<String>().as_bytes());
    hash.hex().chars().take(12).collect()
}

impl DeletionLimit {
    pub(crate) fn limit(&self) -> usize {
        let most = self.earlier.iter().max().copied().unwrap_or_default();
        USUAL.max(most.saturating_mul(2))
    }

    /// Counts these deletions if they may be followed, and returns whether they may.
    pub(crate) fn admit(
        &mut self,
        (tags, manifests): (usize, usize),
        is_confirmed: bool,
        now: Timestamp,
    ) -> bool {
        if self.day < now.0 / DAY_MILLIS {
            self.close_period();
            self.day = now.0 / DAY_MILLIS;
        }
        let sums = (self.tags + tags, self.manifests + manifests);
        self.is_engaged = !is_confirmed && (self.is_engaged || sums.0.max(sums.1) > self.limit());
        if !self.is_engaged {
            (self.tags, self.manifests) = sums;
        }
        if is_confirmed {
            self.close_period();
        }
        !self.is_engaged
    }

    fn close_period(&mut self) {
        let count = std::mem::take(&mut self.tags).max(std::mem::take(&mut self.manifests));
        if count > 0 {
            self.earlier.insert(0, count);
            self.earlier.truncate(REMEMBERED);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deletions_add_up_over_a_day_and_stay_held_until_they_are_confirmed() {
        let (mut deletion_limit, today) = (DeletionLimit::default(), Timestamp(9 * DAY_MILLIS));
        let tomorrow = Timestamp(10 * DAY_MILLIS);
        assert!(deletion_limit.admit((60, 60), false, today));
        assert!(deletion_limit.admit((40, 0), false, today));
        assert!(!deletion_limit.admit((1, 0), false, today));
        assert!(!deletion_limit.admit((1, 0), false, tomorrow));
        assert!(deletion_limit.admit((500, 0), true, tomorrow));
        assert!(deletion_limit.admit((1000, 0), false, tomorrow));
        assert!(!deletion_limit.admit((0, 1001), false, tomorrow));
    }
}
