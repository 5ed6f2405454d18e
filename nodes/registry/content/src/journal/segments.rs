//! Segments: the compacted entries of a repository.
//!
//! ```text
//! /roadstead/journal/<SHA-256 of the name>/<milliseconds in 16 digits>-<id>-<number of entries>      an entry in each line
//! ```
//! A segment never changes. A merge writes a new one, and then removes those that it has read: so it needs no lock.
//!
//! A long past gets a segment of its own, whose id ends in `past`. A list of tags does not read it.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Algorithm, Digest, Name, Tag};
use roadstead_storage_driver::layout::own::JOURNAL;
use roadstead_storage_driver::{Optional as _, StoreError, StorePath};

use super::entry::JournalEntry;
use super::history::{prune, sort, split_present};
use super::{AT_ONCE, Journal, now};

/// The largest segment that is read, in bytes: enough for millions of tags.
const LIMIT: usize = 1 << 30;

/// A segment with up to so many entries joins each merge, so that most repositories have one.
const SMALL: usize = 256;

/// From so many entries on, a merge sets apart those that explain no present tag.
const LONG_PAST: usize = 1000;
const PAST: &str = "past";

/// A segment older than this causes a merge of all segments, which applies the limits of the history.
const MERGED_WITHIN: Duration = Duration::from_hours(7 * 24);

/// Attempts to read a repository's segments: a concurrent merge may remove one after it was listed.
const ATTEMPTS: usize = 20;

pub(super) fn hash(name: &Name) -> Digest {
    Digest::of(Algorithm::Sha256, name.as_str().as_bytes())
}

pub(super) fn directory(name: &Name) -> Result<StorePath, StoreError> {
    Ok(JOURNAL.join(hash(name).hex())?)
}

/// A unique file name that begins with the present time, so that names sort by age.
pub(super) fn new_name() -> String {
    format!("{:016}-{}", now().0, uuid::Uuid::new_v4().simple())
}

pub(super) fn time_in(name: &str) -> Option<Timestamp> {
    name.split_once('-')?.0.parse().ok().map(Timestamp)
}

/// The entries that a reader needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wanted {
    All,
    PresentTags,
}

struct Segment {
    path: StorePath,
    written: Timestamp,
    entries: usize,
}

impl Journal {
    async fn segments(&self, directory: &StorePath) -> Result<Vec<Segment>, StoreError> {
        let files = self.store.list_or_empty(directory).await?.into_iter();
        let segments = files.filter_map(|it| {
            Some(Segment {
                path: directory.join(&it.name).ok()?,
                written: time_in(&it.name)?,
                entries: it.name.splitn(3, '-').nth(2)?.parse().ok()?,
            })
        });
        Ok(segments.collect())
    }

    /// Skips damaged lines. Fails with `NotFound` if a merge has replaced a segment.
    async fn load(
        &self,
        paths: &[StorePath],
        tag: Option<&Tag>,
    ) -> Result<Vec<JournalEntry>, StoreError> {
        // Selects lines by their beginning, which is much faster than parsing the lines of other tags.
        let start = tag.map_or_else(String::new, |it| format!(r#"{{"reference":"{it}""#));
        let mut entries = Vec::new();
        for content in self.store.get_each(paths, LIMIT).await? {
            let content = content?;
            let text = String::from_utf8_lossy(&content);
            let lines = text.lines().filter(|it| it.starts_with(&start));
            entries.extend(lines.filter_map(|it| serde_json::from_str::<JournalEntry>(it).ok()));
        }
        Ok(entries)
    }

    pub(super) async fn read_segments(
        &self,
        name: &Name,
        tag: Option<&Tag>,
        wanted: Wanted,
    ) -> Result<Vec<JournalEntry>, StoreError> {
        let mut attempts = 1;
        loop {
            let segments = self.segments(&directory(name)?).await?;
            let mut paths: Vec<_> = segments.into_iter().map(|segment| segment.path).collect();
            paths.retain(|path| wanted == Wanted::All || !path.name().contains(PAST));
            match self.load(&paths, tag).await {
                Err(StoreError::NotFound(_)) if attempts < ATTEMPTS => attempts += 1,
                read => return read,
            }
        }
    }

    /// Writes entries to a new segment, together with each segment up to twice as large: so entries are rarely rewritten.
    pub(super) async fn merge(
        &self,
        directory: &StorePath,
        mut entries: Vec<JournalEntry>,
    ) -> Result<(), StoreError> {
        let (mut segments, now) = (self.segments(directory).await?, now());
        let is_due = segments
            .iter()
            .any(|it| it.written < now.minus(MERGED_WITHIN));
        if entries.is_empty() && !is_due {
            return Ok(());
        }
        segments.sort_unstable_by_key(|it| it.entries);
        let (mut merged, mut size) = (Vec::new(), entries.len());
        for segment in &segments {
            if is_due || segment.entries <= SMALL || segment.entries / 2 <= size {
                size = size.saturating_add(segment.entries);
                merged.push(segment.path.clone());
            }
        }
        match self.load(&merged, None).await.optional()? {
            Some(earlier) => entries.extend(earlier),
            None => merged.clear(),
        }
        sort(&mut entries);
        if merged.len() == segments.len() {
            prune(&mut entries, now, self.undo);
        }

        let (present, past) = split_present(&entries);
        if past.len() < LONG_PAST {
            self.write_segment(directory, "", entries.iter().collect())
                .await?;
        } else {
            self.write_segment(directory, PAST, past).await?;
            self.write_segment(directory, "", present).await?;
        }
        self.store.remove_files(&merged).await
    }

    async fn write_segment(
        &self,
        directory: &StorePath,
        suffix: &str,
        entries: Vec<&JournalEntry>,
    ) -> Result<(), StoreError> {
        if entries.is_empty() {
            return Ok(());
        }
        let lines = entries.iter().flat_map(serde_json::to_string);
        let content: String = lines.map(|line| line + "\n").collect();
        let path = directory.join(&format!("{}{suffix}-{}", new_name(), entries.len()))?;
        self.store.put_one(&path, content.into()).await
    }

    /// Drops old entries of the repositories that no longer change, and so have no merges.
    pub async fn sweep(&self) -> Result<(), StoreError> {
        let merges = stream::iter(self.directories_to_sweep().await?).map(|directory| async move {
            self.merge(&directory, Vec::new()).await?;
            self.store.prune(&directory).await
        });
        merges.buffer_unordered(AT_ONCE).try_collect().await
    }

    /// One listing of a bucket shows the ages of a thousand segments. On a disk, it is cheap to look into each directory.
    async fn directories_to_sweep(&self) -> Result<Vec<StorePath>, StoreError> {
        let Some(files) = self.store.list_tree(&JOURNAL).await? else {
            return self.store.list_paths(&JOURNAL).await;
        };

        let due_before = now().minus(MERGED_WITHIN);
        let due = files.iter().filter_map(|file| {
            let (directory, segment) = file.split_once('/')?;
            (time_in(segment)? < due_before).then(|| JOURNAL.join(directory).ok())?
        });
        Ok(due.collect::<BTreeSet<_>>().into_iter().collect())
    }
}
