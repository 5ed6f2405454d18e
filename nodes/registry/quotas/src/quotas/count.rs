//! The stored count of the repositories that have a quota.
//!
//! ```text
//! /roadstead/quotas/count-<number>      a `QuotaCount` in postcard, after the number of its format
//! ```
//! The highest number is valid. A merge creates the next one, and only then removes the files that it has replaced.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use roadstead_metadata_client::{EncodeError, Timestamp};
use roadstead_oci::Name;
use roadstead_repository::MirrorScope;
use serde::{Deserialize, Serialize};

use roadstead_images::{ContentId, ContentSizes, SpaceUsage, UsageReport};

const FORMAT: u8 = 1;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct QuotaCount {
    /// The prefixes below which all repositories were counted, and when. `None` is the whole registry.
    pub(super) prefixes: Vec<Option<Name>>,
    pub(super) counted_at: Timestamp,
    /// The files of changes that it includes, and that may still exist.
    pub(super) merged: BTreeSet<String>,
    pub(super) repositories: BTreeMap<Name, RepositoryCount>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RepositoryCount {
    /// The sizes of each manifest and its parts. They never change, so no later count reads that manifest again.
    pub(super) manifests: BTreeMap<ContentId, Vec<(ContentId, u64)>>,
    /// The manifests that retention has removed, and that wait for a collection.
    pub(super) removed: BTreeSet<ContentId>,
    /// The latest removal by retention that `removed` reflects.
    pub(super) last_removal: Option<Timestamp>,
    /// The blobs that were uploaded, and that no manifest has named since.
    pub(super) uploads: BTreeMap<ContentId, u64>,
    pub(super) tags: usize,
}

pub(super) fn is_within(name: &Name, prefix: Option<&Name>) -> bool {
    prefix.is_none_or(|prefix| name.is_within(prefix))
}

impl QuotaCount {
    pub(super) fn file(number: u64) -> String {
        format!("count-{number}")
    }

    pub(super) fn number_in(file: &str) -> Option<u64> {
        file.strip_prefix("count-")?.parse().ok()
    }

    pub(super) fn encode(&self) -> Result<Vec<u8>, EncodeError> {
        let mut content = vec![FORMAT];
        postcard::to_extend(self, &mut content)?;
        Ok(content)
    }

    pub(super) fn decode(content: &[u8]) -> Option<Self> {
        postcard::from_bytes(content.strip_prefix(&[FORMAT])?).ok()
    }

    pub(super) fn covers(&self, prefix: Option<&Name>) -> bool {
        self.prefixes.iter().any(|counted| match prefix {
            Some(prefix) => is_within(prefix, counted.as_ref()),
            None => counted.is_none(),
        })
    }

    /// Puts a count of all repositories, which began with `base`, on top of the `newer` count that another node has stored meanwhile.
    pub(super) fn rebased(mut self, base: &Self, newer: &Self) -> Self {
        self.repositories
            .retain(|name, _| base.repositories.get(name) == newer.repositories.get(name));
        for (name, repository) in &newer.repositories {
            if base.repositories.get(name) != Some(repository) {
                self.repositories.insert(name.clone(), repository.clone());
            }
        }
        // Merging a change twice does no harm.
        self.merged.clone_from(&newer.merged);
        self
    }

    /// The space below a prefix, without that of mirrors. Shared content counts once.
    pub(super) fn report(&self, prefix: Option<&Name>, mirrors: &MirrorScope) -> UsageReport {
        let from = prefix.map_or(Bound::Unbounded, Bound::Included);
        let beginning = prefix.map_or("", Name::as_str);
        let candidates = self.repositories.range::<Name, _>((from, Bound::Unbounded));
        let below = candidates
            .take_while(|(name, _)| name.as_str().starts_with(beginning))
            .filter(|(name, _)| is_within(name, prefix) && !mirrors.contains(name));

        let mut report = UsageReport::default();
        for (name, repository) in below {
            let manifests = repository
                .manifests
                .iter()
                .filter(|(id, _)| !repository.removed.contains(id));
            let images = manifests.flat_map(|(_, parts)| parts.iter().copied());
            let content: ContentSizes = images.chain(repository.uploads.clone()).collect();

            let usage = SpaceUsage {
                bytes: sum(content.values()),
                manifests: repository.manifests.len(),
                tags: repository.tags,
                ..SpaceUsage::default()
            };
            report.repositories.insert(name.clone(), usage);
            report.content.extend(content);
        }
        report.total.bytes = sum(report.content.values());
        report
    }
}

pub(super) fn sum(sizes: impl Iterator<Item: Borrow<u64>>) -> u64 {
    sizes.fold(0, |sum, size| sum.saturating_add(*size.borrow()))
}
