//! Names of the files in which each node reports about its mirrors.
//!
//! A node writes each version under a new name, and removes the former one: a bucket may keep all versions of a file, and
//! refuse the ten thousandth. So a name has the time at which the file was written.

use std::time::Duration;

use roadstead_machine::Timestamp;
use roadstead_storage_driver::{StoreError, StorePath};

/// Age at which the file of another node is removed. A running node has written a newer one by then, unless it has
/// nothing to report.
const REMOVED_AFTER: Duration = Duration::from_hours(1);

/// The end of a name since mirrors record what they fetch.
const RELEASE: &str = "-2";

pub fn new_node_file(directory: &StorePath, now: Timestamp) -> Result<StorePath, StoreError> {
    let id = uuid::Uuid::new_v4().simple();
    Ok(directory.join(&format!("{}-{id}{RELEASE}", now.0))?)
}

/// Whether a node may remove another node's file, whose content its `own` file has. Only a newer file replaces another
/// one: so two nodes that do this at the same time cannot remove each other's.
pub fn is_superseded(file: &StorePath, own: &StorePath, now: Timestamp) -> bool {
    let written = |path: &StorePath| path.name().split_once('-')?.0.parse().ok().map(Timestamp);
    let times = written(file).zip(written(own));
    times.is_some_and(|(file, own)| file < own.min(now.minus(REMOVED_AFTER)))
}

pub(crate) fn is_of_earlier_release(path: &StorePath) -> bool {
    !path.as_str().ends_with(RELEASE)
}
