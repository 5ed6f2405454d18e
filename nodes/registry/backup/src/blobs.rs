//! Lists, copies and removes the blobs of a storage.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::SystemTime;

use bytes::Bytes;
use futures::{TryStreamExt as _, stream};
use roadstead_oci::Digest;
use roadstead_repository::BlobDirectory;
use roadstead_storage_driver::{BlobCopier, Driver, PublishAttempt, StoreError, layout};
use roadstead_util::{ITEMS_AT_ONCE, REQUESTS_AT_ONCE, run_side_by_side};

use crate::Step;
use crate::error::BackupError;
use crate::storage::Storage;

/// A blob up to this size is read and written with one request each.
const COPIED_WHOLE: usize = 1 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct StoredBlob {
    pub(crate) size: u64,
    pub(crate) modified: Option<SystemTime>,
}

pub(crate) type Blobs = BTreeMap<Digest, StoredBlob>;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CopiedBlobs {
    pub blobs: usize,
    pub bytes: u64,
}

impl CopiedBlobs {
    pub(crate) fn plus(self, blobs: usize, bytes: u64) -> Self {
        Self {
            blobs: self.blobs + blobs,
            bytes: self.bytes.saturating_add(bytes),
        }
    }
}

pub(crate) async fn list(storage: &Storage) -> Result<Blobs, BackupError> {
    let listing = async {
        let store: &dyn Driver = &BlobDirectory::listed_together(&*storage.driver).await?;
        let directories = BlobDirectory::all(store).await?;
        let listings = directories.iter().map(|directory| directory.files(store));
        run_side_by_side(ITEMS_AT_ONCE, listings).await
    };
    let listed = Box::pin(listing).await;
    let listed = listed.map_err(|error| storage.unreadable(error))?;

    let blobs = listed.into_iter().flatten().map(|(digest, file)| {
        let blob = StoredBlob {
            size: file.size,
            modified: file.modified,
        };
        (digest, blob)
    });
    Ok(blobs.collect())
}

pub(crate) async fn remove(storage: &Storage, digests: &[Digest]) -> Result<(), BackupError> {
    let files = Vec::from_iter(digests.iter().map(layout::blob_data));
    let removing = async {
        storage.driver.remove_files(&files).await?;
        for digest in digests {
            storage.driver.prune(&layout::blob(digest)).await?;
        }
        Ok::<_, StoreError>(())
    };
    removing.await.map_err(|error| storage.unwritable(error))
}

/// The copy of blobs from one storage to another.
pub(crate) struct BlobTransfer<'a> {
    from: &'a Storage,
    to: &'a Storage,
    progress: &'a dyn Fn(Step),
    copier: BlobCopier,
    done: Cell<CopiedBlobs>,
    all: Cell<CopiedBlobs>,
}

/// Why a blob was not copied.
enum Failure {
    Read(StoreError),
    Write(StoreError),
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Self {
        Self::Read(error)
    }
}

impl<'a> BlobTransfer<'a> {
    pub(crate) fn new(from: &'a Storage, to: &'a Storage, progress: &'a dyn Fn(Step)) -> Self {
        Self {
            from,
            to,
            progress,
            copier: BlobCopier::default(),
            done: Cell::default(),
            all: Cell::default(),
        }
    }

    /// Copies the `wanted` blobs that are not `present` with their size, and adds them there. A blob that has vanished or does not
    /// match its digest is left out, so it replaces no sound copy.
    pub(crate) async fn copy_new(
        &self,
        wanted: &Blobs,
        present: &mut Blobs,
    ) -> Result<CopiedBlobs, BackupError> {
        let mut new = Vec::from_iter(wanted);
        new.retain(|(digest, blob)| present.get(digest).is_none_or(|it| it.size != blob.size));
        for (_, blob) in &new {
            self.all.update(|all| all.plus(1, blob.size));
        }

        let copies = new
            .iter()
            .map(|(digest, blob)| self.copy(digest, blob.size));
        let results = run_side_by_side(REQUESTS_AT_ONCE, copies).await?;

        let mut copied = CopiedBlobs::default();
        for ((digest, blob), is_copied) in new.into_iter().zip(results) {
            if is_copied {
                copied = copied.plus(1, blob.size);
                let undated = StoredBlob {
                    modified: None,
                    ..*blob
                };
                present.insert(digest.clone(), undated);
            }
        }

        // Also those of an earlier attempt.
        let mut times = Vec::new();
        for (digest, blob) in wanted {
            if let Some(time) = blob.modified
                && present
                    .get(digest)
                    .is_some_and(|it| it.modified != Some(time))
            {
                times.push((layout::blob_data(digest), time));
            }
        }
        self.to.set_times(times).await;
        Ok(copied)
    }

    async fn copy(&self, digest: &Digest, size: u64) -> Result<bool, BackupError> {
        let copied = if size <= COPIED_WHOLE as u64 {
            Box::pin(self.copy_whole(digest)).await
        } else {
            Box::pin(self.copy_in_pieces(digest)).await
        };
        self.advance(1, 0);

        match copied {
            Ok(true) => Ok(true),
            Ok(false) => {
                let location = &self.from.location;
                tracing::warn!(%digest, "a blob in {location} does not match its digest, and is not copied");
                Ok(false)
            }
            // A garbage collection has removed it. The verification tells whether an image needs it.
            Err(Failure::Read(StoreError::NotFound(_))) => Ok(false),
            Err(Failure::Read(error)) => Err(self.from.unreadable(error)),
            Err(Failure::Write(error)) => Err(self.to.unwritable(error)),
        }
    }

    /// Returns whether the bytes match the digest.
    async fn copy_whole(&self, digest: &Digest) -> Result<bool, Failure> {
        let path = layout::blob_data(digest);
        let content = self.from.driver.get(&path, COPIED_WHOLE).await?;
        self.advance(0, content.len());
        if Digest::of(digest.algorithm(), &content) != *digest {
            return Ok(false);
        }

        let written = self.to.driver.put_one(&path, content).await;
        written.map(|()| true).map_err(Failure::Write)
    }

    async fn copy_in_pieces(&self, digest: &Digest) -> Result<bool, Failure> {
        let path = layout::blob_data(digest);
        let target = &self.to.driver;

        let opened = self.from.driver.open(&path).await?;
        let size = opened.size;
        // The download begins when it is the blob's turn.
        let download = async { Ok::<_, StoreError>(opened.object.read(0..size)) };
        let pieces = stream::once(download).try_flatten().err_into();

        let mut writer = target.stage("backup").await.map_err(Failure::Write)?;
        writer.expect_length(size);
        writer.defer_syncs();
        let write = async |piece: Bytes| {
            self.advance(0, piece.len());
            writer.write(vec![piece]).await.map_err(Failure::Write)
        };
        if self.copier.copy(digest, size, pieces, write).await? != *digest {
            return Ok(false);
        }

        let staged = [writer.finish().await.map_err(Failure::Write)?];
        let published = target.publish(&staged, &path, PublishAttempt::First).await;
        let [staged] = staged;
        let _or_by_the_next_run = target.discard(&[staged.staging_key]).await;
        published.map(|_outcome| true).map_err(Failure::Write)
    }

    fn advance(&self, blobs: usize, bytes: usize) {
        self.done.update(|done| done.plus(blobs, bytes as u64));
        (self.progress)(Step::Copying {
            done: self.done.get(),
            all: self.all.get(),
        });
    }
}
