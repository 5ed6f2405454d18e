//! The records of the subject index. A search replaces any that is lost or damaged.
//!
//! ```text
//! /roadstead/referrers/<name, with S for each slash>/
//!     searched                                    a SavedSearch in JSON
//!     <algorithm>-<hex>/<algorithm>-<hex>         an entry: a subject, and a referrer that was pushed for it
//! ```

use std::collections::BTreeSet;

use roadstead_oci::{Algorithm, Digest, Name};
use roadstead_repository::list_revisions;
use roadstead_storage_driver::{Driver, JsonRecord, PathError, Put, StoreError, StorePath, layout};
use serde::{Deserialize, Serialize};

/// Enough for half a million manifests.
const SAVED_BYTES: usize = 64 << 20;

/// Replaces `/` in a repository's name. Names have no capitals, and a longer escape could exceed a file name's limit.
const SLASH: &str = "S";

/// The manifests that a search has read.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SavedSearch {
    pub(super) outlines: Vec<(Digest, Outline)>,
    pub(super) others: Vec<Digest>,
    /// Covers both lists. Damage that still parses could hide a referrer, or an index that needs a manifest.
    checksum: Digest,
}

impl SavedSearch {
    pub(super) fn new(outlines: Vec<(Digest, Outline)>, others: Vec<Digest>) -> Self {
        Self {
            checksum: checksum(&outlines, &others),
            outlines,
            others,
        }
    }

    pub(super) fn is_intact(&self) -> bool {
        self.checksum == checksum(&self.outlines, &self.others)
    }
}

fn checksum(outlines: &[(Digest, Outline)], others: &[Digest]) -> Digest {
    let json = serde_json::to_vec(&(outlines, others)).unwrap_or_default();
    Digest::of(Algorithm::Sha256, &json)
}

/// A manifest's subject, and the manifests that it lists. The list is `None` if it is long, or not in the usual field.
pub(super) type Outline = (Option<Digest>, Option<Vec<Digest>>);

fn directory(name: &Name) -> Result<StorePath, PathError> {
    layout::own::REFERRERS.join(&name.as_str().replace('/', SLASH))
}

fn below(directory: &StorePath, digest: &Digest) -> Result<StorePath, PathError> {
    directory.join(&digest.as_str().replace(':', "-"))
}

async fn digests_in(store: &dyn Driver, path: &StorePath) -> Result<BTreeSet<Digest>, StoreError> {
    let names = store.list_or_empty(path).await?.into_iter();
    let digests = names.filter_map(|it| it.name.replace('-', ":").parse().ok());
    Ok(digests.collect())
}

pub(super) fn saved_search(name: &Name) -> Result<JsonRecord<SavedSearch>, StoreError> {
    let path = directory(name)?.join("searched")?;
    Ok(JsonRecord::new(path, SAVED_BYTES))
}

pub(super) fn entry(name: &Name, subject: &Digest, referrer: &Digest) -> Result<Put, StoreError> {
    let subject = below(&directory(name)?, subject)?;
    Ok(Put::flag(below(&subject, referrer)?))
}

pub(super) async fn entries(
    store: &dyn Driver,
    name: &Name,
    subject: &Digest,
) -> Result<BTreeSet<Digest>, StoreError> {
    digests_in(store, &below(&directory(name)?, subject)?).await
}

/// Removes the entries of deleted referrers, and the searches of deleted repositories.
pub(crate) async fn remove_unused(store: &dyn Driver) -> Result<(), StoreError> {
    for directory in store.list_paths(&layout::own::REFERRERS).await? {
        let Ok(name) = directory.name().replace(SLASH, "/").parse() else {
            continue;
        };
        let present = list_revisions(store, &name).await?;
        if present.is_empty() {
            store.remove_if_exists(&saved_search(&name)?.path).await?;
        }
        // Skips subjects that exist: each would cost a request a day, and listing its referrers removes its stale entries.
        let mut subjects = digests_in(store, &directory).await?;
        subjects.retain(|it| !present.contains(it));
        for subject in subjects {
            for referrer in entries(store, &name, &subject).await? {
                if !present.contains(&referrer) {
                    remove_entry(store, &name, &subject, &referrer).await?;
                }
            }
        }
    }
    Ok(())
}

/// Removes a deleted referrer's entry. If the link is back afterwards, a push came between, and the entry is written
/// again.
pub(super) async fn remove_entry(
    store: &dyn Driver,
    name: &Name,
    subject: &Digest,
    referrer: &Digest,
) -> Result<(), StoreError> {
    let entry = entry(name, subject, referrer)?;
    store.remove_if_exists(&entry.path).await?;
    let link = layout::revision_link(name, referrer);
    if store.stat_optional(&link).await?.is_some() {
        store.put(vec![entry]).await?;
    }
    Ok(())
}
