//! The sizes of all blobs, from listings: a request for each reference would take a bucket a thousand times as many.

use futures::TryStreamExt as _;
use roadstead_oci::Digest;
use roadstead_repository::walk::side_by_side;
use roadstead_repository::{BlobDirectory, CollectError};
use roadstead_storage_driver::Driver;

/// The first 128 bits of a digest, as two numbers: one number would be padded.
type DigestPrefix = [u64; 2];

/// 24 bytes for each blob.
#[derive(Debug)]
pub(crate) struct BlobSizes(Vec<(DigestPrefix, u64)>);

impl BlobSizes {
    pub(crate) async fn list(store: &dyn Driver) -> Result<Self, CollectError> {
        let directories = BlobDirectory::all(store).await?;
        let mut listings = side_by_side(directories.iter().map(|it| it.blobs(store)));
        let mut sizes = Vec::new();
        while let Some(blobs) = listings.try_next().await? {
            sizes.extend(blobs.iter().map(|(digest, size)| (prefix(digest), *size)));
        }
        sizes.sort_unstable();
        Ok(Self(sizes))
    }

    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn get(&self, digest: &Digest) -> Option<u64> {
        let found = self
            .0
            .binary_search_by_key(&prefix(digest), |(prefix, _)| *prefix);
        found.ok().map(|at| self.0[at].1)
    }
}

fn prefix(digest: &Digest) -> DigestPrefix {
    [0..16, 16..32].map(|digits| {
        let digits = digest.hex().get(digits).unwrap_or_default();
        u64::from_str_radix(digits, 16).unwrap_or_default()
    })
}
