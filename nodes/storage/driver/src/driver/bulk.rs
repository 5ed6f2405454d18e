//! Many reads in one call. Calls about given paths have defaults, with a request for each path. Calls about a whole
//! directory have none: a bucket must answer them by listings.

use std::time::SystemTime;

use async_trait::async_trait;
use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use roadstead_util::{REQUESTS_AT_ONCE, run_side_by_side};

use super::FileStore;
use super::files::DirectoryEntry;
use crate::{Optional as _, StoreError, StorePath};

/// Requests to a store at a time.
pub(super) const CONCURRENCY: usize = 16;

/// Reads about many files or directories at once.
#[async_trait]
pub trait BulkReads: FileStore {
    /// Small files, each as [`get`](FileStore::get) gives it.
    async fn get_each(
        &self,
        paths: &[StorePath],
        limit: usize,
    ) -> Result<Vec<Result<Bytes, StoreError>>, StoreError> {
        each(paths, |path| self.get(path, limit).map(Ok)).await
    }

    /// Which of these files and directories exist.
    async fn which_exist(&self, paths: &[StorePath]) -> Result<Vec<bool>, StoreError> {
        each(paths, |path| async move {
            Ok(self.stat(path).await.optional()?.is_some())
        })
        .await
    }

    /// Lists names as [`list`](FileStore::list) does, and whether each contains `file`; none for an absent directory. A
    /// driver may skip names without the file, and may answer from what it saw moments ago. So use it only for files that are
    /// removed together with their directory, such as a tag's link.
    async fn list_holding(
        &self,
        directory: &StorePath,
        file: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<(String, bool)>, StoreError>;

    /// Whether files that existed moments ago still do, although another process may have removed them. Only a store that can
    /// check this almost for free does so; a store that would need a request answers yes.
    async fn are_still_there(&self, _paths: &[StorePath]) -> Result<bool, StoreError> {
        Ok(true)
    }

    /// The first `limit` names of each of these directories, as [`list`](FileStore::list) gives them; none for an absent one.
    async fn list_each(
        &self,
        directories: &[StorePath],
        limit: usize,
    ) -> Result<Vec<Vec<DirectoryEntry>>, StoreError> {
        let listings = directories.iter().map(|directory| async move {
            let entries = self.list(directory, None, limit).await;
            Ok(entries.optional()?.unwrap_or_default())
        });
        run_side_by_side(REQUESTS_AT_ONCE, listings).boxed().await
    }

    /// A page of all files below a directory, in no order. `None` if the store can only list one directory at a time.
    async fn list_tree_page(
        &self,
        _directory: &StorePath,
        _from: TreePosition<'_>,
    ) -> Result<Option<TreePage>, StoreError> {
        Ok(None)
    }

    /// The paths of all those pages.
    async fn list_tree(&self, _directory: &StorePath) -> Result<Option<Vec<String>>, StoreError> {
        Ok(None)
    }

    /// All names in a directory, in no order, each with the `file` that it contains, if any. Empty when the directory does
    /// not exist.
    async fn scan(
        &self,
        directory: &StorePath,
        file: &str,
        read: ScanContent,
    ) -> Result<Vec<ScannedEntry>, StoreError>;
}

/// Sends the same request for each path, [`CONCURRENCY`] at a time.
async fn each<'a, T, F: Future<Output = Result<T, StoreError>>>(
    paths: &'a [StorePath],
    request: impl Fn(&'a StorePath) -> F,
) -> Result<Vec<T>, StoreError> {
    let requests: Vec<F> = paths.iter().map(request).collect();
    stream::iter(requests)
        .buffered(CONCURRENCY)
        .try_collect()
        .await
}

#[derive(Debug, Clone, Copy)]
pub enum TreePosition<'a> {
    /// A page of only a few files.
    AnyFile,
    FirstPage,
    /// [`TreePage::next`].
    After(&'a str),
}

#[derive(Debug, Default)]
pub struct TreePage {
    pub files: Vec<TreeFile>,
    /// `None` only for the last page. Other pages may be empty, too.
    pub next: Option<String>,
}

#[derive(Debug)]
pub struct TreeFile {
    /// From the listed directory. Web consoles create objects that stand for a directory, and end in a slash.
    pub path: Box<str>,
    pub size: u64,
    pub modified: Option<SystemTime>,
    /// The content of a link, if the page proves it.
    pub content: Option<Box<str>>,
}

/// How much of each file [`BulkReads::scan`] reads.
#[derive(Clone, Copy, Debug)]
pub enum ScanContent {
    Nothing,
    /// Files up to so many bytes. A bucket's listing tells the content of most links without a read.
    All(usize),
}

impl ScanContent {
    /// The size of the longest file that is read.
    pub fn limit(self) -> Option<usize> {
        match self {
            Self::Nothing => None,
            Self::All(limit) => Some(limit),
        }
    }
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
