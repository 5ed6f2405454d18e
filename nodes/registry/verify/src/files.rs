//! The files of this crate in the store.
//!
//! ```text
//! /roadstead/damaged/<algorithm>-<hex>           the content of this digest is damaged
//! /roadstead/damaged/<algorithm>-<hex>.<found>   its damaged bytes
//! /roadstead/collect/damaged                     changes whenever registries have to read the records again
//! /roadstead/verify/broken                       the number of broken references at the last verification
//! /roadstead/verify/command, schedule            the position of an unfinished check of all content
//! /roadstead/verify/run                          the last scheduled verification
//! ```

use std::time::Duration;

use roadstead_oci::Digest;
use roadstead_storage_driver::{Driver, Put, StoreError, StorePath};
use roadstead_util::unix_seconds;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub(crate) const RECORDS: &str = "/roadstead/damaged";
pub(crate) const CHANGE: &str = "/roadstead/collect/damaged";
pub(crate) const BROKEN: &str = "/roadstead/verify/broken";
pub(crate) const COMMAND_POSITION: &str = "/roadstead/verify/command";
pub(crate) const SCHEDULE_POSITION: &str = "/roadstead/verify/schedule";
const RUN: &str = "/roadstead/verify/run";
/// Each file holds a few numbers and a digest.
const LIMIT: usize = 4096;

pub(crate) fn path(path: &str) -> Result<StorePath, StoreError> {
    path.parse().map_err(|_invalid| StoreError::Damaged)
}

pub(crate) fn record_of(digest: &Digest) -> String {
    format!("{RECORDS}/{}-{}", digest.algorithm(), digest.hex())
}

/// `None` for other files than records.
pub(crate) fn recorded_digest(file_name: &str) -> Option<Digest> {
    file_name.replacen('-', ":", 1).parse().ok()
}

/// Content that cannot be understood counts as absent.
pub(crate) async fn load<T: DeserializeOwned>(
    store: &dyn Driver,
    file: &str,
) -> Result<Option<T>, StoreError> {
    match store.get(&path(file)?, LIMIT).await {
        Err(StoreError::NotFound(_) | StoreError::TooLarge { .. }) => Ok(None),
        content => Ok(serde_json::from_slice(&content?).ok()),
    }
}

pub(crate) async fn save<T: Serialize + Sync>(
    store: &dyn Driver,
    file: &str,
    value: &T,
) -> Result<(), StoreError> {
    let content = serde_json::to_vec(value).map_err(|_impossible| StoreError::Damaged)?;
    let (path, content) = (path(file)?, content.into());
    store.put(vec![Put { path, content }]).await
}

pub(crate) async fn remove(store: &dyn Driver, file: &str) -> Result<(), StoreError> {
    match store.remove(&path(file)?).await {
        Err(StoreError::NotFound(_)) => Ok(()),
        removed => removed,
    }
}

/// The last scheduled verification, so that the schedule outlives restarts and leaders.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduledRun {
    /// By the clock of the store.
    began: u64,
    is_finished: bool,
}

impl ScheduledRun {
    /// Continues the unfinished run, or begins one if it is due.
    pub async fn due(store: &dyn Driver, interval: Duration) -> Result<Option<Self>, StoreError> {
        let now = unix_seconds(roadstead_garbage::store_time(store).await?);
        match load::<Self>(store, RUN).await? {
            Some(last) if !last.is_finished => return Ok(Some(last)),
            // A time in the future comes from a clock that was wrong.
            Some(last) if last.began <= now && now - last.began < interval.as_secs() => {
                return Ok(None);
            }
            _ => {}
        }
        let run = Self {
            began: now,
            is_finished: false,
        };
        save(store, RUN, &run).await?;
        Ok(Some(run))
    }

    pub async fn finish(mut self, store: &dyn Driver) -> Result<(), StoreError> {
        self.is_finished = true;
        save(store, RUN, &self).await
    }
}
