//! The files of this crate in the store.
//!
//! ```text
//! /roadstead/damaged/<algorithm>-<hex>           the content of this digest is damaged
//! /roadstead/damaged/<algorithm>-<hex>.<found>   its damaged bytes
//! ```
//! [`own`] describes the others.

use std::time::Duration;

use roadstead_oci::Digest;
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{Driver, JsonRecord, StoreError};
use roadstead_util::unix_seconds;
use serde::{Deserialize, Serialize};

/// Each file holds a few numbers and a digest. Content that cannot be understood counts as absent.
const LIMIT: usize = 4096;

pub(crate) const CHANGE: JsonRecord<String> = JsonRecord::new(own::DAMAGE_CHANGE, LIMIT);
pub(crate) const BROKEN: JsonRecord<usize> = JsonRecord::new(own::VERIFY_BROKEN, LIMIT);
pub(crate) const COMMAND_POSITION: JsonRecord<HashProgress> =
    JsonRecord::new(own::VERIFY_COMMAND, LIMIT);
pub(crate) const SCHEDULE_POSITION: JsonRecord<HashProgress> =
    JsonRecord::new(own::VERIFY_SCHEDULE, LIMIT);
const RUN: JsonRecord<ScheduledRun> = JsonRecord::new(own::VERIFY_RUN, LIMIT);

pub(crate) fn record_of(digest: &Digest) -> Result<JsonRecord<HashedFile>, StoreError> {
    let name = format!("{}-{}", digest.algorithm(), digest.hex());
    Ok(JsonRecord::new(own::DAMAGED.join(&name)?, LIMIT))
}

/// `None` for other files than records.
pub(crate) fn recorded_digest(file_name: &str) -> Option<Digest> {
    file_name.replacen('-', ":", 1).parse().ok()
}

/// The file of a blob at the time when it was read. The record of damaged content holds this.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HashedFile {
    pub(crate) size: u64,
    pub(crate) modified: Option<u64>,
    /// The digest of its bytes.
    pub(crate) found: Digest,
}

/// How far the check of all content has come, including earlier parts of it. The store keeps this.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HashProgress {
    /// All blobs up to this one are checked.
    pub after: Option<Digest>,
    pub blobs: u64,
    pub bytes: u64,
    /// Blobs that could not be read.
    pub unreadable: u64,
}

impl HashProgress {
    /// An estimate: digests are spread evenly.
    pub fn percent(&self) -> u32 {
        let digits = self.after.as_ref().and_then(|after| after.hex().get(..4));
        let position = digits.and_then(|digits| u32::from_str_radix(digits, 16).ok());
        position.unwrap_or_default() * 100 / 0x1_0000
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
        let now = unix_seconds(roadstead_repository::store_time(store).await?);
        match RUN.load_lenient(store).await? {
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
        RUN.save(store, &run).await?;
        Ok(Some(run))
    }

    pub async fn finish(mut self, store: &dyn Driver) -> Result<(), StoreError> {
        self.is_finished = true;
        RUN.save(store, &self).await
    }
}
