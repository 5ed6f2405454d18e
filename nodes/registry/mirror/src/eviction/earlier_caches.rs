//! What the CNCF registry and releases without records of fetched content have left about their caches.

use std::collections::HashMap;
use std::time::Duration;

use roadstead_metadata_client::Timestamp;
use roadstead_repository::{CollectError, ManifestKey, PullFormat, PullTimes};
use roadstead_storage_driver::Driver;

use super::scheduler_state::{read_scheduler_state, scheduler_state_written};

#[derive(Debug)]
pub(super) struct EarlierCaches {
    /// Pulls through a mirror of a build before 1.0.0, also of pushed images.
    uses: PullTimes,
    latest_use: Option<Timestamp>,
    /// The content that the CNCF registry has fetched, and when it last wrote that list.
    scheduled: HashMap<ManifestKey, Timestamp>,
    scheduled_at: Option<Timestamp>,
}

impl EarlierCaches {
    pub(super) fn new() -> Self {
        Self {
            uses: PullTimes::new(PullFormat::Mirror),
            latest_use: None,
            scheduled: HashMap::new(),
            scheduled_at: None,
        }
    }

    /// Reads the files that have changed: a backup may bring some back.
    pub(super) async fn update(&mut self, store: &dyn Driver) -> Result<(), CollectError> {
        self.uses.merge_earlier_releases(store).await?;
        self.latest_use = self.uses.latest_pull();
        let written = scheduler_state_written(store).await?;
        if written != self.scheduled_at {
            self.scheduled = read_scheduler_state(store, Duration::ZERO).await?;
            self.scheduled_at = written;
        }
        Ok(())
    }

    pub(super) fn last_use(&self, key: ManifestKey) -> Option<Timestamp> {
        self.uses.find(key).pulled
    }

    /// Whether a build before 1.0.0 was a mirror after this time: then no copy has set the time.
    pub(super) fn has_mirrored_since(&self, written: Option<Timestamp>) -> bool {
        written.is_some() && written <= self.latest_use
    }

    /// Whether the CNCF registry has fetched the content. A link that is newer than its list has been pushed since.
    pub(super) fn is_scheduled(&self, key: ManifestKey, linked: Option<Timestamp>) -> bool {
        self.scheduled.contains_key(&key) && linked <= self.scheduled_at
    }
}
