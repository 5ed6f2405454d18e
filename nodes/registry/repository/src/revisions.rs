//! Lists the manifests and layers of a repository.

use std::collections::HashSet;
use std::time::SystemTime;

use roadstead_oci::{Algorithm, Digest, Name};
use roadstead_storage_driver::{Driver, Optional as _, ScanContent, StoreError, StorePath, layout};

use crate::walk::LAYERS;

/// Whether a repository has so many tags, or so many manifests.
pub async fn has_at_least(
    store: &dyn Driver,
    name: &Name,
    count: usize,
) -> Result<bool, StoreError> {
    let tags = layout::tags(name);
    let manifests = layout::revisions(name).join(Algorithm::CANONICAL.as_str())?;

    for directory in [tags, manifests] {
        let entries = store.list(&directory, None, count).await.optional()?;
        if entries.is_some_and(|entries| entries.len() == count) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The manifests of a repository, with the times of their links.
pub async fn read_revisions(
    store: &dyn Driver,
    name: &Name,
) -> Result<Vec<(Digest, Option<SystemTime>)>, StoreError> {
    links_in(store, &layout::revisions(name)).await
}

/// The blobs that a repository links.
pub async fn layer_digests(store: &dyn Driver, name: &Name) -> Result<Vec<Digest>, StoreError> {
    let links = links_in(store, &layout::repository(name).join(LAYERS)?).await?;
    Ok(links.into_iter().map(|(digest, _linked)| digest).collect())
}

/// The digests and times of the files `<parent>/<algorithm>/<hex>/link`. Skips invalid names, and directories without a link.
async fn links_in(
    store: &dyn Driver,
    parent: &StorePath,
) -> Result<Vec<(Digest, Option<SystemTime>)>, StoreError> {
    let mut found = Vec::new();
    for algorithm in Algorithm::ALL {
        let directory = parent.join(algorithm.as_str())?;
        let entries = store.scan(&directory, "link", ScanContent::Nothing).await?;

        found.extend(entries.into_iter().filter_map(|entry| {
            let digest = Digest::from_parts(algorithm, &entry.name).ok()?;
            let link = entry.file?;
            Some((digest, link.modified))
        }));
    }
    Ok(found)
}

/// The first SHA-256 digests of manifests whose hex digits begin with this text. Their links may be missing.
pub async fn revisions_like(
    store: &dyn Driver,
    name: &Name,
    beginning: &str,
    limit: usize,
) -> Result<Vec<Digest>, StoreError> {
    let directory = layout::revisions(name).join(Algorithm::Sha256.as_str())?;
    let listed = store.list(&directory, Some(beginning), limit).await;
    let entries = listed.optional()?.unwrap_or_default();

    // The listing only starts at this text, and goes on with other digests.
    let digests = entries
        .iter()
        .filter(|entry| entry.name.starts_with(beginning))
        .filter_map(|entry| Digest::from_parts(Algorithm::Sha256, &entry.name).ok());
    Ok(digests.collect())
}

/// When a tag or a manifest last came or went. `None` in a bucket, which has no times of directories.
pub async fn last_change(
    store: &dyn Driver,
    name: &Name,
) -> Result<Option<SystemTime>, StoreError> {
    let manifests = layout::revisions(name).join(Algorithm::Sha256.as_str())?;

    let tags_changed = store.modified(&layout::tags(name)).await?;
    let manifests_changed = store.modified(&manifests).await?;
    Ok(tags_changed.max(manifests_changed))
}

/// The manifests that a repository may have: in a directory, some may lack their links.
pub async fn list_revisions(
    store: &dyn Driver,
    name: &Name,
) -> Result<HashSet<Digest>, StoreError> {
    let mut found = HashSet::new();
    for algorithm in Algorithm::ALL {
        let directory = layout::revisions(name).join(algorithm.as_str())?;
        let entries = store.list_or_empty(&directory).await?;

        let digests = entries
            .into_iter()
            .filter_map(|entry| Digest::from_parts(algorithm, &entry.name).ok());
        found.extend(digests);
    }
    Ok(found)
}

/// For each algorithm that has manifests, when one last came or went. `None` in a bucket.
pub async fn revision_times(
    store: &dyn Driver,
    name: &Name,
) -> Result<Vec<Option<SystemTime>>, StoreError> {
    let mut times = Vec::new();
    for algorithm in Algorithm::ALL {
        let directory = layout::revisions(name).join(algorithm.as_str())?;
        if let Some(stat) = store.stat_optional(&directory).await? {
            times.push(stat.modified);
        }
    }
    Ok(times)
}
