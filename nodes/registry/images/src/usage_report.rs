//! The result of counting the space of repositories.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::SystemTime;

use roadstead_oci::{Digest, Name};
use roadstead_util::format_size;
use serde::{Deserialize, Serialize};

/// The first 128 bits of a digest: no client can find two blobs that share them.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    derive_more::Display,
)]
#[display("{}", hex::encode(_0))]
pub struct ContentId([u8; 16]);

impl ContentId {
    pub fn of(digest: &Digest) -> Self {
        Self::parse(digest.hex()).unwrap_or(Self([0; 16]))
    }

    pub fn parse(hex: &str) -> Option<Self> {
        let number = u128::from_str_radix(hex.get(..32)?, 16).ok()?;
        Some(Self(number.to_be_bytes()))
    }
}

/// Manifests and blobs, each once, with their bytes.
pub type ContentSizes = HashMap<ContentId, u64>;

/// The space that a repository takes, or all repositories in a namespace.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SpaceUsage {
    /// Manifests and the blobs that they reference. Shared content counts once.
    pub bytes: u64,
    pub manifests: usize,
    pub tags: usize,
    /// Those of the tags that hold signatures and SBOMs.
    pub attachments: usize,
    /// The last push of a manifest.
    pub pushed: Option<SystemTime>,
}

/// The space of a [namespace](Name::namespace) at the top. Content counts once within it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NamespaceShare {
    pub repositories: usize,
    /// The bytes that no other namespace has, and that would be free without this one.
    pub own: u64,
    pub shared: u64,
}

#[derive(Debug, Default)]
pub struct UsageReport {
    pub total: SpaceUsage,
    pub repositories: BTreeMap<Name, SpaceUsage>,
    pub namespaces: BTreeMap<Name, SpaceUsage>,
    pub shares: BTreeMap<Name, NamespaceShare>,
    pub content: ContentSizes,
}

impl UsageReport {
    /// Empty if no name has a slash, since the namespaces would only repeat the repositories.
    pub fn largest_namespaces(&self) -> Vec<(Name, NamespaceShare)> {
        if self.namespaces.is_empty() {
            return Vec::new();
        }

        let mut all = Vec::from_iter(self.shares.clone());
        all.sort_by_key(|(_, share)| Reverse(share.own + share.shared));
        all
    }

    pub fn largest_first(&self) -> Vec<(&Name, &SpaceUsage)> {
        let mut all: Vec<_> = self.repositories.iter().collect();
        all.sort_by_key(|(_, usage)| Reverse(usage.bytes));
        all
    }
}

#[derive(Debug, thiserror::Error)]
#[error("quota of {prefix} exceeded: {} used of {} allowed{}", format_size(.used), format_size(.limit), need(*.needed))]
pub struct QuotaRefusal {
    pub prefix: String,
    pub used: u64,
    pub limit: u64,
    /// The new bytes of the layer or image; 0 at the start of an upload.
    pub needed: u64,
    /// The part of `used` that belongs to pushes without a manifest.
    pub unfinished: u64,
    pub report: Arc<UsageReport>,
}

fn need(bytes: u64) -> String {
    let text = format!(", and this image needs {} more", format_size(bytes));
    if bytes > 0 { text } else { String::new() }
}
