//! Listing the stored blobs.

use roadstead_oci::{Algorithm, Digest};
use roadstead_storage_driver::{
    Driver, Intercepted, ListedTree, ScanContent, ScannedEntry, ScannedFile, StoreError, StorePath,
    layout,
};

use crate::refusal::CollectError;
use crate::walk::{self, below};

/// The directory of the blobs whose digests begin with the same two hex digits.
#[derive(Debug)]
pub struct BlobDirectory {
    algorithm: Algorithm,
    path: StorePath,
}

impl BlobDirectory {
    /// The store for a task that lists all blobs. If one page of a bucket has them all, that saves a request for each directory.
    pub async fn listed_together(store: &dyn Driver) -> Result<impl Driver, StoreError> {
        let tree = ListedTree::read_if_small(store, &layout::blobs()).await?;
        Ok(Intercepted::around(store, tree))
    }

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

    /// The blobs that requests find, with their files, sorted.
    pub async fn files(
        &self,
        store: &dyn Driver,
    ) -> Result<Vec<(Digest, ScannedFile)>, CollectError> {
        let entries = self.entries(store).await?.into_iter();
        let own = entries.filter(|(digest, _)| digest.hex().get(..2) == Some(self.path.name()));
        let mut files: Vec<_> = own
            .filter_map(|(digest, file)| Some((digest, file?)))
            .collect();
        files.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        Ok(files)
    }

    /// The same with their sizes.
    pub async fn blobs(&self, store: &dyn Driver) -> Result<Vec<(Digest, u64)>, CollectError> {
        let files = self.files(store).await?.into_iter();
        Ok(files.map(|(digest, file)| (digest, file.size)).collect())
    }
}
