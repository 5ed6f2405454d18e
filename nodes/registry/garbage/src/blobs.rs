//! Listing the stored blobs.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_oci::Algorithm;
use roadstead_storage_driver::{Driver, ScanContent, ScannedEntry, StorePath, layout};

use crate::refusal::CollectError;
use crate::walk::{self, below};

/// Directories listed at a time, of as many that are prepared together.
const CONCURRENT_LISTINGS: usize = 8;
const CHUNK: usize = 64;

/// The directories that contain blobs: one for the first two hex digits of each.
pub(crate) async fn shards(
    store: &dyn Driver,
) -> Result<Vec<(Algorithm, StorePath)>, CollectError> {
    let mut shards = Vec::new();
    for algorithm in Algorithm::ALL {
        let directory = below(&layout::blobs(), algorithm.as_str())?;
        for shard in walk::entries(store, &directory).await? {
            if let (true, Ok(path)) = (shard.is_directory, directory.join(&shard.name)) {
                shards.push((algorithm, path));
            }
        }
    }
    Ok(shards)
}

/// Calls `found` for each entry of these directories.
pub(crate) async fn list(
    store: &dyn Driver,
    shards: &[(Algorithm, StorePath)],
    mut found: impl FnMut(Algorithm, ScannedEntry) -> Result<(), CollectError> + Send,
) -> Result<(), CollectError> {
    for shards in shards.chunks(CHUNK) {
        let listings: Vec<_> = shards
            .iter()
            .map(|(algorithm, shard)| async move {
                let leaves = store.scan(shard, "data", ScanContent::Nothing).await;
                leaves.map(|leaves| (*algorithm, leaves))
            })
            .collect();
        let mut listings = stream::iter(listings).buffered(CONCURRENT_LISTINGS);
        while let Some((algorithm, leaves)) = listings.try_next().await? {
            for leaf in leaves {
                found(algorithm, leaf)?;
            }
        }
    }
    Ok(())
}
