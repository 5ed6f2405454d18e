//! When content was last pulled, and until when manifests count as in use. [`PullFormat`] has the two stored forms.
//!
//! Files never change, and the latest time of each field counts. A merge writes a new file, and then removes only those that it
//! has read: so it needs no lock, and a node that was paused loses no time of another one.

mod cleanup;
mod files;
mod uses;

use std::collections::HashSet;
use std::time::Duration;

use roadstead_machine::Timestamp;
use roadstead_oci::{Digest, Name};
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{Driver, StoreError, StorePath};
use sha2::{Digest as _, Sha256};

use crate::hold_period::HoldPeriod;
use crate::node_files::{NodeFiles, is_superseded};
use crate::refusal::{CollectError, CollectRefusal};
use crate::walk::files_in;
pub use files::PullFiles;
use files::{is_appended, period_of};
pub use uses::ManifestUse;

const HEADER: &[u8] = b"roadstead pull times 1\n";
const MIRROR_HEADER: &[u8] = b"roadstead mirror uses 1\n";

/// The bytes of a field, and the fields of an entry in each [format](PullFormat).
const FIELD_SIZE: usize = 8;
const MANIFEST_FIELDS: usize = 4;
const MIRROR_FIELDS: usize = 2;

/// Digests of mirrors at most: a hundred thousand images, in 15 MB of memory and a file of 4 MB.
const MIRROR_LIMIT: usize = 1 << 18;

/// A registry with retention rules saves daily. After a longer gap than this, another one may have served unrecorded pulls.
const LONGEST_GAP: Duration = Duration::from_hours(7 * 24);

/// Listings after which a reader gives up: each time, a node replaced a file before it was read.
const ATTEMPTS: usize = 16;

/// Appended files that are in memory at a time. Most have a few entries.
const READ_TOGETHER: usize = 64;

/// `since` and `written` of an appended file, which proves nothing about the pulls of other nodes. Each real time is later.
const NO_TIME: Timestamp = Timestamp(1);

/// The stored formats of pull times. Fields have eight bytes, big-endian, and entries are ordered by key. Times are
/// milliseconds since 1970.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum PullFormat {
    /// For retention and the collection, by the clock of the store. Nodes append [files](PullFiles), and the leader merges them.
    /// ```text
    /// /roadstead/retention/pulls/<name>
    ///   "roadstead pull times 1\n" <since> <written>
    ///   then for each manifest: <key> <pulled> <pinned until> <marked until>, or 0 for no time
    /// ```
    /// Subtracting the name's `inuse` from the two `until` times gives the times of this site's pull and mark.
    /// The time of a mark is the `pulled` of a second entry, with the inverted key, which is merged like any other.
    #[default]
    Manifests,
    /// For eviction, by the clock of the node. Each node has a file; only the evicting one reads the others.
    /// ```text
    /// /roadstead/mirror/uses/<written>-<id>-2
    ///   "roadstead mirror uses 1\n"
    ///   then for each manifest and layer: <key> <pulled>
    /// ```
    Mirror,
}

/// A hash for a manifest in a repository, or a layer of a mirror. A collision only keeps content for too long.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ManifestKey(pub(crate) u64);

impl ManifestKey {
    /// The key in [`PullFormat::Manifests`].
    pub fn of(repository: &Name, digest: &Digest) -> Self {
        Self::hash(repository, digest.hex())
    }

    /// The key in [`PullFormat::Mirror`].
    pub fn mirrored(repository: &Name, digest: &Digest) -> Self {
        Self::hash(repository, digest.as_str())
    }

    /// The key of the entry that has the time of this manifest's mark.
    fn of_mark(self) -> Self {
        Self(!self.0)
    }

    fn hash(repository: &Name, digest: &str) -> Self {
        let hash = Sha256::new()
            .chain_update(repository.as_str())
            .chain_update("@")
            .chain_update(digest)
            .finalize();
        Self(hash.first_chunk().copied().map_or(0, u64::from_be_bytes))
    }
}

/// The pulls that all nodes have saved.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PullTimes {
    format: PullFormat,
    /// The `inuse` period from which `pinned_until` and `marked_until` in `uses` were computed, if it is known.
    in_use: HoldPeriod,
    /// See [`recorded_since`](Self::recorded_since).
    since: Timestamp,
    /// The time of the latest save.
    written: Timestamp,
    /// Ordered by key.
    uses: Vec<(ManifestKey, ManifestUse)>,
    /// Merged files that the next save removes.
    files: Vec<StorePath>,
    /// Merged files of other nodes' mirrors. They stay for an hour, since their nodes may still run, and replace
    /// them themselves.
    node_files: Vec<StorePath>,
}

impl PullTimes {
    /// Manifests at most, in a file of 16 MB. Beyond that, the least recently used ones are forgotten.
    pub const LIMIT: usize = 500_000;

    /// Without `retention`, a mark keeps its image for the default of `inuse`, and so does a pull while the image has no tag.
    pub const DEFAULT_PERIOD: Duration = Duration::from_hours(720);

    pub fn new(format: PullFormat) -> Self {
        Self {
            format,
            ..Self::default()
        }
    }

    /// The `inuse` periods for which the stored files were written. `None` for a name without one.
    pub async fn stored_periods(store: &dyn Driver) -> Result<Vec<Option<Duration>>, StoreError> {
        let files = files_in(store, &own::PULL_TIMES).await?;
        Ok(files.iter().map(period_of).collect())
    }

    /// The period for which a new pull or mark keeps its manifest.
    pub fn period(&self) -> Duration {
        self.in_use.duration().unwrap_or_default()
    }

    /// [`DEFAULT_PERIOD`](Self::DEFAULT_PERIOD), unless the operator has set `inuse`, now or earlier.
    pub fn default_period(&self) -> Option<Duration> {
        let is_set = matches!(self.in_use, HoldPeriod::Written(_)) || !self.period().is_zero();
        (!is_set).then_some(Self::DEFAULT_PERIOD)
    }

    /// Reads all files in [`PullFormat::Manifests`]. With a period, it recomputes until when each manifest is in use.
    pub async fn load(store: &dyn Driver, in_use: HoldPeriod) -> Result<Self, CollectError> {
        let mut times = Self {
            in_use,
            ..Self::default()
        };
        times.merge(store).await?;
        Ok(times)
    }

    /// Brings [loaded](Self::load) times up to date, and returns whether the files have changed. Between two merges, it reads only
    /// those that were appended.
    pub async fn refresh(
        &mut self,
        store: &dyn Driver,
        in_use: HoldPeriod,
    ) -> Result<bool, CollectError> {
        let listed = PullFiles::list(store).await?;
        let PullFiles(paths) = &listed;

        let has_all_known = self.files.iter().all(|file| paths.contains(file));
        if has_all_known && paths.len() == self.files.len() {
            return Ok(false);
        }

        if has_all_known && listed.period(in_use) == self.in_use {
            self.merge(store).await?;
        } else {
            *self = Self::load(store, in_use).await?;
        }
        Ok(true)
    }

    /// Writes these uses to a file of their own, without reading the others.
    pub async fn append(
        store: &dyn Driver,
        in_use: HoldPeriod,
        uses: Vec<(ManifestKey, ManifestUse)>,
    ) -> Result<Self, StoreError> {
        let mut times = Self {
            in_use,
            since: NO_TIME,
            written: NO_TIME,
            ..Self::default()
        };
        times.add(uses);
        times.forget_beyond(Self::LIMIT);

        let path = files::new_appended(in_use)?;
        store.put_one(&path, times.encode().into()).await?;
        Ok(times)
    }

    /// Adds what this process has [appended](Self::append). Ends that were computed for another period are forgotten.
    pub fn add_appended(&mut self, appended: Self) {
        if self.in_use == appended.in_use {
            self.add(appended.uses);
            self.forget_beyond(Self::LIMIT);
        } else {
            *self = appended;
        }
    }

    /// Adds the files that are new since the last merge. Returns whether there were any.
    pub async fn merge(&mut self, store: &dyn Driver) -> Result<bool, CollectError> {
        let directory = match self.format {
            PullFormat::Manifests => own::PULL_TIMES,
            PullFormat::Mirror => own::MIRROR_USES,
        };

        let mut has_new = false;
        let mut vanished = None;
        for _ in 0..ATTEMPTS {
            let listed = PullFiles(files_in(store, &directory).await?);
            let PullFiles(paths) = &listed;
            self.in_use = listed.period(self.in_use);
            self.node_files.retain(|file| paths.contains(file));

            let known: HashSet<_> = self.files.iter().chain(&self.node_files).collect();
            let mut new = paths.clone();
            new.retain(|file| !known.contains(file));
            has_new |= !new.is_empty();

            vanished = self.read_files(store, new).await?;

            // A long listing is no snapshot: it can miss both the old merged file and its replacement.
            let may_lack_merged = listed.appended() > 0 && !listed.has_merged();
            if vanished.is_none() && !may_lack_merged {
                break;
            }
        }

        match vanished {
            Some(file) => Err(StoreError::NotFound(file).into()),
            None => Ok(has_new),
        }
    }

    /// Returns one of the files that a merge has replaced since they were listed.
    async fn read_files(
        &mut self,
        store: &dyn Driver,
        files: Vec<StorePath>,
    ) -> Result<Option<StorePath>, CollectError> {
        let limit = match self.format {
            // The two further fields are `since` and `written`.
            PullFormat::Manifests => {
                HEADER.len() + FIELD_SIZE * (2 + MANIFEST_FIELDS * Self::LIMIT)
            }
            PullFormat::Mirror => MIRROR_HEADER.len() + FIELD_SIZE * MIRROR_FIELDS * MIRROR_LIMIT,
        };
        let (appended, merged): (Vec<_>, Vec<_>) = files.into_iter().partition(is_appended);

        let mut vanished = None;
        // Merged files can be large, so only one is in memory at a time.
        for batch in appended.chunks(READ_TOGETHER).chain(merged.chunks(1)) {
            let contents = store.get_each(batch, limit).await?;
            for (file, content) in batch.iter().zip(contents) {
                match content {
                    Err(StoreError::NotFound(_)) => vanished = Some(file.clone()),
                    content => self.add_file(file.clone(), &content?)?,
                }
            }
        }
        Ok(vanished)
    }

    /// An unreadable file stops retention and the collection, but not eviction: evicted content is fetched again.
    fn add_file(&mut self, path: StorePath, content: &[u8]) -> Result<(), CollectError> {
        match self.format {
            PullFormat::Manifests => {
                self.add_manifests(content, period_of(&path))
                    .ok_or_else(|| CollectRefusal::DamagedPullTimes.at(&path))?;
                self.files.push(path);
            }
            PullFormat::Mirror => {
                if self.add_mirrored(content).is_none() {
                    tracing::warn!(file = %path, "ignored a file with last uses of mirrored images: a newer release wrote it");
                }
                self.node_files.push(path);
            }
        }
        Ok(())
    }

    /// Writes a new file, and removes those that it replaces.
    pub async fn save(&mut self, store: &dyn Driver, now: Timestamp) -> Result<(), StoreError> {
        self.since = self.recorded_since(now);
        self.written = now;

        let path = match self.format {
            PullFormat::Manifests => files::new_merged(self.in_use, now)?,
            PullFormat::Mirror => own::MIRROR_USES.join(&NodeFiles::timed_name(now))?,
        };
        let limit = match self.format {
            PullFormat::Manifests => Self::LIMIT,
            PullFormat::Mirror => MIRROR_LIMIT,
        };
        self.forget_beyond(limit);
        store.put_one(&path, self.encode().into()).await?;

        let is_replaced = |file: &mut StorePath| is_superseded(file, &path, now);
        self.files
            .extend(self.node_files.extract_if(.., is_replaced));

        // The former merged files go first: so a reader that could still read them has listed all appended ones.
        let replaced = std::mem::replace(&mut self.files, vec![path]);
        let (appended, merged): (Vec<_>, Vec<_>) = replaced.into_iter().partition(is_appended);
        store.remove_files(&merged).await?;
        store.remove_files(&appended).await
    }

    /// The time since which all pulls were recorded. Earlier pulls may be unknown.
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
        let mut used = self.entry(key);
        if used.marked_until.is_none() {
            return used;
        }

        // A later end stems from an earlier release, which records no time.
        let mark = self.entry(key.of_mark());
        if mark.marked_until >= used.marked_until {
            used.marked = mark.pulled;
        }

        // Without a period, a mark of this site is stored with its own time as its end.
        if let Some(marked) = used.marked
            && used.marked_until == used.marked
            && let Some(period) = self.default_period()
        {
            used.marked_until = Some(marked.plus(period));
        }
        used
    }

    fn entry(&self, key: ManifestKey) -> ManifestUse {
        let Ok(position) = self.uses.binary_search_by_key(&key, |(key, _)| *key) else {
            return ManifestUse::default();
        };

        let (_, used) = self.uses[position];
        used
    }

    pub fn has_marks(&self, now: Timestamp) -> bool {
        self.uses
            .iter()
            .any(|(_, used)| used.marked_until > Some(now))
    }

    pub fn retain(&mut self, is_kept: impl Fn(ManifestKey, ManifestUse) -> bool) {
        self.uses.retain(|(key, used)| is_kept(*key, *used));
    }

    /// Adds uses. For a key that is already known, the latest time of each field counts.
    pub fn add(&mut self, uses: impl IntoIterator<Item = (ManifestKey, ManifestUse)>) {
        for (key, mut used) in uses {
            if let Some(marked) = used.marked.take() {
                let mark = ManifestUse {
                    marked_until: used.marked_until,
                    ..ManifestUse::pulled_at(marked)
                };
                self.uses.push((key.of_mark(), mark));
            }
            self.uses.push((key, used));
        }

        // The stable sort merges ordered parts in linear time.
        self.uses.sort_by_key(|(key, _)| *key);

        self.uses.dedup_by(|(next_key, next), (kept_key, kept)| {
            let is_duplicate = *next_key == *kept_key;
            if is_duplicate {
                *kept = kept.merged(*next);
            }
            is_duplicate
        });
    }

    /// Drops the oldest pulls beyond the limit. The record then begins after them, so that no image wrongly looks
    /// unused.
    pub(crate) fn forget_beyond(&mut self, limit: usize) {
        let excess = self.uses.len().saturating_sub(limit);
        if excess == 0 {
            return;
        }

        self.uses.sort_unstable_by_key(|(_, used)| {
            used.pulled.max(used.pinned_until).max(used.marked_until)
        });
        let forgotten_pulls = self
            .uses
            .drain(..excess)
            .filter_map(|(_, used)| used.pulled);
        self.since = forgotten_pulls.fold(self.since, Timestamp::max);

        self.uses.sort_unstable_by_key(|(key, _)| *key);
    }

    fn encode(&self) -> Vec<u8> {
        match self.format {
            PullFormat::Manifests => self.encode_manifests(),
            PullFormat::Mirror => self.encode_mirrored(),
        }
    }

    fn encode_manifests(&self) -> Vec<u8> {
        let mut bytes = HEADER.to_vec();
        bytes.extend(encode_time(Some(self.since)));
        bytes.extend(encode_time(Some(self.written)));

        for (ManifestKey(key), used) in &self.uses {
            bytes.extend(key.to_be_bytes());
            bytes.extend(encode_time(used.pulled));
            bytes.extend(encode_time(used.pinned_until));
            bytes.extend(encode_time(used.marked_until));
        }
        bytes
    }

    fn encode_mirrored(&self) -> Vec<u8> {
        let mut bytes = MIRROR_HEADER.to_vec();
        for (ManifestKey(key), used) in &self.uses {
            bytes.extend(key.to_be_bytes());
            bytes.extend(encode_time(used.pulled));
        }
        bytes
    }

    /// Merges a file that was written for the `inuse` period `stored_period`. `None` for another format, or a truncated file.
    fn add_manifests(&mut self, bytes: &[u8], stored_period: Option<Duration>) -> Option<()> {
        let (fields, rest) = bytes.strip_prefix(HEADER)?.as_chunks::<FIELD_SIZE>();
        let [since, written, entry_fields @ ..] = fields else {
            return None;
        };
        let (entries, further_fields) = entry_fields.as_chunks::<MANIFEST_FIELDS>();
        if !rest.is_empty() || !further_fields.is_empty() {
            return None;
        }

        self.since = self.since.max(decode_time(*since)?);
        let written = decode_time(*written)?;
        self.written = self.written.max(written);

        // Recomputes an end for the present period. If the file's is unknown, assumes the latest possible pull or mark.
        let present_period = self.in_use;
        let recompute = |stored_end: Timestamp, latest_event: Timestamp| {
            let event = match stored_period {
                Some(period) => stored_end.minus(period),
                None => stored_end.min(latest_event),
            };
            present_period.end(event, stored_end)
        };

        self.add(entries.iter().map(|&[key, pulled, pinned, marked]| {
            let pulled = decode_time(pulled);
            let latest_pull = pulled.unwrap_or(written);
            let used = ManifestUse {
                pulled,
                pinned_until: decode_time(pinned).map(|end| recompute(end, latest_pull)),
                marked: None,
                marked_until: decode_time(marked).map(|end| recompute(end, written)),
            };
            (ManifestKey(u64::from_be_bytes(key)), used)
        }));
        Some(())
    }

    /// `None` for another format. A torn last entry is ignored.
    fn add_mirrored(&mut self, bytes: &[u8]) -> Option<()> {
        let (fields, _torn_field) = bytes.strip_prefix(MIRROR_HEADER)?.as_chunks::<FIELD_SIZE>();
        let (entries, _torn_entry) = fields.as_chunks::<MIRROR_FIELDS>();

        self.add(entries.iter().map(|entry| {
            let [key, pulled] = entry.map(u64::from_be_bytes);
            (ManifestKey(key), ManifestUse::pulled_at(Timestamp(pulled)))
        }));
        self.forget_beyond(MIRROR_LIMIT);
        Some(())
    }
}

/// 0 stands for no time.
fn encode_time(time: Option<Timestamp>) -> [u8; FIELD_SIZE] {
    let Timestamp(millis) = time.unwrap_or_default();
    millis.to_be_bytes()
}

fn decode_time(field: [u8; FIELD_SIZE]) -> Option<Timestamp> {
    match u64::from_be_bytes(field) {
        0 => None,
        millis => Some(Timestamp(millis)),
    }
}

/// Whether a server has had rules for this storage. One with `inuse: 0s` shows only by its runs.
pub async fn has_had_retention(store: &dyn Driver) -> Result<bool, StoreError> {
    let periods = PullTimes::stored_periods(store).await?;
    if periods.iter().flatten().any(|period| !period.is_zero()) {
        return Ok(true);
    }

    let state = [own::RETENTION_STATE];
    Ok(store.which_exist(&state).await?.contains(&true))
}

#[cfg(test)]
mod tests;
