//! Small files in Roadstead's own directory of the storage.

use bytes::Bytes;
use roadstead_storage_driver::{Driver, Put, StoreError, StorePath};

/// The path of a name in a directory.
pub(crate) fn path(directory: &str, name: &str) -> Result<StorePath, StoreError> {
    parsed(&format!("{directory}/{name}"))
}

fn parsed(path: &str) -> Result<StorePath, StoreError> {
    path.parse().map_err(|malformed| StoreError::Io {
        what: "naming a file".to_owned(),
        source: std::io::Error::other(malformed),
    })
}

/// The names in a directory that are valid in a path; none if it does not exist.
pub(crate) async fn names(store: &dyn Driver, directory: &str) -> Result<Vec<String>, StoreError> {
    let entries = match store.list(&parsed(directory)?, None, usize::MAX).await {
        Err(StoreError::NotFound(_)) => Vec::new(),
        listed => listed?,
    };
    let names = entries.into_iter().map(|entry| entry.name);
    Ok(names.filter(|name| path(directory, name).is_ok()).collect())
}

/// A file whose name says everything. It is not empty, since some copy tools skip empty objects.
pub(crate) fn flag(directory: &str, name: &str) -> Result<Put, StoreError> {
    let (path, content) = (path(directory, name)?, Bytes::from_static(b"\n"));
    Ok(Put { path, content })
}

/// Removes a file, if it exists.
pub(crate) async fn remove(
    store: &dyn Driver,
    directory: &str,
    name: &str,
) -> Result<(), StoreError> {
    match store.remove(&path(directory, name)?).await {
        Err(StoreError::NotFound(_)) => Ok(()),
        removed => removed,
    }
}
