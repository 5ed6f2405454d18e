//! Recognizes the content that the CNCF registry has fetched into its cache, by its schedule of expiries.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use roadstead_metadata_client::Timestamp;
use roadstead_repository::{CachedLink, DigestId, Inventory, ManifestKey, MirrorHoldings};
use roadstead_storage_driver::{Driver, StoreError};

use super::scheduler_state::{read_scheduler_state, scheduler_state_written};

/// The content that the CNCF registry has fetched, and when it last wrote that list.
#[derive(Debug, Default)]
pub(super) struct CncfSchedule {
    scheduled: HashMap<ManifestKey, Timestamp>,
    written: Option<Timestamp>,
}

impl CncfSchedule {
    /// Reads the file if it has changed: a backup may bring it back.
    pub(super) async fn update(&mut self, store: &dyn Driver) -> Result<(), StoreError> {
        let written = scheduler_state_written(store).await?;
        if written != self.written {
            self.scheduled = read_scheduler_state(store, Duration::ZERO).await?;
            self.written = written;
        }
        Ok(())
    }

    /// The manifests without a record that the CNCF registry has fetched, and such layers that no manifest names.
    pub(super) fn fetched(
        &self,
        holdings: &MirrorHoldings,
        inventory: &Inventory,
    ) -> HashSet<DigestId> {
        let content = &holdings.content;
        let children = content.manifests.iter().flat_map(|parent| &parent.children);
        let children: HashSet<&DigestId> = children.collect();

        let manifests = content.manifests.iter().map(|manifest| &manifest.link);
        let layers = content.layers.iter();
        let unnamed_layers = layers.filter(|layer| !children.contains(&layer.name));

        let is_scheduled = |link: &CachedLink| {
            let key = ManifestKey::mirrored(&content.name, &inventory.digest(link.name));
            // A link that is newer than the schedule has been pushed since.
            self.scheduled.contains_key(&key) && link.written <= self.written
        };
        manifests
            .chain(unnamed_layers)
            .filter(|link| !holdings.is_fetched(link.name) && is_scheduled(link))
            .map(|link| link.name)
            .collect()
    }
}
