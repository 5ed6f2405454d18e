//! Batches: the changes that a node has saved together, until they are compacted.
//!
//! ```text
//! /roadstead/replication/notes/<milliseconds in 16 digits>-<id>[-<hash of its only repository>]      a list in JSON
//! ```
//! Files that release 1.0.0 wrote lack `entries` and `parts`.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use roadstead_machine::Timestamp;
use roadstead_oci::{Digest, Name};
use roadstead_storage_driver::layout::own::{REPLICATION_LOG, REPLICATION_PENDING};
use roadstead_storage_driver::{Driver, JsonRecord, Optional as _, StoreError};
use serde::{Deserialize, Serialize};

use crate::entry::JournalEntry;
use crate::files::{directory, hash, new_name, time_in};
use crate::segments::Segments;
use crate::{AT_ONCE, Activity, Journal};

/// The largest batch that is read, in bytes.
const LIMIT: usize = 64 << 20;

/// For so long, a leader without replication leaves the changes for peers to a node that has it.
const LEFT_TO_REPLICATION: Duration = Duration::from_hours(24);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PendingChange {
    Change(PendingEdit),
    /// A command for replication that a client up to 1.2.0 has stored. Readers skip it, so that its batch counts as readable.
    Request(serde_json::Value),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingEdit {
    pub repository: Name,
    /// The tags and digests that replication has to read, also after a failed write.
    pub keys: Vec<String>,
    pub action: PendingAction,
    pub at: Timestamp,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) entries: Vec<JournalEntry>,
    /// The manifests in each index that lost a tag to retention. It may be collected before the leader reads this.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub parts: BTreeMap<Digest, Vec<Digest>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PendingAction {
    Pushed {
        digest: Digest,
        subject: Option<Digest>,
        /// The time of the original push, in a restoration.
        #[serde(skip_serializing_if = "Option::is_none")]
        pushed: Option<Timestamp>,
    },
    /// By a client.
    Deleted,
    /// By retention, or by the garbage collection.
    Removed,
}

/// The name of a file, and its changes; `None` if this release cannot read them.
pub type Batch = (String, Option<Arc<Vec<PendingChange>>>);

impl PendingChange {
    pub(crate) fn edit(&self) -> Option<&PendingEdit> {
        match self {
            Self::Change(edit) => Some(edit),
            Self::Request(_) => None,
        }
    }
}

pub fn changes_in(batches: &[Batch]) -> impl Iterator<Item = &PendingEdit> {
    let readable = batches.iter().flat_map(|(_name, changes)| changes);
    readable.flat_map(|changes| changes.iter().filter_map(PendingChange::edit))
}

/// Whether the batch may have changes for peers, and is so recent that a node with replication may still take it.
fn is_left_to_replication(batch: &Batch) -> bool {
    let (name, changes) = batch;

    let is_local = |change: &PendingChange| change.edit().is_some_and(|edit| edit.keys.is_empty());
    if changes
        .as_ref()
        .is_some_and(|changes| changes.iter().all(is_local))
    {
        return false;
    }

    time_in(name).is_some_and(|saved| saved >= crate::now().minus(LEFT_TO_REPLICATION))
}

async fn batch_names(store: &dyn Driver, limit: usize) -> Result<Vec<String>, StoreError> {
    let entries = store.list(&REPLICATION_PENDING, None, limit).await;
    let entries = entries.optional()?.unwrap_or_default();
    Ok(entries.into_iter().map(|entry| entry.name).collect())
}

/// A cache of the batches that were read, by file name. A batch never changes.
#[derive(Default)]
pub(crate) struct KnownBatches {
    by_name: Mutex<HashMap<String, Option<Arc<Vec<PendingChange>>>>>,
}

impl KnownBatches {
    pub(crate) async fn read(
        &self,
        store: &dyn Driver,
        repository: Option<&Name>,
        limit: usize,
    ) -> Result<Vec<Batch>, StoreError> {
        let mut names = batch_names(store, limit).await?;
        self.by_name
            .lock()
            .retain(|name, _| names.binary_search(name).is_ok());

        if let Some(wanted) = repository.map(hash) {
            names.retain(|name| {
                // A name without a hash matches every repository, since its batch may concern any.
                let hash_prefix = name.split('-').nth(2).unwrap_or("");
                wanted.hex().starts_with(hash_prefix)
            });
        }

        let files = stream::iter(names).map(|name| self.read_one(store, name));
        let files: Vec<Option<Batch>> = files.buffered(AT_ONCE).try_collect().await?;
        Ok(files.into_iter().flatten().collect())
    }

    /// `None` if it has been compacted meanwhile.
    async fn read_one(
        &self,
        store: &dyn Driver,
        name: String,
    ) -> Result<Option<Batch>, StoreError> {
        let known = self.by_name.lock().get(&name).cloned();
        if let Some(changes) = known {
            return Ok(Some((name, changes)));
        }

        let Ok(path) = REPLICATION_PENDING.join(&name) else {
            return Ok(None);
        };
        let changes = match store.get(&path, LIMIT).await {
            Err(StoreError::NotFound(_)) => return Ok(None),
            Err(StoreError::TooLarge { .. }) => None,
            content => serde_json::from_slice(&content?).ok().map(Arc::new),
        };

        let mut known = self.by_name.lock();
        if known.len() < Journal::PAGE {
            known.insert(name.clone(), changes.clone());
        }
        Ok(Some((name, changes)))
    }
}

impl Journal {
    /// Batches that are compacted together.
    pub const PAGE: usize = 1000;

    /// Writes a batch, and returns its name.
    pub async fn save(store: &dyn Driver, changes: &[PendingChange]) -> Result<String, StoreError> {
        let edits = changes.iter().filter_map(PendingChange::edit);
        let mut repositories: Vec<&Name> = edits.map(|edit| &edit.repository).collect();
        repositories.dedup();

        // With the hash in the name, readers of other repositories skip the batch.
        let name = match repositories[..] {
            [only] => format!("{}-{:.16}", new_name(), hash(only).hex()),
            _ => new_name(),
        };

        let record = JsonRecord::new(REPLICATION_PENDING.join(&name)?, LIMIT);
        record.save(store, &changes).await?;
        Ok(name)
    }

    /// Tells replication of collected manifests, which it would otherwise take for lost and copy again. Its log shows
    /// that the site replicates: a command's configuration file may lack the `replication` section.
    pub async fn note_collected(
        store: &dyn Driver,
        manifests: Vec<(Name, Digest)>,
    ) -> Result<(), StoreError> {
        if manifests.is_empty() {
            return Ok(());
        }

        let log = store.list(&REPLICATION_LOG, None, 1).await.optional()?;
        if log.is_none_or(|files| files.is_empty()) {
            return Ok(());
        }

        for together in manifests.chunks(Self::PAGE) {
            let changes = together.iter().map(|(name, digest)| {
                PendingChange::Change(PendingEdit {
                    repository: name.clone(),
                    keys: vec![digest.to_string()],
                    action: PendingAction::Removed,
                    at: crate::now(),
                    entries: Vec::new(),
                    parts: BTreeMap::new(),
                })
            });
            let changes: Vec<_> = changes.collect();
            Self::save(store, &changes).await?;
        }

        Activity::default().announce(store).await;
        Ok(())
    }

    /// When the oldest batch was saved.
    pub async fn oldest_batch(&self) -> Result<Option<Timestamp>, StoreError> {
        let oldest = batch_names(&*self.store, 1).await?.pop();
        Ok(oldest.and_then(|name| time_in(&name)))
    }

    /// With a repository, all batches that may concern it. Without one, the oldest [`PAGE`](Self::PAGE) batches.
    pub async fn batches(&self, of: Option<&Name>) -> Result<Vec<Batch>, StoreError> {
        let limit = if of.is_some() { usize::MAX } else { Self::PAGE };
        self.known.read(&*self.store, of, limit).await
    }

    /// Compacts the batches of all nodes, unless replication does. Returns their number.
    pub async fn compact_all(&self) -> Result<usize, StoreError> {
        self.save_kept_notes().await?;

        let mut compacted = 0;
        let mut has_more = !self.replicates;
        while has_more {
            let mut batches = self.batches(None).await?;
            batches.retain(|batch| !is_left_to_replication(batch));

            let found = batches.len();
            if !self.compact(batches).await? {
                break;
            }

            compacted += found;
            has_more = found == Self::PAGE;
        }
        Ok(compacted)
    }

    pub(crate) fn report_compaction(&self, result: &Result<(), StoreError>) {
        if let Some(error) = self.failures.first(result) {
            tracing::warn!(%error, "could not compact the history of tags; it stays complete, and is compacted after a later change");
        }
    }

    /// Moves the entries into segments, and removes the batches. If a repository fails, its batches stay. Returns
    /// whether all succeeded.
    pub async fn compact(&self, mut batches: Vec<Batch>) -> Result<bool, StoreError> {
        let mut added = HashMap::<Name, Vec<JournalEntry>>::new();
        for edit in changes_in(&batches).filter(|edit| !edit.entries.is_empty()) {
            let entries = added.entry(edit.repository.clone()).or_default();
            entries.extend_from_slice(&edit.entries);
        }

        let merges = stream::iter(added).map(|(name, entries)| async move {
            let merged = self.add_to_segments(&name, entries).await;
            merged.err().map(|error| (name, error))
        });
        let failures: Vec<_> = merges.buffer_unordered(AT_ONCE).collect().await;
        let (failed, mut errors): (HashSet<_>, Vec<_>) = failures.into_iter().flatten().unzip();

        // A batch that stays is merged again for its other repositories, too. Readers drop the duplicates.
        batches.retain(|batch| {
            let mut edits = changes_in(std::slice::from_ref(batch));
            !edits.any(|edit| failed.contains(&edit.repository))
        });
        let paths = batches
            .iter()
            .map(|(name, _changes)| REPLICATION_PENDING.join(name))
            .collect::<Result<Vec<_>, _>>()?;
        self.store.remove_files(&paths).await?;

        self.report_compaction(&errors.pop().map_or(Ok(()), Err));
        Ok(failed.is_empty())
    }

    async fn add_to_segments(
        &self,
        name: &Name,
        entries: Vec<JournalEntry>,
    ) -> Result<(), StoreError> {
        let added = Segments {
            repository: Some(name.clone()),
            entries,
        };
        self.merge(&directory(name)?, added).await
    }
}
