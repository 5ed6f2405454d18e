//! Whether an image is anywhere in the registry: its signatures may be in a repository of their own.

use std::time::SystemTime;

use roadstead_content::{ImageHolds, RegistryError, RepositoryNames, UsageScope, revisions};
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

/// Sorted keys of manifests, eight bytes each. Two that collide keep an attachment for too long.
#[derive(Debug)]
pub(super) struct ImagePresence {
    present: Vec<u64>,
    released: Vec<u64>,
}

fn key(digest: &Digest) -> u64 {
    let start = digest.hex().get(..16);
    start
        .and_then(|hex| u64::from_str_radix(hex, 16).ok())
        .unwrap_or_default()
}

impl ImagePresence {
    /// Lists the manifests of all repositories. Any error ends it: a part of the registry proves no absence.
    pub(super) async fn read(
        store: &dyn Driver,
        holds: &ImageHolds,
    ) -> Result<Self, RegistryError> {
        let (mut names, all) = (RepositoryNames::new(None, ""), UsageScope::default());
        let mut present = Vec::new();
        while let Some(name) = names.next(store, &all).await? {
            present.extend(revisions(store, &name).await?.iter().map(|(it, _)| key(it)));
        }
        let mut released: Vec<u64> = holds.all_released().map(key).collect();
        present.sort_unstable();
        released.sort_unstable();
        Ok(Self { present, released })
    }

    /// `name` is the repository of the attachment. `holds` are those from before the listing.
    pub(super) async fn of(
        &self,
        store: &dyn Driver,
        holds: &ImageHolds,
        name: &Name,
        image: &Digest,
    ) -> Result<Presence, StoreError> {
        if self.present.binary_search(&key(image)).is_ok() {
            return Ok(Presence::Present);
        }
        let stored = store.stat_optional(&layout::blob_data(image)).await?;
        let listed = SystemTime::from(holds.now);
        Ok(match stored.map(|stat| stat.modified) {
            Some(Some(written)) if written < listed => Presence::Gone,
            // It may have been pushed since the listing.
            Some(_) => Presence::Present,
            None if self.released.binary_search(&key(image)).is_ok() => Presence::Gone,
            None if holds.use_of(name, image).pulled.is_some() => Presence::Gone,
            None => Presence::Unknown,
        })
    }
}
