//! The manifests of all repositories, for a reader of one: the subject of a signature may be in another.

use futures::TryStreamExt as _;
use roadstead_oci::Digest;
use roadstead_storage_driver::{Driver, StoreError};
use tokio::sync::OnceCell;

use crate::links::KnownLinks;
use crate::listing::Listing;
use crate::refusal::CollectError;
use crate::walk::{self, side_by_side};

/// The manifests of all repositories, listed at the first use. It keeps eight bytes of each digest; a collision only
/// keeps a signature for too long.
#[derive(Debug, Default)]
pub struct PresentManifests(OnceCell<Option<Vec<u64>>>);

impl PresentManifests {
    /// Whether any repository has this manifest. Always true if a directory cannot be read, since it may be there.
    pub async fn contains(&self, store: &dyn Driver, digest: &Digest) -> Result<bool, StoreError> {
        let keys = self.0.get_or_try_init(|| async {
            match Box::pin(sorted_keys(store)).await {
                Ok(keys) => Ok(Some(keys)),
                Err(CollectError::Store(error)) if error.is_outage() => Err(error),
                Err(error) => {
                    let cause = match error {
                        CollectError::Refused { path, refusal } => format!("{path}: {refusal}"),
                        CollectError::Store(error) => error.to_string(),
                    };
                    tracing::warn!("{cause}; all signatures stay, since their images may be there");
                    Ok(None)
                }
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
    let (paths, mut keys) = (walk::repositories(store).await?, Vec::new());
    let mut all = KnownLinks::default();
    all.has_all = true;
    let mut listings = side_by_side(
        paths
            .iter()
            .map(|it| Listing::of_manifests(store, it, &all)),
    );
    while let Some(Listing { revisions, .. }) = listings.try_next().await? {
        keys.extend(revisions.links.iter().filter_map(|it| key(it.name.hex())));
    }
    keys.sort_unstable();
    Ok(keys)
}
