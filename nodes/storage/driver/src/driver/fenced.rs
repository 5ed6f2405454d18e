//! Conditional writes and removals, and *fenced* ones, which a process cannot carry out after its lease (*epoch*) has ended.
//!
//! A lease can end between any check and the write that follows it. So the store refuses the write itself: a file system because
//! the epoch's directory is gone, a bucket because the signed request expired.

use std::any::Any;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use futures::future::{BoxFuture, join_all};

use super::FileStore;
use super::files::Put;
use crate::{Optional as _, StoreError, StorePath};

/// Conditional and fenced writes.
#[async_trait]
pub trait FencedWrites: FileStore {
    /// Writes a small file if none exists, and returns whether it did. Of several concurrent callers one does. A store that
    /// knows no conditions (some speak S3 without them) keeps the file of the last one.
    async fn put_new(&self, write: Put) -> Result<bool, StoreError>;

    /// Removes a small file if it is the expected one, and returns whether it did. A file that another writer put there
    /// meanwhile stays, or is put back.
    async fn remove_if(
        &self,
        path: &StorePath,
        expected: Expected<'_>,
    ) -> Result<bool, StoreError> {
        self.remove_if_held(path, expected, &|| true).await
    }

    /// The same under a lease; fails with [`StoreError::Fenced`] without it. However long the caller is paused, a file that
    /// replaces the expected version after the end of that lease stays, even with the same content. In a bucket, that holds once
    /// the requests have expired that were signed under the lease.
    async fn remove_if_held(
        &self,
        path: &StorePath,
        expected: Expected<'_>,
        is_held: IsHeld<'_>,
    ) -> Result<bool, StoreError>;

    /// Removes the file of that path from each of these directories if it has this content, and then the directory `beside`
    /// it. Directories that are empty then go as well. Like [`remove_if_held`](Self::remove_if_held), but faster for many: a
    /// file that another writer puts there meanwhile stays, or is put back.
    ///
    /// `removed` has a flag for each directory, which is set when its file is removed: so it also holds after a failure.
    /// The call then finishes the requests that it began, and the caller can read whether the failed ones had an effect.
    async fn remove_each_if(
        &self,
        directories: &[StorePath],
        file: &str,
        content: &[u8],
        beside: &str,
        is_held: IsHeld<'_>,
        removed: &mut [bool],
    ) -> Result<(), StoreError> {
        let mut removals = Vec::new();
        for (directory, removed) in directories.iter().zip(removed) {
            removals.push(async move {
                let below = |rest: &str| format!("{directory}/{rest}").parse::<StorePath>();
                let (Ok(file), Ok(beside)) = (below(file), below(beside)) else {
                    return Ok(());
                };
                *removed = self
                    .remove_if_held(&file, Expected::Content(content), is_held)
                    .await?;
                if *removed {
                    self.remove(&beside).await.optional()?;
                    self.prune(directory).await?;
                }
                Ok::<_, StoreError>(())
            });
        }
        while !removals.is_empty() {
            let some = removals.drain(..removals.len().min(super::bulk::CONCURRENCY));
            join_all(some)
                .await
                .into_iter()
                .collect::<Result<(), _>>()?;
        }
        Ok(())
    }

    /// Whether the store keeps an existing file in [`put_new`](Self::put_new) and for [`Existing::Keep`], for all writers.
    async fn creates_once(&self) -> Result<bool, StoreError> {
        Ok(true)
    }

    /// The present version of each file, for a later write or removal of that version and nothing newer.
    async fn versions(&self, paths: &[StorePath]) -> Result<Vec<FileVersion>, StoreError>;

    /// Allows writes under an epoch; repeating it is no error. The holder of the epoch's lease calls this once, and writes only
    /// after the metadata service has confirmed the lease *after* this returned. So a holder that was paused in between writes
    /// nothing that [`end_epochs`](Self::end_epochs) missed.
    async fn begin_epoch(&self, epoch: u64) -> Result<(), StoreError>;

    /// Epochs that were begun and not ended, where the store keeps them.
    async fn epochs(&self) -> Result<Vec<u64>, StoreError>;

    /// Ends epochs: once this returned and the returned time has passed, no write under them takes effect any more. The time
    /// counts for all epochs that were over at the call, also where the store keeps none: so call it with an empty list, too.
    async fn end_epochs(&self, epochs: &[u64]) -> Result<Duration, StoreError>;

    /// Writes small files under an epoch, durable at the end. `Fenced` when the epoch has ended: some of the files may exist,
    /// and no more of them appear. An existing file is no proof that the epoch still stands.
    async fn put_fenced(
        &self,
        token: FencingToken<'_>,
        writes: Vec<FencedPut>,
    ) -> Result<(), StoreError>;

    /// Removes directories with the content that they had when `still` confirmed the removal. It is asked once for all, since
    /// that costs a request. If it refuses, the result is `Fenced`, and nothing was removed. A file that is written there later
    /// stays, if the store can tell. In other stores the requests expire within the time that [`end_epochs`](Self::end_epochs)
    /// returns: a successor, or a caller that dropped this future, must wait that long before it allows writes there.
    async fn remove_fenced(
        &self,
        directories: &[StorePath],
        still: StillAllowed<'_>,
    ) -> Result<Vec<RemovalOutcome>, StoreError>;

    /// Tests whether the fences hold in this store. The error says why garbage collection must not run beside writes.
    async fn prove_fences(&self) -> Result<(), StoreError>;
}

/// The right to write links and tags: the epoch of a lease, and a check that the lease is still held.
#[derive(Clone, Copy, derive_more::Debug)]
#[debug("FencingToken({epoch:?})")]
pub struct FencingToken<'a> {
    /// Never given twice.
    pub epoch: u64,
    pub is_held: IsHeld<'a>,
}

/// Whether the caller's lease is held, by a monotonic clock. Where a store fences by expiry, it is asked after the request was
/// signed.
pub type IsHeld<'a> = &'a (dyn Fn() -> bool + Send + Sync);

/// Asks whether the caller may still remove. An unknown answer counts as no.
pub type StillAllowed<'a> = &'a (dyn Fn() -> BoxFuture<'static, bool> + Send + Sync);

/// The outcome for a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RemovalOutcome {
    /// The directory is gone, or was absent.
    Removed,
    /// Another request wrote into it meanwhile.
    NotEmpty,
}

/// A small file to be written under an epoch.
#[derive(Debug, Clone)]
pub struct FencedPut {
    pub put: Put,
    pub existing: Existing,
}

impl From<Put> for FencedPut {
    fn from(put: Put) -> Self {
        let existing = Existing::Replace;
        Self { put, existing }
    }
}

/// How a fenced write treats an existing file.
#[derive(Debug, Clone)]
pub enum Existing {
    Replace,
    /// It stays, whatever its content: of several concurrent writers one creates the file. Where
    /// [`creates_once`](FencedWrites::creates_once) says no, the last one's file stays.
    Keep,
    /// It may stay if it has the same content, where a check costs less than writing.
    KeepEqual,
    /// It stays if it is newer than this version: a writer that was paused for any time does not undo a later write. That is no
    /// error: both calls were under way at the same time, and this one counts as the earlier. Newer is the file of a call that
    /// read its version later; in a bucket, any file that came since. Where the file was removed, the new one is written.
    KeepNewer(FileVersion),
}

/// The file that a removal is meant for.
#[derive(Debug, Clone, Copy)]
pub enum Expected<'a> {
    Content(&'a [u8]),
    Version(&'a FileVersion),
}

/// The version of a file at the beginning of a request: an entity tag, or an open file. Each driver reads its own.
#[derive(Clone, derive_more::Debug)]
#[debug("FileVersion(exists: {})", version.is_some())]
pub struct FileVersion {
    version: Option<Arc<dyn Any + Send + Sync>>,
    at: SystemTime,
}

impl FileVersion {
    /// The version of an absent file. `at` is a time before the lookup, by the store's clock, which runs during a suspend.
    pub fn nothing(at: SystemTime) -> Self {
        Self { version: None, at }
    }

    pub fn file(version: impl Any + Send + Sync, at: SystemTime) -> Self {
        Self {
            version: Some(Arc::new(version)),
            at,
        }
    }

    /// `None` where no file existed.
    pub fn version<T: 'static>(&self) -> Option<&T> {
        self.version.as_deref()?.downcast_ref()
    }

    pub fn exists(&self) -> bool {
        self.version.is_some()
    }

    pub fn at(&self) -> SystemTime {
        self.at
    }
}
