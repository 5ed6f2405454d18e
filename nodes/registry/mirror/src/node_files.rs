//! Files by which the nodes of a cluster tell each other about mirrors: of each kind, a node has one.
//!
//! A node writes each version under a new name, and removes the former one: a bucket may keep all versions of a file, and
//! refuse the ten thousandth. So a name has the time at which the file was written.

use std::time::Duration;

use bytes::Bytes;
use roadstead_metadata_client::Timestamp;
use roadstead_storage_driver::{Driver, PathError, Put, StoreError, StorePath};

/// Age at which the file of another node is removed. A node that lives has written a newer one by then, unless it has
/// nothing to tell.
const REMOVED_AFTER: Duration = Duration::from_hours(1);

/// The end of a name since mirrors record what they fetch.
const RELEASE: &str = "-2";

#[derive(Debug)]
pub(crate) struct NodeFiles {
    directory: &'static str,
    /// The file of this process.
    own: Option<StorePath>,
}

impl NodeFiles {
    pub(crate) fn new(directory: &'static str) -> Self {
        Self {
            directory,
            own: None,
        }
    }

    /// Writes the file of this process, and then removes the former one.
    pub(crate) async fn replace(
        &mut self,
        store: &dyn Driver,
        now: Timestamp,
        content: Bytes,
    ) -> Result<(), StoreError> {
        let name = format!("{}-{}{RELEASE}", now.0, uuid::Uuid::new_v4().simple());
        let path = self.directory()?.join(&name).map_err(damaged)?;
        let write = Put {
            path: path.clone(),
            content,
        };
        store.put(vec![write]).await?;
        match self.own.replace(path) {
            Some(former) => remove(store, &former).await,
            None => Ok(()),
        }
    }

    /// The files of other processes.
    pub(crate) async fn others(&self, store: &dyn Driver) -> Result<Vec<StorePath>, StoreError> {
        let directory = self.directory()?;
        let entries = match store.list(&directory, None, usize::MAX).await {
            Err(StoreError::NotFound(_)) => return Ok(Vec::new()),
            entries => entries?,
        };
        let paths = entries.iter().map(|entry| directory.join(&entry.name));
        let mut paths = paths.collect::<Result<Vec<_>, _>>().map_err(damaged)?;
        paths.retain(|path| self.own.as_ref() != Some(path));
        Ok(paths)
    }

    /// Removes old files whose content the file of this process has. Only a newer file replaces another one: so two nodes
    /// that do this at the same time cannot remove each other's.
    pub(crate) async fn remove_replaced(
        &self,
        store: &dyn Driver,
        now: Timestamp,
        others: Vec<StorePath>,
    ) -> Result<(), StoreError> {
        let Some(own) = self.own.as_ref().and_then(written_at) else {
            return Ok(());
        };
        let before = own.min(now.minus(REMOVED_AFTER));
        for path in others {
            if written_at(&path).is_some_and(|written| written < before) {
                remove(store, &path).await?;
            }
        }
        Ok(())
    }

    fn directory(&self) -> Result<StorePath, StoreError> {
        self.directory.parse().map_err(damaged)
    }
}

/// `None` for a file that its node has replaced meanwhile.
pub(crate) async fn read(
    store: &dyn Driver,
    path: &StorePath,
    limit: usize,
) -> Result<Option<Bytes>, StoreError> {
    match store.get(path, limit).await {
        Err(StoreError::NotFound(_)) => Ok(None),
        content => Ok(Some(content?)),
    }
}

pub(crate) fn is_of_earlier_release(path: &StorePath) -> bool {
    !path.as_str().ends_with(RELEASE)
}

/// The time in a file's name.
fn written_at(path: &StorePath) -> Option<Timestamp> {
    let name = path.as_str().rsplit('/').next()?;
    let (millis, _) = name.split_once('-')?;
    millis.parse().ok().map(Timestamp)
}

fn damaged(_invalid: PathError) -> StoreError {
    StoreError::Damaged
}

async fn remove(store: &dyn Driver, path: &StorePath) -> Result<(), StoreError> {
    match store.remove(path).await {
        Err(StoreError::NotFound(_)) => Ok(()),
        removed => removed,
    }
}
