//! Whether an image is anywhere in the registry: its signatures may be in a repository of their own.

use std::collections::HashSet;
use std::time::SystemTime;

use roadstead_content::ImageHolds;
use roadstead_oci::{Digest, Name};
use roadstead_storage_driver::{Driver, StoreError, layout};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Presence {
    Present,
    /// It was in the registry: its content is still stored, or it was pulled, or retention released it.
    Gone,
    /// It is not in the registry, and perhaps never was.
    Unknown,
}

#[derive(Debug)]
pub(super) struct ImagePresence {
    released: HashSet<Digest>,
}

impl ImagePresence {
    pub(super) fn new(holds: &ImageHolds) -> Self {
        let released = holds.all_released().cloned().collect();
        Self { released }
    }

    /// `name` is the repository of the attachment.
    pub(super) async fn of(
        &self,
        store: &dyn Driver,
        holds: &ImageHolds,
        name: &Name,
        image: &Digest,
    ) -> Result<Presence, StoreError> {
        if holds.present.contains(store, image).await? {
            return Ok(Presence::Present);
        }
        let stored = store.stat_optional(&layout::blob_data(image)).await?;
        let listed = SystemTime::from(holds.now);
        Ok(match stored.map(|stat| stat.modified) {
            Some(Some(written)) if written < listed => Presence::Gone,
            // It may have been pushed since the listing.
            Some(_) => Presence::Present,
            None if self.released.contains(image) => Presence::Gone,
            None if holds.use_of(name, image).pulled.is_some() => Presence::Gone,
            None => Presence::Unknown,
        })
    }
}
