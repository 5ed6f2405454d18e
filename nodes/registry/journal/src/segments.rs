//! Segments: the compacted entries of a repository.
//!
//! ```text
//! /roadstead/journal/<SHA-256 of the name>/<milliseconds in 16 digits>-<id>-<number of entries>      an entry in each line
//! ```
//! A segment never changes. A merge writes a new one, and then removes those that it has read: so it needs no lock.
//!
//! The first line also names the repository, unless release 1.1.0 wrote it. A long past gets a segment of its own, whose id ends in
//! `past`. A list of tags does not read it.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_oci::{Name, Tag};
use roadstead_storage_driver::{Driver, Optional as _, StoreError, StorePath};
use serde::{Deserialize, Serialize};

use crate::entry::JournalEntry;
use crate::files::{JournalFile, JournalFiles, LIMIT, new_name};
use crate::history::{prune, sort, split_present};
use crate::{AT_ONCE, Journal, now};

/// From so many entries on, a merge sets apart those that explain no present tag.
const LONG_PAST: usize = 1000;
const PAST: &str = "past";

/// The entries that a reader needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wanted {
    All,
    PresentTags,
}

#[derive(Debug, Default)]
pub(crate) struct Segments {
    pub(crate) repository: Option<Name>,
    pub(crate) entries: Vec<JournalEntry>,
}

#[derive(Serialize)]
struct Line<'a> {
    #[serde(flatten)]
    entry: &'a JournalEntry,
    #[serde(skip_serializing_if = "Option::is_none")]
    repository: Option<&'a Name>,
}

#[derive(Deserialize)]
struct FirstLine {
    repository: Name,
}

/// Skips damaged lines. Fails with `NotFound` if a merge has replaced a segment.
async fn load(
    store: &dyn Driver,
    paths: &[StorePath],
    tag: Option<&Tag>,
) -> Result<Segments, StoreError> {
    // Selects lines by their beginning, which is much faster than parsing the lines of other tags.
    let start = tag.map_or_else(String::new, |tag| format!(r#"{{"reference":"{tag}""#));

    let mut segments = Segments::default();
    for content in store.get_each(paths, LIMIT).await? {
        let content = content?;
        let text = String::from_utf8_lossy(&content);
        if let Some(Ok(FirstLine { repository })) = text.lines().next().map(serde_json::from_str) {
            segments.repository = Some(repository);
        }

        let lines = text.lines().filter(|line| line.starts_with(&start));
        segments
            .entries
            .extend(lines.filter_map(|line| serde_json::from_str::<JournalEntry>(line).ok()));
    }
    Ok(segments)
}

impl JournalFiles {
    pub(crate) async fn read_segments(
        mut self,
        store: &dyn Driver,
        tag: Option<&Tag>,
        wanted: Wanted,
    ) -> Result<Segments, StoreError> {
        loop {
            let mut paths = JournalFile::paths(&self.segments);
            paths.retain(|path| wanted == Wanted::All || !path.name().contains(PAST));
            match load(store, &paths, tag).await {
                Err(StoreError::NotFound(file)) => self = self.list_again(store, file).await?,
                read => return read,
            }
        }
    }
}

impl Journal {
    /// Writes entries to a new segment, together with the smaller segments. Merges the notes in the same way.
    pub(crate) async fn merge(
        &self,
        directory: &StorePath,
        added: Segments,
    ) -> Result<(), StoreError> {
        let Segments {
            mut repository,
            mut entries,
        } = added;
        let files = JournalFiles::list(&*self.store, directory.clone()).await?;
        let is_due = files.is_merge_due();
        if entries.is_empty() && !is_due {
            return Ok(());
        }

        let mut merged = JournalFile::to_merge(&files.segments, entries.len(), is_due);
        if let Some(earlier) = load(&*self.store, &merged, None).await.optional()? {
            entries.extend(earlier.entries);
            repository = repository.or(earlier.repository);
        } else {
            merged.clear();
        }
        sort(&mut entries);

        Box::pin(self.merge_notes(&files, &entries, is_due)).await?;
        if merged.len() == files.segments.len() {
            prune(&mut entries, now(), self.undo);
        }

        let repository = repository.as_ref();
        let (present, past) = split_present(&entries);
        if past.len() < LONG_PAST {
            self.write_segment(directory, repository, "", entries.iter().collect())
                .await?;
        } else {
            self.write_segment(directory, repository, PAST, past)
                .await?;
            self.write_segment(directory, repository, "", present)
                .await?;
        }
        self.store.remove_files(&merged).await
    }

    async fn write_segment(
        &self,
        directory: &StorePath,
        mut repository: Option<&Name>,
        suffix: &str,
        entries: Vec<&JournalEntry>,
    ) -> Result<(), StoreError> {
        if entries.is_empty() {
            return Ok(());
        }
        let lines = entries.iter().flat_map(|entry| {
            serde_json::to_string(&Line {
                entry,
                repository: repository.take(),
            })
        });
        let content: String = lines.map(|line| line + "\n").collect();

        let path = directory.join(&format!("{}{suffix}-{}", new_name(), entries.len()))?;
        self.store.put_one(&path, content.into()).await
    }

    /// Drops old entries of the repositories that no longer change, and so have no merges.
    pub async fn sweep(&self) -> Result<(), StoreError> {
        let mut journals = JournalFiles::list_all(&*self.store).await?;
        journals.retain(|_, files| {
            files.is_merge_due() || (files.segments.is_empty() && files.notes.is_empty())
        });

        let merges = stream::iter(journals.into_keys()).map(|directory| async move {
            self.merge(&directory, Segments::default()).await?;
            self.store.prune(&directory).await
        });
        merges.buffer_unordered(AT_ONCE).try_collect().await
    }
}
