//! Many reads in one call. The defaults read one by one; a driver overrides those for which its store has a cheaper way.

use std::time::SystemTime;

use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::files::DirectoryEntry;
use super::{FileStore, scan};
use crate::{Optional as _, StoreError, StorePath};

/// Requests to a store at a time.
const CONCURRENCY: usize = 16;

/// Reads about many files or directories at once.
#[async_trait]
pub trait BulkReads: FileStore {
    /// Small files, each as [`get`](FileStore::get) gives it.
    async fn get_each(
        &self,
        paths: &[StorePath],
        limit: usize,
    ) -> Result<Vec<Result<Bytes, StoreError>>, StoreError> {
        let mut all = Vec::with_capacity(paths.len());
        for path in paths {
            all.push(self.get(path, limit).await);
        }
        Ok(all)
    }

    /// Which of these files and directories exist.
    async fn which_exist(&self, paths: &[StorePath]) -> Result<Vec<bool>, StoreError> {
        each(paths, |path| async move {
            Ok(self.stat(path).await.optional()?.is_some())
        })
        .await
    }

    /// Which of these names of a directory, in byte order, have a file of that path in them. For files that go only together
    /// with their name, as a tag's do: a driver may answer from what it saw moments ago.
    async fn which_hold(
        &self,
        directory: &StorePath,
        file: &str,
        names: &[&str],
    ) -> Result<Vec<bool>, StoreError> {
        let files = names.iter().map(|name| {
            format!("{}/{name}/{file}", directory.as_str().trim_end_matches('/')).parse()
        });
        let files: Result<Vec<StorePath>, _> = files.collect();
        // Listed names are valid in a path, and so is the caller's `file`.
        let files = files.map_err(|_malformed| StoreError::NotFound(directory.clone()))?;
        self.which_exist(&files).await
    }

    /// Whether files that existed moments ago still do, where another process may have removed them and a check costs next to
    /// nothing. A store that would need a request answers yes.
    async fn are_still_there(&self, _paths: &[StorePath]) -> Result<bool, StoreError> {
        Ok(true)
    }

    /// The first `limit` names of each of these directories, as [`list`](FileStore::list) gives them; none for an absent one.
    async fn list_each(
        &self,
        directories: &[StorePath],
        limit: usize,
    ) -> Result<Vec<Vec<DirectoryEntry>>, StoreError> {
        each(directories, |directory| async move {
            let entries = self.list(directory, None, limit).await;
            Ok(entries.optional()?.unwrap_or_default())
        })
        .await
    }

    /// All names in a directory, in no order, and for each that is a directory the file of that path in it. Empty when the
    /// directory does not exist.
    async fn scan(
        &self,
        directory: &StorePath,
        file: &str,
        read: ScanContent<'_>,
    ) -> Result<Vec<ScannedEntry>, StoreError> {
        scan::one_by_one(self, directory, file, read).await
    }
}

/// Sends the same request for each path, [`CONCURRENCY`] at a time.
pub(super) async fn each<'a, T, F: Future<Output = Result<T, StoreError>>>(
    paths: &'a [StorePath],
    request: impl Fn(&'a StorePath) -> F,
) -> Result<Vec<T>, StoreError> {
    let requests: Vec<F> = paths.iter().map(request).collect();
    stream::iter(requests)
        .buffered(CONCURRENCY)
        .try_collect()
        .await
}

/// How much of each file [`BulkReads::scan`] reads.
#[derive(Clone, Copy, derive_more::Debug)]
pub enum ScanContent<'a> {
    #[debug("Nothing")]
    Nothing,
    /// Files up to so many bytes.
    #[debug("All")]
    All(usize),
    /// The same, except where the store can tell without reading that the file has the content guessed from its directory's
    /// name.
    #[debug("Unless")]
    Unless(usize, &'a (dyn Fn(&str) -> Option<Bytes> + Send + Sync)),
}

/// A name in a directory, and the requested file in it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScannedEntry {
    pub name: String,
    pub is_directory: bool,
    /// `None` where there is no such file.
    pub file: Option<ScannedFile>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScannedFile {
    /// Bytes.
    pub size: u64,
    pub modified: Option<SystemTime>,
    /// `None` where nothing was to be read, or the file is longer than the limit.
    pub content: Option<Bytes>,
}
