//! What the CNCF registry and releases without records of fetched content have left about their caches.

use std::time::Duration;

use roadstead_metadata_client::Timestamp;
use roadstead_storage_driver::{Driver, StoreError, StorePath};

use super::last_uses::{LastUses, UseKey};
use super::node_files::{self, NodeFiles};
use super::scheduler_state::{read_scheduler_state, scheduler_state_written};
use super::{FILES, read};

#[derive(Debug, Default)]
pub(crate) struct EarlierCaches {
    /// The files with `uses`, each of which is written once.
    files: Vec<StorePath>,
    /// Pulls through a mirror of an earlier release, also of pushed images.
    uses: LastUses,
    latest_use: Option<Timestamp>,
    /// The content that the CNCF registry has fetched, and when it last wrote that list.
    scheduled: LastUses,
    scheduled_at: Option<Timestamp>,
}

impl EarlierCaches {
    /// Reads the files that have changed: during an upgrade, nodes of an earlier release still write theirs.
    pub(crate) async fn update(&mut self, store: &dyn Driver) -> Result<(), StoreError> {
        let mut files = NodeFiles::new(FILES).others(store).await?;
        files.retain(node_files::is_of_earlier_release);
        for path in files.iter().filter(|path| !self.files.contains(path)) {
            self.uses
                .merge(read(store, path).await?.unwrap_or_default());
            self.latest_use = self.uses.latest();
        }
        self.files = files;
        let written = scheduler_state_written(store).await?;
        if written != self.scheduled_at {
            self.scheduled = read_scheduler_state(store, Duration::ZERO).await?;
            self.scheduled_at = written;
        }
        Ok(())
    }

    pub(crate) fn last_use(&self, key: UseKey) -> Option<Timestamp> {
        self.uses.find(key)
    }

    /// Whether an earlier release was a mirror after this time: then no copy has set the time.
    pub(crate) fn has_mirrored_since(&self, written: Option<Timestamp>) -> bool {
        written.is_some() && written <= self.latest_use
    }

    /// Whether the CNCF registry has fetched the content. A link that is newer than its list has been pushed since.
    pub(crate) fn is_scheduled(&self, key: UseKey, linked: Option<Timestamp>) -> bool {
        self.scheduled.find(key).is_some() && linked <= self.scheduled_at
    }
}
