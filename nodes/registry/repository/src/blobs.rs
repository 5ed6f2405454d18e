//! Listing the stored blobs.

use roadstead_oci::{Algorithm, Digest};
use roadstead_storage_driver::{Driver, ScanContent, ScannedEntry, ScannedFile, StorePath, layout};

use crate::refusal::CollectError;
use crate::walk::{self, below};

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

    /// Whether all digests of this directory sort before this digest.
    pub fn precedes(&self, digest: &Digest) -> bool {
        layout::blob(digest)
            .parent()
            .is_some_and(|its| self.path < its)
    }

    /// The digests in this directory, each with its data file if that exists. Names that are no digests are skipped.
    pub async fn entries(
        &self,
        store: &dyn Driver,
    ) -> Result<Vec<(Digest, Option<ScannedFile>)>, CollectError> {
        let entries = store.scan(&self.path, "data", ScanContent::Nothing).await?;
        let named =
            |it: ScannedEntry| Some((Digest::from_parts(self.algorithm, &it.name).ok()?, it.file));
        Ok(entries.into_iter().filter_map(named).collect())
    }

    /// The blobs that requests find, with their sizes, sorted.
    pub async fn blobs(&self, store: &dyn Driver) -> Result<Vec<(Digest, u64)>, CollectError> {
        let entries = self.entries(store).await?.into_iter();
        let own = entries.filter(|(digest, _)| digest.hex().get(..2) == Some(self.path.name()));
        let mut blobs: Vec<_> = own.filter_map(|it| Some((it.0, it.1?.size))).collect();
        blobs.sort_unstable();
        Ok(blobs)
    }
}
