//! The cached blobs, in the order of their eviction. No I/O.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use roadstead_oci::Digest;
use tokio::time::Instant;

use crate::directory::Stamp;
use crate::space::{Space, on_disk};

/// Blobs are evicted in this order, and within a tier the least recently read first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tier {
    ReadOnce,
    ReadAgain,
    Pinned,
}

/// Records that a file matched its digest when it was last hashed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Verified {
    pub(crate) stamp: Stamp,
    pub(crate) at: Instant,
}

/// A cached blob. It is not evicted while a clone exists.
#[derive(Debug, Clone)]
pub(crate) struct Blob {
    pub(crate) size: u64,
    pub(crate) space: Arc<Space>,
    /// `None` for a file of an earlier process.
    pub(crate) verified: Option<Verified>,
}

#[derive(Debug)]
struct Entry {
    blob: Blob,
    reads: usize,
    place: (Tier, u64),
}

/// The space that an eviction must free.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Shortage {
    pub(crate) bytes: u64,
    pub(crate) files: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Index {
    entries: HashMap<Digest, Entry>,
    order: BTreeMap<(Tier, u64), Digest>,
    /// With their sizes, cached or not.
    pinned: HashMap<Digest, u64>,
    tick: u64,
    read_again_bytes: u64,
    read_again_limit: u64,
}

impl Index {
    /// A fifth of the capacity stays for new blobs, or they would be evicted before their second read.
    pub(crate) fn new(capacity: u64) -> Self {
        Self {
            read_again_limit: capacity / 5 * 4,
            ..Self::default()
        }
    }

    pub(crate) fn get(&self, digest: &Digest) -> Option<&Blob> {
        Some(&self.entries.get(digest)?.blob)
    }

    pub(crate) fn insert(&mut self, digest: Digest, blob: Blob, reads: usize) {
        self.remove(&digest);
        self.place(digest, blob, reads);
        while self.read_again_bytes > self.read_again_limit
            && let Some((_, oldest)) = self.order.range((Tier::ReadAgain, 0)..).next()
        {
            let oldest = oldest.clone();
            if let Some(blob) = self.remove(&oldest) {
                self.place(oldest, blob, 1);
            }
        }
    }

    fn place(&mut self, digest: Digest, blob: Blob, reads: usize) {
        let tier = if self.is_pinned(&digest) {
            Tier::Pinned
        } else if reads > 1 {
            self.read_again_bytes += on_disk(blob.size);
            Tier::ReadAgain
        } else {
            Tier::ReadOnce
        };
        self.tick += 1;
        let place = (tier, self.tick);
        self.order.insert(place, digest.clone());
        self.entries.insert(digest, Entry { blob, reads, place });
    }

    pub(crate) fn remove(&mut self, digest: &Digest) -> Option<Blob> {
        let Entry { blob, place, .. } = self.entries.remove(digest)?;
        self.order.remove(&place);
        if place.0 == Tier::ReadAgain {
            self.read_again_bytes -= on_disk(blob.size);
        }
        Some(blob)
    }

    /// Forgets all blobs, but not which digests are pinned.
    pub(crate) fn clear(&mut self) {
        self.entries.clear();
        self.order.clear();
        self.read_again_bytes = 0;
    }

    /// Makes the blob the most recent of its tier. Returns whether it is cached.
    pub(crate) fn count_reads(&mut self, digest: &Digest, more: usize) -> bool {
        let Some(entry) = self.entries.get(digest) else {
            return false;
        };
        let (blob, reads) = (entry.blob.clone(), entry.reads.saturating_add(more));
        self.insert(digest.clone(), blob, reads);
        true
    }

    /// The blob of this digest, unless another file has replaced it.
    pub(crate) fn same(&mut self, digest: &Digest, blob: &Blob) -> Option<&mut Blob> {
        let present = &mut self.entries.get_mut(digest)?.blob;
        Arc::ptr_eq(&present.space, &blob.space).then_some(present)
    }

    pub(crate) fn is_pinned(&self, digest: &Digest) -> bool {
        self.pinned.contains_key(digest)
    }

    pub(crate) fn pinned(&self) -> &HashMap<Digest, u64> {
        &self.pinned
    }

    pub(crate) fn set_pinned(&mut self, pinned: HashMap<Digest, u64>) {
        let before = std::mem::replace(&mut self.pinned, pinned);
        let released = before.keys().filter(|it| !self.is_pinned(it));
        let added = self.pinned.keys().filter(|it| !before.contains_key(*it));
        let changed: Vec<Digest> = released.chain(added).cloned().collect();
        for digest in &changed {
            self.count_reads(digest, 0);
        }
    }

    /// The blobs to evict, up to the tier `last`, and the room that would still be missing. Evicting a blob that is being
    /// read would free nothing.
    pub(crate) fn victims(&self, mut lacking: Shortage, last: Tier) -> (Vec<Digest>, Shortage) {
        let mut victims = Vec::new();
        for (_, digest) in self.order.range(..=(last, u64::MAX)) {
            if lacking == Shortage::default() {
                break;
            }
            if let Some(blob) = self.get(digest)
                && Arc::strong_count(&blob.space) == 1
            {
                lacking.bytes = lacking.bytes.saturating_sub(on_disk(blob.size));
                lacking.files = lacking.files.saturating_sub(1);
                victims.push(digest.clone());
            }
        }
        (victims, lacking)
    }
}
