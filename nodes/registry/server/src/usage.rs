//! The space that repositories take, and quotas for it. `usage/DESIGN.md` has the reasons.

mod breakdown;
mod counter;
mod quotas;
mod tracker;
pub(crate) mod untagged;

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::time::SystemTime;

use roadstead_oci::{Digest, Name};

pub use breakdown::{UntaggedBytes, UntaggedReport};
pub use counter::UsageCounter;
pub(crate) use counter::UsageScope;
pub use quotas::QuotaRefusal;
pub(crate) use quotas::Quotas;
pub(crate) use tracker::UsageTracker;
pub use untagged::{UntaggedImage, UntaggedState};

/// The first 128 bits of a digest: no client can find two blobs that share them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct ContentId([u8; 16]);

impl ContentId {
    fn of(digest: &Digest) -> Self {
        let number = digest
            .hex()
            .get(..32)
            .and_then(|hex| u128::from_str_radix(hex, 16).ok());
        Self(number.unwrap_or_default().to_be_bytes())
    }
}

/// Manifests and blobs, each once, with their bytes.
type ContentSizes = HashMap<ContentId, u64>;

/// Of a repository, or of all repositories in a namespace.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SpaceUsage {
    /// Manifests and the blobs that they reference. Shared content counts once.
    pub bytes: u64,
    pub manifests: usize,
    pub tags: usize,
    /// The last push of a manifest.
    pub pushed: Option<SystemTime>,
}

/// The result of a count.
#[derive(Debug, Default)]
pub struct UsageReport {
    pub total: SpaceUsage,
    pub repositories: BTreeMap<Name, SpaceUsage>,
    pub namespaces: BTreeMap<Name, SpaceUsage>,
    content: ContentSizes,
}

impl UsageReport {
    pub fn largest_first(&self) -> Vec<(&Name, &SpaceUsage)> {
        let mut all: Vec<_> = self.repositories.iter().collect();
        all.sort_by_key(|(_, usage)| Reverse(usage.bytes));
        all
    }
}
