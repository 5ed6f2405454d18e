//! The sizes that recent manifests state for their blobs: a pull reads the manifest first, and so shows a truncated layer.

use std::sync::atomic::{AtomicU64, Ordering};

use roadstead_oci::Digest;

/// 256 KiB. A later digest takes the slot of an earlier one.
const SLOTS: usize = 1 << 15;
/// A slot holds the lower bits of a size, and above them six hex digits of its digest.
const SIZE_BITS: u32 = 40;
const SIZE_MASK: u64 = (1 << SIZE_BITS) - 1;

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
