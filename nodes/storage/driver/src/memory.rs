//! The `inmemory` driver, for trials and tests. Its content ends with the process.

mod bulk_reads;
mod fenced_writes;
mod upload_store;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Range};
use std::sync::Arc;
use std::time::SystemTime;

use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt as _;
use parking_lot::{Mutex, MutexGuard};

use crate::driver::{
    ByteStream, DirectoryEntry, FileContent, FileStore, FileVersion, OpenFile, Put, Stat,
};
use crate::{StoreError, StoreKind, StorePath};

/// A store in this process's memory.
#[derive(Clone, Default, derive_more::Debug)]
#[debug("Memory")]
pub struct MemoryDriver {
    store: Arc<Mutex<MemoryFiles>>,
}

#[derive(Default)]
struct MemoryFiles {
    /// By path. A directory exists while a file is in it.
    files: BTreeMap<String, File>,
    staged: BTreeMap<String, File>,
    stages: u64,
    largest_segment: Option<u64>,
    epochs: BTreeSet<u64>,
}

#[derive(Debug, Clone)]
struct File {
    pieces: Arc<[Bytes]>,
    modified: SystemTime,
}

#[expect(
    clippy::disallowed_methods,
    reason = "the modification time of a file, as in a file system"
)]
fn now() -> SystemTime {
    SystemTime::now()
}

impl File {
    fn new(pieces: impl Into<Arc<[Bytes]>>) -> Self {
        Self {
            pieces: pieces.into(),
            modified: now(),
        }
    }

    fn size(&self) -> u64 {
        length(&self.pieces)
    }

    fn is(&self, seen: &FileVersion) -> bool {
        let seen = seen.version::<Arc<[Bytes]>>();
        seen.is_some_and(|seen| Arc::ptr_eq(seen, &self.pieces))
    }

    fn holds(&self, content: &[u8]) -> bool {
        self.pieces.concat() == content
    }

    fn opened(self) -> OpenFile {
        OpenFile {
            size: self.size(),
            modified: Some(self.modified),
            object: Box::new(self),
        }
    }
}

fn length(pieces: &[Bytes]) -> u64 {
    pieces.iter().map(|piece| piece.len() as u64).sum()
}

impl FileContent for File {
    fn duplicate(&self) -> Option<Box<dyn FileContent>> {
        Some(Box::new(self.clone()))
    }

    fn read(self: Box<Self>, range: Range<u64>) -> ByteStream {
        let mut start = 0;
        let mut parts = Vec::new();
        for piece in self.pieces.iter() {
            let end = start + piece.len() as u64;
            let (from, to) = (range.start.clamp(start, end), range.end.clamp(start, end));
            if from < to
                && let (Ok(from), Ok(to)) =
                    (usize::try_from(from - start), usize::try_from(to - start))
            {
                parts.push(Ok(piece.slice(from..to)));
            }
            start = end;
        }
        futures::stream::iter(parts).boxed()
    }
}

impl MemoryFiles {
    /// `modified` is now by default.
    fn put(&mut self, Put { path, content }: Put, modified: Option<SystemTime>) {
        // A copy, since the bytes of a request may hold a share of the buffers' budget.
        let mut file = File::new([Bytes::copy_from_slice(&content)]);
        file.modified = modified.unwrap_or(file.modified);
        self.files.insert(path.as_str().to_owned(), file);
    }

    fn below(&self, directory: &StorePath) -> Vec<(String, File)> {
        let prefix = under(directory);
        let files = self.files.range(prefix.clone()..);
        let files = files.take_while(|(path, _)| path.starts_with(&prefix));
        let files = files.map(|(path, file)| (path.clone(), file.clone()));
        files.collect()
    }
}

impl MemoryDriver {
    pub fn new() -> Self {
        Self::default()
    }

    fn lock(&self) -> MutexGuard<'_, MemoryFiles> {
        self.store.lock()
    }

    fn file(&self, path: &StorePath) -> Result<File, StoreError> {
        self.lock()
            .files
            .get(path.as_str())
            .cloned()
            .ok_or_else(|| StoreError::NotFound(path.clone()))
    }
}

fn under(directory: &StorePath) -> String {
    format!("{}/", directory.as_str().trim_end_matches('/'))
}

#[async_trait]
impl FileStore for MemoryDriver {
    fn name(&self) -> &'static str {
        "inmemory"
    }

    fn kind(&self) -> StoreKind {
        StoreKind::Memory
    }

    async fn stat(&self, path: &StorePath) -> Result<Stat, StoreError> {
        let store = self.lock();
        if let Some(file) = store.files.get(path.as_str()) {
            return Ok(Stat {
                size: file.size(),
                is_directory: false,
                modified: Some(file.modified),
            });
        }
        let prefix = under(path);
        match store.files.range(prefix.clone()..).next() {
            Some((first, _)) if first.starts_with(&prefix) => Ok(Stat {
                size: 0,
                is_directory: true,
                modified: None,
            }),
            _ => Err(StoreError::NotFound(path.clone())),
        }
    }

    async fn get(&self, path: &StorePath, limit: usize) -> Result<Bytes, StoreError> {
        let file = self.file(path)?;
        if file.size() > limit as u64 {
            return Err(StoreError::TooLarge {
                path: path.clone(),
                limit,
            });
        }
        Ok(match file.pieces.as_ref() {
            [whole] => whole.clone(),
            pieces => pieces.concat().into(),
        })
    }

    async fn open(&self, path: &StorePath) -> Result<OpenFile, StoreError> {
        Ok(self.file(path)?.opened())
    }

    async fn list(
        &self,
        directory: &StorePath,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<DirectoryEntry>, StoreError> {
        let prefix = under(directory);
        let store = self.lock();
        let mut names = BTreeMap::new();
        let mut exists = false;
        let mut from = Bound::Included(prefix.clone());
        // From child to child: a directory is left by jumping behind everything in it ('0' follows '/').
        while let Some((path, _)) = store.files.range((from, Bound::Unbounded)).next() {
            let Some(rest) = path.strip_prefix(&prefix) else {
                break;
            };
            exists = true;
            let (name, is_directory) = rest
                .split_once('/')
                .map_or((rest, false), |(name, _)| (name, true));
            from = if is_directory {
                Bound::Included(format!("{prefix}{name}0"))
            } else {
                Bound::Excluded(path.clone())
            };
            if after.is_none_or(|after| name > after) {
                names.insert(name.to_owned(), is_directory);
            }
        }
        if !exists {
            return Err(StoreError::NotFound(directory.clone()));
        }
        Ok(names
            .into_iter()
            .take(limit)
            .map(|(name, is_directory)| DirectoryEntry { name, is_directory })
            .collect())
    }

    async fn put(&self, writes: Vec<Put>) -> Result<(), StoreError> {
        let mut store = self.lock();
        for write in writes {
            store.put(write, None);
        }
        Ok(())
    }

    async fn settle(&self, paths: &[StorePath]) -> Result<Vec<u64>, StoreError> {
        paths
            .iter()
            .map(|path| Ok(self.file(path)?.size()))
            .collect()
    }

    async fn remove(&self, path: &StorePath) -> Result<(), StoreError> {
        let mut store = self.lock();
        let before = store.files.len();
        let prefix = under(path);
        store
            .files
            .retain(|file, _| file != path.as_str() && !file.starts_with(&prefix));
        if store.files.len() == before {
            Err(StoreError::NotFound(path.clone()))
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_memory_driver_keeps_the_contract() {
        crate::contract::check(&|| Box::new(MemoryDriver::new())).await;
    }
}
