//! When manifests were last pulled, and until when they count as in use.
//!
//! ```text
//! /roadstead/retention/pulls/<id>
//!   "roadstead pull times 1\n" <since> <written>
//!   then for each manifest, ordered by key: <key> <pulled> <pinned until> <marked until>
//! ```
//! Each field has eight bytes, big-endian. Times are milliseconds since 1970 by the clock of the store, or 0.
//!
//! Files never change, and the latest time of each field counts. A node merges the files, writes a new one, and then
//! removes those that it has merged: so nodes need no lock, and a node that was paused loses no time of another one.

use std::time::Duration;

use roadstead_machine::Timestamp;
use roadstead_oci::{Digest, Name};
use roadstead_storage_driver::{Driver, Put, StoreError, StorePath};
use sha2::{Digest as _, Sha256};

use crate::refusal::{CollectError, CollectRefusal};
use crate::removed_tags::{files_in, new_file_in};

const DIRECTORY: &str = "/roadstead/retention/pulls";
const HEADER: &[u8] = b"roadstead pull times 1\n";

/// A registry with rules writes each day. After this time without a file, another registry may have served the store.
const LONGEST_GAP: Duration = Duration::from_hours(7 * 24);

/// Listings after which a reader gives up: each time, a node replaced a file before it was read.
const ATTEMPTS: usize = 16;

/// Identifies a manifest in a repository. Two that collide keep each other for too long.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ManifestKey(pub(crate) u64);

impl ManifestKey {
    pub fn of(repository: &Name, digest: &Digest) -> Self {
        let hash = Sha256::new().chain_update(repository.as_str());
        let hash = hash.chain_update("@").chain_update(digest.hex()).finalize();
        Self(hash.first_chunk().copied().map_or(0, u64::from_be_bytes))
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ManifestUse {
    pub pulled: Option<Timestamp>,
    /// After a pull by digest: the manifest stays, with or without a tag.
    pub pinned_until: Option<Timestamp>,
    /// After an operator's mark: its tags stay, too.
    pub marked_until: Option<Timestamp>,
}

impl ManifestUse {
    #[must_use]
    pub fn merged(self, other: Self) -> Self {
        Self {
            pulled: self.pulled.max(other.pulled),
            pinned_until: self.pinned_until.max(other.pinned_until),
            marked_until: self.marked_until.max(other.marked_until),
        }
    }

    pub(crate) fn is_in_use(self, now: Timestamp) -> bool {
        self.pinned_until.max(self.marked_until) > Some(now)
    }
}

/// The pulls that all nodes have saved.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PullTimes {
    since: Timestamp,
    written: Timestamp,
    /// Ordered by key.
    uses: Vec<(ManifestKey, ManifestUse)>,
    files: Vec<StorePath>,
}

impl PullTimes {
    /// Manifests at most, in a file of 16 MB. Beyond that, the least recently used ones are forgotten.
    pub const LIMIT: usize = 500_000;

    pub async fn load(store: &dyn Driver) -> Result<Self, CollectError> {
        let mut attempt = 1;
        loop {
            match Self::read_files(store).await {
                Err(CollectError::Store(StoreError::NotFound(_))) if attempt < ATTEMPTS => {
                    attempt += 1;
                }
                read => return read,
            }
        }
    }

    async fn read_files(store: &dyn Driver) -> Result<Self, CollectError> {
        let mut all = Self::default();
        for path in files_in(store, DIRECTORY).await? {
            let limit = HEADER.len() + 16 + 32 * Self::LIMIT;
            let file = Self::decode(&store.get(&path, limit).await?);
            let file = file.ok_or_else(|| CollectRefusal::DamagedPullTimes.at(&path))?;
            all.since = all.since.max(file.since);
            all.written = all.written.max(file.written);
            all.add(file.uses);
            all.files.push(path);
        }
        Ok(all)
    }

    /// Replaces the files that were loaded.
    pub async fn save(&mut self, store: &dyn Driver, now: Timestamp) -> Result<(), StoreError> {
        (self.since, self.written) = (self.recorded_since(now), now);
        self.forget_beyond(Self::LIMIT);
        let (path, content) = (new_file_in(DIRECTORY)?, self.encode().into());
        let files = vec![path.clone()];
        store.put(vec![Put { path, content }]).await?;
        for merged in std::mem::replace(&mut self.files, files) {
            match store.remove(&merged).await {
                Err(StoreError::NotFound(_)) => {}
                removed => removed?,
            }
        }
        Ok(())
    }

    /// Earlier pulls may be unknown.
    pub fn recorded_since(&self, now: Timestamp) -> Timestamp {
        if self.written.plus(LONGEST_GAP) < now {
            return now;
        }
        self.since
    }

    pub fn manifests(&self) -> usize {
        self.uses.len()
    }

    pub fn find(&self, key: ManifestKey) -> ManifestUse {
        let found = self.uses.binary_search_by_key(&key, |(key, _)| *key);
        found.map(|at| self.uses[at].1).unwrap_or_default()
    }

    pub fn has_marks(&self, now: Timestamp) -> bool {
        self.uses.iter().any(|(_, it)| it.marked_until > Some(now))
    }

    pub fn add(&mut self, uses: impl IntoIterator<Item = (ManifestKey, ManifestUse)>) {
        self.uses.extend(uses);
        // The stable sort merges ordered parts in linear time.
        self.uses.sort_by_key(|(key, _)| *key);
        self.uses.dedup_by(|next, kept| {
            if next.0 == kept.0 {
                kept.1 = kept.1.merged(next.1);
            }
            next.0 == kept.0
        });
    }

    /// A forgotten pull must not make an image look unused: the record then begins after it.
    pub(crate) fn forget_beyond(&mut self, limit: usize) {
        let excess = self.uses.len().saturating_sub(limit);
        if excess == 0 {
            return;
        }
        self.uses
            .sort_unstable_by_key(|(_, it)| it.pulled.max(it.pinned_until).max(it.marked_until));
        let forgotten = self.uses.drain(..excess).filter_map(|(_, it)| it.pulled);
        self.since = forgotten.fold(self.since, Timestamp::max);
        self.uses.sort_unstable_by_key(|(key, _)| *key);
    }

    fn encode(&self) -> Vec<u8> {
        let time = |time: Option<Timestamp>| time.unwrap_or_default().0;
        let entries = self.uses.iter().flat_map(|(key, it)| {
            [
                key.0,
                time(it.pulled),
                time(it.pinned_until),
                time(it.marked_until),
            ]
        });
        let fields = [self.since.0, self.written.0].into_iter().chain(entries);
        let mut bytes = HEADER.to_vec();
        bytes.extend(fields.flat_map(u64::to_be_bytes));
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let ([since, written, entries @ ..], []) = bytes.strip_prefix(HEADER)?.as_chunks::<8>()
        else {
            return None;
        };
        let (entries, []) = entries.as_chunks::<4>() else {
            return None;
        };
        let time =
            |field: &[u8; 8]| Some(Timestamp(u64::from_be_bytes(*field))).filter(|it| it.0 > 0);
        let uses = entries.iter().map(|[key, pulled, pinned, marked]| {
            let used = ManifestUse {
                pulled: time(pulled),
                pinned_until: time(pinned),
                marked_until: time(marked),
            };
            (ManifestKey(u64::from_be_bytes(*key)), used)
        });
        Some(Self {
            since: time(since)?,
            written: time(written)?,
            uses: uses.collect(),
            files: Vec::new(),
        })
    }
}
