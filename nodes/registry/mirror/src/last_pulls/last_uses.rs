//! The latest use of each digest in a repository, and its encoding.
//!
//! ```text
//! "roadstead mirror uses 1\n"
//! then for each digest: 8 bytes of a hash over repository and digest, 8 bytes with the time in milliseconds
//! ```
//! Both numbers are big-endian. A hash is enough, since the caller knows the digest; two that collide keep content for
//! a while too long.

use std::collections::HashMap;

use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name};
use sha2::{Digest as _, Sha256};

const HEADER: &[u8] = b"roadstead mirror uses 1\n";

/// Digests at most: a hundred thousand images, in some 10 MB of memory and a file of 4 MB. Without its use, content
/// counts as last used when it was stored.
const LIMIT: usize = 1 << 18;

/// The part that is forgotten when there are too many: the least recently used.
const FORGOTTEN: usize = LIMIT / 8;

/// Identifies a digest in a repository.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UseKey(u64);

pub(crate) fn use_key(repository: &Name, digest: &Digest) -> UseKey {
    let hash = Sha256::new()
        .chain_update(repository.as_str())
        .chain_update("@")
        .chain_update(digest.to_string())
        .finalize();
    UseKey(
        hash.first_chunk()
            .map_or(0, |bytes| u64::from_be_bytes(*bytes)),
    )
}

#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct LastUses {
    uses: HashMap<UseKey, Timestamp>,
    is_changed: bool,
}

impl LastUses {
    /// The size of a file at most.
    pub(super) const FILE_LIMIT: usize = HEADER.len() + 16 * LIMIT;

    pub fn find(&self, key: UseKey) -> Option<Timestamp> {
        self.uses.get(&key).copied()
    }

    pub(super) fn latest(&self) -> Option<Timestamp> {
        self.uses.values().max().copied()
    }

    pub fn record(&mut self, key: UseKey, at: Timestamp) {
        let latest = self.uses.entry(key).or_default();
        if *latest < at {
            *latest = at;
            self.is_changed = true;
        }
        if self.uses.len() > LIMIT {
            self.forget_oldest();
        }
    }

    pub(super) fn merge(&mut self, other: Self) {
        for (key, at) in other.uses {
            self.record(key, at);
        }
    }

    /// Forgets earlier uses, except of this content.
    pub fn retain(&mut self, kept: &HashMap<UseKey, Timestamp>, since: Timestamp) {
        let before = self.uses.len();
        self.uses
            .retain(|key, at| *at >= since || kept.contains_key(key));
        self.is_changed |= self.uses.len() < before;
        for (key, at) in kept {
            self.record(*key, *at);
        }
    }

    fn forget_oldest(&mut self) {
        let mut times: Vec<Timestamp> = self.uses.values().copied().collect();
        let (_, oldest, _) = times.select_nth_unstable(FORGOTTEN);
        let oldest = *oldest;
        self.uses.retain(|_, at| *at > oldest);
    }

    /// The content of a file, unless the last one has the same.
    pub(super) fn unsaved(&mut self) -> Option<Vec<u8>> {
        std::mem::take(&mut self.is_changed).then(|| self.encode())
    }

    /// The last content was not saved.
    pub(super) fn retry_save(&mut self) {
        self.is_changed = true;
    }

    fn encode(&self) -> Vec<u8> {
        let mut uses: Vec<_> = self.uses.iter().collect();
        uses.sort_unstable();
        let mut bytes = HEADER.to_vec();
        for (UseKey(key), Timestamp(at)) in uses {
            bytes.extend_from_slice(&key.to_be_bytes());
            bytes.extend_from_slice(&at.to_be_bytes());
        }
        bytes
    }

    /// `None` for another format. A torn last entry is ignored.
    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        let number = |bytes: &[u8]| bytes.first_chunk().map(|bytes| u64::from_be_bytes(*bytes));
        let entries = bytes.strip_prefix(HEADER)?.chunks_exact(16);
        let uses = entries.filter_map(|entry| {
            let (key, at) = entry.split_at(8);
            Some((UseKey(number(key)?), Timestamp(number(at)?)))
        });
        Some(Self {
            uses: uses.collect(),
            is_changed: false,
        })
    }
}

impl FromIterator<(UseKey, Timestamp)> for LastUses {
    fn from_iter<T: IntoIterator<Item = (UseKey, Timestamp)>>(uses: T) -> Self {
        let mut all = Self::default();
        for (key, at) in uses {
            all.record(key, at);
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_uses_is_bounded_and_the_oldest_are_forgotten() {
        let count = LIMIT as u64 + 1;
        let uses: LastUses = (0..count).map(|n| (UseKey(n), Timestamp(n))).collect();
        assert_eq!(uses.find(UseKey(0)), None);
        let kept = uses.find(UseKey(FORGOTTEN as u64 + 1));
        assert!(kept.is_some() && uses.find(UseKey(count - 1)).is_some());
        assert!(uses.encode().len() < LastUses::FILE_LIMIT);
    }
}
