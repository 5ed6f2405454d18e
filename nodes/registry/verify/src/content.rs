//! Reading the bytes of a blob: to hash them, and to keep a copy of damaged ones.

use std::io;

use futures::TryStreamExt as _;
use roadstead_oci::{Digest, Hasher};
use roadstead_storage_driver::{
    Driver, OpenFile, PublishAttempt, RateBudget, StoreError, drop_cached_pages, layout,
};
use roadstead_util::unix_seconds;
use serde::{Deserialize, Serialize};

use crate::files;

/// Hex digits that tell the copies of one digest apart.
const COPY_DIGITS: usize = 12;

/// The file of a blob at the time when it was read. The record of damaged content holds this.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HashedFile {
    pub(crate) size: u64,
    pub(crate) modified: Option<u64>,
    /// The digest of its bytes.
    pub(crate) found: Digest,
}

pub(crate) fn failure(
    digest: &Digest,
    why: impl Into<Box<dyn std::error::Error + Send + Sync>>,
) -> StoreError {
    StoreError::Io {
        what: format!("reading {digest}"),
        source: io::Error::other(why),
    }
}

/// Hashes what the disk holds. `None` if there is no file. A read with a budget is one of very many, and leaves nothing
/// in the page cache.
pub(crate) async fn hash(
    store: &dyn Driver,
    digest: &Digest,
    budget: Option<&RateBudget>,
) -> Result<Option<HashedFile>, StoreError> {
    let OpenFile {
        size,
        modified,
        object,
    } = match store.open(&layout::blob_data(digest)).await {
        Err(StoreError::NotFound(_)) => return Ok(None),
        opened => opened?,
    };
    let file = object.file();
    if let Some(file) = file.clone() {
        drop_cached_pages(file).await;
    }
    let (mut hasher, mut pieces) = (Hasher::new(digest.algorithm()), object.read(0..size));
    while let Some(piece) = pieces.try_next().await? {
        if let Some(budget) = budget {
            let begins = budget.charge(piece.len() as u64);
            if begins > tokio::time::Instant::now() {
                tokio::time::sleep_until(begins).await;
            }
        }
        let hashing = tokio::task::spawn_blocking(move || {
            hasher.update(&piece);
            hasher
        });
        hasher = hashing.await.map_err(|cut_off| failure(digest, cut_off))?;
    }
    if let (Some(file), Some(_)) = (file, budget) {
        drop_cached_pages(file).await;
    }
    Ok(Some(HashedFile {
        size,
        modified: modified.map(unix_seconds),
        found: hasher.finish(),
    }))
}

/// Copies damaged bytes beside their record: most of them may be right, and the only ones left.
pub(crate) async fn keep_copy(
    store: &dyn Driver,
    digest: &Digest,
    damaged: &HashedFile,
) -> Result<(), StoreError> {
    let digits = damaged.found.hex().get(..COPY_DIGITS).unwrap_or_default();
    let copy = files::path(&format!("{}.{digits}", files::record_of(digest)))?;
    match store.stat(&copy).await {
        Err(StoreError::NotFound(_)) => {}
        kept => return kept.map(drop),
    }
    let OpenFile { size, object, .. } = store.open(&layout::blob_data(digest)).await?;
    let (mut stage, mut pieces) = (store.stage("damaged").await?, object.read(0..size));
    while let Some(piece) = pieces.try_next().await? {
        stage.write(vec![piece]).await?;
    }
    let staged = [stage.finish().await?];
    let published = store.publish(&staged, &copy, PublishAttempt::First).await;
    store.discard(&staged.map(|staged| staged.place)).await?;
    published.map(drop)
}
