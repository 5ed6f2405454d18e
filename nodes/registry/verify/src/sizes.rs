//! The stored sizes of blobs, and those that manifests state. A difference suggests damage.

use std::sync::atomic::{AtomicU64, Ordering};

use futures::TryStreamExt as _;
use roadstead_oci::Digest;
use roadstead_repository::walk::side_by_side;
use roadstead_repository::{BlobDirectory, CollectError};
use roadstead_storage_driver::Driver;

/// 256 KiB. A later digest takes the slot of an earlier one.
const SLOTS: usize = 1 << 15;
/// A slot holds the lower bits of a size, and above them six hex digits of its digest.
const SIZE_BITS: u32 = 40;
const SIZE_MASK: u64 = (1 << SIZE_BITS) - 1;

/// The first 128 bits of a digest, as two numbers: one number would be padded.
type DigestPrefix = [u64; 2];

/// The sizes of all blobs, in 24 bytes each. Listing them takes a bucket a thousandth of the requests of asking for each.
#[derive(Debug)]
pub(crate) struct BlobSizes(Vec<(DigestPrefix, u64)>);

impl BlobSizes {
    pub(crate) async fn list(store: &dyn Driver) -> Result<Self, CollectError> {
        let store: &dyn Driver = &BlobDirectory::listed_together(store).await?;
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

/// The sizes that recent manifests state for their blobs: a pull reads the manifest first, and so shows a truncated layer.
/// Takes no lock, since each request for a blob asks. A wrong entry only raises a suspicion.
#[derive(Debug)]
pub(crate) struct StatedSizes(Box<[AtomicU64]>);

impl Default for StatedSizes {
    fn default() -> Self {
        Self((0..SLOTS).map(|_| AtomicU64::new(0)).collect())
    }
}

impl StatedSizes {
    pub(crate) fn insert(&self, digest: &Digest, size: u64) {
        let (slot, entry) = self.entry(digest, size);
        slot.store(entry, Ordering::Relaxed);
    }

    pub(crate) fn contradicts(&self, digest: &Digest, size: u64) -> bool {
        let (slot, entry) = self.entry(digest, size);
        let stated = slot.load(Ordering::Relaxed);
        stated != 0 && stated != entry && stated >> SIZE_BITS == entry >> SIZE_BITS
    }

    fn entry(&self, digest: &Digest, size: u64) -> (&AtomicU64, u64) {
        let digits = |range| digest.hex().get(range).unwrap_or_default();
        let slot = usize::from_str_radix(digits(0..4), 16).unwrap_or_default();
        let owner = u64::from_str_radix(digits(4..10), 16).unwrap_or_default();
        (
            &self.0[slot % SLOTS],
            (owner << SIZE_BITS) | (size & SIZE_MASK),
        )
    }
}
