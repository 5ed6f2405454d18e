//! Reading the bytes of a blob: to hash them, and to keep a copy of damaged ones.

use futures::TryStreamExt as _;
use roadstead_oci::{Digest, Hasher};
use roadstead_storage_driver::{
    Driver, OpenFile, Optional as _, PublishAttempt, RateBudget, StoreError, drop_cached_pages,
    layout,
};
use roadstead_util::unix_seconds;

use crate::files::{self, HashedFile};

/// Hex digits that tell the copies of one digest apart.
const COPY_DIGITS: usize = 12;

/// Hashes what the disk holds. `None` if there is no file. A read with a budget is one of very many, and leaves nothing
/// in the page cache.
pub(crate) async fn hash(
    store: &dyn Driver,
    digest: &Digest,
    budget: Option<&RateBudget>,
) -> Result<Option<HashedFile>, StoreError> {
    let Some(opened) = store.open(&layout::blob_data(digest)).await.optional()? else {
        return Ok(None);
    };
    let (size, modified, object) = (opened.size, opened.modified, opened.object);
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
        let failed = |cause| StoreError::other(format!("reading {digest}"), cause);
        hasher = hashing.await.map_err(failed)?;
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
    let copy = format!("{}.{digits}", files::record_of(digest)?.path).parse()?;
    if store.stat_optional(&copy).await?.is_some() {
        return Ok(());
    }
    let OpenFile { size, object, .. } = store.open(&layout::blob_data(digest)).await?;
    let (mut stage, mut pieces) = (store.stage("damaged").await?, object.read(0..size));
    stage.expect_length(size);
    while let Some(piece) = pieces.try_next().await? {
        stage.write(vec![piece]).await?;
    }
    let staged = [stage.finish().await?];
    let published = store.publish(&staged, &copy, PublishAttempt::First).await;
    store
        .discard(&staged.map(|staged| staged.staging_key))
        .await?;
    published.map(drop)
}
