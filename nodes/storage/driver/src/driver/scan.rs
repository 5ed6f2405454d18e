//! The default of [`BulkReads::scan`](super::BulkReads::scan).

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use crate::driver::{DirectoryEntry, FileStore, ScanContent, ScannedEntry, ScannedFile};
use crate::{Optional as _, StoreError, StorePath};

const PAGE: usize = 1000;

/// Lookups at a time.
const AT_ONCE: usize = 16;

/// Checks each directory.
pub(super) async fn one_by_one<D: FileStore + ?Sized>(
    driver: &D,
    directory: &StorePath,
    file: &str,
    read: ScanContent<'_>,
) -> Result<Vec<ScannedEntry>, StoreError> {
    let (mut found, mut after) = (Vec::new(), None::<String>);
    loop {
        let page = driver.list(directory, after.as_deref(), PAGE).await;
        let page = page.optional()?.unwrap_or_default();
        let Some(last) = page.last() else {
            return Ok(found);
        };
        after = Some(last.name.clone());
        let lookups: Vec<_> = page
            .into_iter()
            .map(|entry| scanned(driver, directory, entry, file, read))
            .collect();
        let entries: Vec<ScannedEntry> = stream::iter(lookups)
            .buffer_unordered(AT_ONCE)
            .try_collect()
            .await?;
        found.extend(entries);
    }
}

async fn scanned<D: FileStore + ?Sized>(
    driver: &D,
    directory: &StorePath,
    entry: DirectoryEntry,
    file: &str,
    read: ScanContent<'_>,
) -> Result<ScannedEntry, StoreError> {
    let DirectoryEntry { name, is_directory } = entry;
    let path = directory.join(&name).and_then(|path| path.join(file));
    let file = match path {
        Ok(path) if is_directory => find_file(driver, &path, read).await?,
        // The caller decides about a name that is invalid in a path.
        _ => None,
    };
    Ok(ScannedEntry {
        name,
        is_directory,
        file,
    })
}

async fn find_file<D: FileStore + ?Sized>(
    driver: &D,
    path: &StorePath,
    read: ScanContent<'_>,
) -> Result<Option<ScannedFile>, StoreError> {
    let stat = driver.stat(path).await.optional()?;
    let Some(stat) = stat.filter(|stat| !stat.is_directory) else {
        return Ok(None);
    };
    let content = match read {
        ScanContent::Nothing => None,
        ScanContent::All(limit) | ScanContent::Unless(limit, _) => {
            match content(driver, path, limit).await? {
                None => return Ok(None),
                Some(content) => content,
            }
        }
    };
    Ok(Some(ScannedFile {
        size: stat.size,
        modified: stat.modified,
        content,
    }))
}

/// `None` when the file is gone meanwhile, `Some(None)` when it is too long.
async fn content<D: FileStore + ?Sized>(
    driver: &D,
    path: &StorePath,
    limit: usize,
) -> Result<Option<Option<Bytes>>, StoreError> {
    match driver.get(path, limit).await {
        Ok(content) => Ok(Some(Some(content))),
        Err(StoreError::TooLarge { .. }) => Ok(Some(None)),
        Err(StoreError::NotFound(_)) => Ok(None),
        Err(error) => Err(error),
    }
}
