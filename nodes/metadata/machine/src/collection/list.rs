//! A run whose objects are too many for the log. They are in a file of the storage, and the log has its digest.
//!
//! The machine cannot read the file. So it records the exceptions: the rescued objects, and the nodes that may not know the file.

use std::collections::BTreeSet;

use roadstead_oci::Digest;
use serde::{Deserialize, Serialize};

use super::{GcObject, MAX_CONDEMNED};

/// The file with the condemned objects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListFile {
    pub digest: Digest,
    pub objects: u64,
    /// The space that their removal frees; 0 if that is not known.
    pub bytes: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CondemnedList {
    pub file: ListFile,
    /// The number of objects whose removal has begun or ended.
    pub reaped: u64,
    /// Hashes of the objects that nodes need. A collision only keeps garbage.
    rescued: BTreeSet<u64>,
    /// The leases whose nodes have read the file.
    readers: BTreeSet<u64>,
    /// All other leases. Their nodes would serve a listed object without rescuing it.
    unconfirmed: BTreeSet<u64>,
    /// A rescue may be missing, so no further object may go.
    is_void: bool,
}

impl CondemnedList {
    pub(super) fn new(file: ListFile, leases: BTreeSet<u64>) -> Self {
        Self {
            file,
            reaped: 0,
            rescued: BTreeSet::new(),
            readers: BTreeSet::new(),
            unconfirmed: leases,
            is_void: false,
        }
    }

    pub fn is_rescued(&self, object: &GcObject) -> bool {
        !self.rescued.is_empty() && self.rescued.contains(&hash(object))
    }

    pub fn is_void(&self) -> bool {
        self.is_void
    }

    /// Whether each node that has served since the wait began has known the file. Only then may its objects go.
    pub fn is_known_to_all(&self) -> bool {
        !self.is_void && self.unconfirmed.is_empty()
    }

    pub(super) fn rescue(&mut self, objects: &[GcObject]) {
        if !self.is_void {
            self.rescued.extend(objects.iter().map(hash));
            self.is_void = self.rescued.len() > MAX_CONDEMNED;
        }
    }

    pub(super) fn confirm(&mut self, epoch: u64) {
        if self.unconfirmed.remove(&epoch) {
            self.readers.insert(epoch);
        }
    }

    /// A node that can read the file confirms it before it acknowledges the run.
    pub(super) fn acknowledge(&mut self, epoch: u64) {
        self.is_void |= !self.readers.contains(&epoch);
    }

    /// A lease that ends before the wait begins does no harm: the wait covers the pushes that its node has answered.
    pub(super) fn follow(&mut self, leases: &BTreeSet<u64>, is_waiting: bool) {
        self.is_void |= is_waiting && !self.unconfirmed.is_subset(leases);
        self.readers.retain(|epoch| leases.contains(epoch));
        self.unconfirmed = leases - &self.readers;
    }
}

/// FNV-1a. Snapshots hold these hashes: never change the function.
fn hash(object: &GcObject) -> u64 {
    let parts = match object {
        GcObject::Revision { repository, digest } => ["m", repository.as_str(), digest.as_str()],
        GcObject::Layer { repository, digest } => ["l", repository.as_str(), digest.as_str()],
        GcObject::Data { digest } => ["d", "", digest.as_str()],
    };
    parts
        .into_iter()
        .flat_map(str::bytes)
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
        })
}
