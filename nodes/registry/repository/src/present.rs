//! Whether a manifest is in any repository, without a mark: its signatures may be in a repository of their own.

use futures::future::try_join_all;
use roadstead_oci::{Algorithm, Digest};
use roadstead_storage_driver::{Driver, ScanContent, StoreError, StorePath};
use tokio::sync::OnceCell;

use crate::inventory::misnamed_revisions;
use crate::refusal::CollectError;
use crate::walk::REVISIONS;
use crate::walk::{self, below};

/// Repositories listed at a time.
const CONCURRENT_LISTINGS: usize = 8;

/// Lists the manifests of all repositories at the first question. It keeps eight bytes of each: two that collide keep
/// a signature for too long.
#[derive(Debug, Default)]
pub struct PresentManifests(OnceCell<Option<Vec<u64>>>);

impl PresentManifests {
    /// True for each digest if a directory is damaged: a part of the registry proves no absence.
    pub async fn contains(&self, store: &dyn Driver, digest: &Digest) -> Result<bool, StoreError> {
        let keys = self.0.get_or_try_init(|| async {
            match Box::pin(sorted_keys(store)).await {
                Ok(keys) => Ok(Some(keys)),
                Err(CollectError::Refused { path, refusal }) => {
                    tracing::warn!(
                        "{path}: {refusal}; all signatures stay, since their images may be there"
                    );
                    Ok(None)
                }
                Err(CollectError::Store(error)) => Err(error),
            }
        });
        let known = keys.await?.as_ref().zip(key(digest.hex()));
        Ok(known.is_none_or(|(keys, key)| keys.binary_search(&key).is_ok()))
    }
}

fn key(hex: &str) -> Option<u64> {
    u64::from_str_radix(hex.get(..16)?, 16).ok()
}

async fn sorted_keys(store: &dyn Driver) -> Result<Vec<u64>, CollectError> {
    let mut keys = Vec::new();
    for repositories in walk::repositories(store).await?.chunks(CONCURRENT_LISTINGS) {
        let listings = try_join_all(repositories.iter().map(|it| keys_in(store, it)));
        keys.extend(listings.await?.into_iter().flatten());
    }
    keys.sort_unstable();
    Ok(keys)
}

async fn keys_in(store: &dyn Driver, repository: &StorePath) -> Result<Vec<u64>, CollectError> {
    let mut keys = Vec::new();
    for algorithm in Algorithm::ALL {
        let directory = below(repository, &format!("{REVISIONS}/{algorithm}"))?;
        let entries = store.scan(&directory, "link", ScanContent::Nothing).await?;
        keys.extend(
            entries
                .iter()
                .filter_map(|it| it.file.as_ref().and_then(|_| key(&it.name))),
        );
    }
    if keys.is_empty()
        && let Some(found) = walk::misnamed(store, repository, REVISIONS).await?
    {
        let links = misnamed_revisions(store, repository, &found).await?.links;
        keys.extend(links.iter().filter_map(|it| key(it.name.hex())));
    }
    Ok(keys)
}
