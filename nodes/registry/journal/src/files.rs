//! The directory of a repository's journal, and the names of its files.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::TryStreamExt as _;
use roadstead_machine::Timestamp;
use roadstead_oci::{Algorithm, Digest, Name};
use roadstead_repository::walk::side_by_side;
use roadstead_storage_driver::layout::own::JOURNAL;
use roadstead_storage_driver::{Driver, StoreError, StorePath};

use crate::now;

/// The largest file that is read, in bytes: enough for millions of tags.
pub(crate) const LIMIT: usize = 1 << 30;

/// A file with up to so many lines joins each merge, so that most repositories have one of each kind.
const SMALL: usize = 256;

/// A file older than this causes a merge of all files, which applies the limits of the history.
pub(crate) const MERGED_WITHIN: Duration = Duration::from_hours(7 * 24);

/// Attempts to read a repository's files: a concurrent merge may remove one after it was listed.
const ATTEMPTS: usize = 20;

pub(crate) fn hash(name: &Name) -> Digest {
    Digest::of(Algorithm::Sha256, name.as_str().as_bytes())
}

pub(crate) fn directory(name: &Name) -> Result<StorePath, StoreError> {
    Ok(JOURNAL.join(hash(name).hex())?)
}

/// A unique file name that begins with the present time, so that names sort by age.
pub(crate) fn new_name() -> String {
    format!("{:016}-{}", now().0, uuid::Uuid::new_v4().simple())
}

pub(crate) fn time_in(name: &str) -> Option<Timestamp> {
    name.split_once('-')?.0.parse().ok().map(Timestamp)
}

#[derive(Debug, Clone)]
pub(crate) struct JournalFile {
    pub(crate) path: StorePath,
    pub(crate) written: Timestamp,
    pub(crate) lines: usize,
    /// The last stored end of an undo in a file of notes. `None` for a segment.
    pub(crate) until: Option<Timestamp>,
}

impl JournalFile {
    pub(crate) fn parse(path: StorePath) -> Option<Self> {
        let fields: Vec<_> = path.name().split('-').collect();
        let (lines, until) = match fields[..] {
            [_time, _id, lines] => (lines, None),
            [_time, _id, "notes", lines, until] => (lines, Some(Timestamp(until.parse().ok()?))),
            _ => return None,
        };
        Some(Self {
            written: time_in(path.name())?,
            lines: lines.parse().ok()?,
            until,
            path,
        })
    }

    pub(crate) fn paths(files: &[Self]) -> Vec<StorePath> {
        files.iter().map(|file| file.path.clone()).collect()
    }

    /// New lines are merged with each file up to twice as large: so a line is rarely rewritten.
    pub(crate) fn to_merge(files: &[Self], mut lines: usize, takes_all: bool) -> Vec<StorePath> {
        let mut files = Vec::from_iter(files);
        files.sort_unstable_by_key(|file| file.lines);

        let mut merged = Vec::new();
        for file in files {
            if takes_all || file.lines <= SMALL || file.lines / 2 <= lines {
                lines = lines.saturating_add(file.lines);
                merged.push(file.path.clone());
            }
        }
        merged
    }
}

/// A listing of one repository's journal.
#[derive(Debug, Clone)]
pub(crate) struct JournalFiles {
    pub(crate) directory: StorePath,
    pub(crate) segments: Vec<JournalFile>,
    pub(crate) notes: Vec<JournalFile>,
    attempts: usize,
}

impl JournalFiles {
    pub(crate) fn empty(directory: StorePath) -> Self {
        Self {
            directory,
            segments: Vec::new(),
            notes: Vec::new(),
            attempts: 1,
        }
    }

    pub(crate) async fn list(store: &dyn Driver, directory: StorePath) -> Result<Self, StoreError> {
        let mut files = Self::empty(directory);
        for entry in store.list_or_empty(&files.directory).await? {
            files.add(&entry.name);
        }
        Ok(files)
    }

    /// Ignores a name of any other form.
    pub(crate) fn add(&mut self, name: &str) {
        match self.directory.join(name).ok().and_then(JournalFile::parse) {
            Some(file) if file.until.is_some() => self.notes.push(file),
            segment => self.segments.extend(segment),
        }
    }

    /// Finds the file by which a merge has replaced the `vanished` one.
    pub(crate) async fn list_again(
        self,
        store: &dyn Driver,
        vanished: StorePath,
    ) -> Result<Self, StoreError> {
        if self.attempts == ATTEMPTS {
            return Err(StoreError::NotFound(vanished));
        }
        Ok(Self {
            attempts: self.attempts + 1,
            ..Self::list(store, self.directory).await?
        })
    }

    pub(crate) fn is_merge_due(&self) -> bool {
        let due_before = now().minus(MERGED_WITHIN);
        self.segments
            .iter()
            .chain(&self.notes)
            .any(|file| file.written < due_before)
    }

    /// The journals of all repositories. One listing of a bucket has a thousand files; on a disk, each directory is cheap.
    pub(crate) async fn list_all(
        store: &dyn Driver,
    ) -> Result<BTreeMap<StorePath, Self>, StoreError> {
        let Some(paths) = store.list_tree(&JOURNAL).await? else {
            let entries = store.list_or_empty(&JOURNAL).await?.into_iter();
            let directories = entries
                .filter(|entry| entry.is_directory)
                .filter_map(|entry| JOURNAL.join(&entry.name).ok());
            let listings: Vec<_> = directories
                .map(|directory| Self::list(store, directory))
                .collect();
            return side_by_side(listings.into_iter())
                .map_ok(|files| (files.directory.clone(), files))
                .try_collect()
                .await;
        };

        let mut all = BTreeMap::new();
        for (directory, file) in paths.iter().filter_map(|path| path.split_once('/')) {
            if let Ok(directory) = JOURNAL.join(directory) {
                all.entry(directory.clone())
                    .or_insert_with(|| Self::empty(directory))
                    .add(file);
            }
        }
        Ok(all)
    }
}
