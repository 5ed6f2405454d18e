//! Listing the stored blobs.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_oci::{Algorithm, Digest};
use roadstead_storage_driver::{Driver, ScanContent, ScannedEntry, StorePath, layout};

use crate::refusal::CollectError;
use crate::walk::{self, below};

/// Directories listed at a time, of as many that are prepared together.
const CONCURRENT_LISTINGS: usize = 8;
const CHUNK: usize = 64;

/// The directory of the blobs whose digests begin with the same two hex digits.
#[derive(Debug)]
pub struct BlobDirectory {
    algorithm: Algorithm,
    path: StorePath,
}

impl BlobDirectory {
    /// All of them, in the order of their digests.
    pub async fn all(store: &dyn Driver) -> Result<Vec<Self>, CollectError> {
        let mut shards = Vec::new();
        for algorithm in Algorithm::ALL {
            let directory = below(&layout::blobs(), algorithm.as_str())?;
            for shard in walk::entries(store, &directory).await? {
                if let (true, Ok(path)) = (shard.is_directory, directory.join(&shard.name)) {
                    shards.push(Self { algorithm, path });
                }
            }
        }
        Ok(shards)
    }

    /// Whether all of its digests are below this one.
    pub fn precedes(&self, digest: &Digest) -> bool {
        layout::blob(digest)
            .parent()
            .is_some_and(|its| self.path < its)
    }

    /// Its blobs with their sizes, sorted.
    pub async fn blobs(&self, store: &dyn Driver) -> Result<Vec<(Digest, u64)>, CollectError> {
        let entries = store.scan(&self.path, "data", ScanContent::Nothing).await?;
        let first_digits = Some(self.path.name());
        let blobs = entries.into_iter().filter_map(|entry| {
            let digest = Digest::from_parts(self.algorithm, &entry.name).ok()?;
            (entry.name.get(..2) == first_digits).then_some((digest, entry.file?.size))
        });
        let mut blobs: Vec<_> = blobs.collect();
        blobs.sort_unstable();
        Ok(blobs)
    }
}

/// Calls `found` for each entry of these directories.
pub async fn list(
    store: &dyn Driver,
    shards: &[BlobDirectory],
    mut found: impl FnMut(Algorithm, ScannedEntry) -> Result<(), CollectError> + Send,
) -> Result<(), CollectError> {
    for shards in shards.chunks(CHUNK) {
        let listings: Vec<_> = shards
            .iter()
            .map(|BlobDirectory { algorithm, path }| async move {
                let leaves = store.scan(path, "data", ScanContent::Nothing).await;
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
