//! Selects the garbage that a mark reports: all of it, or only what was garbage at an earlier time.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::time::SystemTime;

use roadstead_content::CollectionView;
use roadstead_machine::{GcObject, Timestamp};
use sha2::{Digest as _, Sha256};

/// The unneeded objects that a mark looks for.
#[derive(Debug, Clone, Copy)]
pub enum MarkExtent<'a> {
    All,
    /// Those with one of these [keys](object_key).
    Within(&'a BTreeSet<u64>),
    /// Whole trees, for condemning: the unneeded objects, and all that their removal would leave unneeded. If keys are
    /// given, only objects with one of them.
    Trees(Option<&'a BTreeSet<u64>>),
    /// Whole trees and their keys, as the scope of a request. Leaves out the objects that were written after `until`.
    Survey {
        until: Timestamp,
    },
}

/// The objects to which a mark is confined.
pub trait ObjectFilter: Debug + Sync {
    fn has(&self, object: &GcObject) -> bool;
}

impl ObjectFilter for BTreeSet<GcObject> {
    fn has(&self, object: &GcObject) -> bool {
        self.contains(object)
    }
}

impl ObjectFilter for CollectionView {
    fn has(&self, object: &GcObject) -> bool {
        self.has_waited(object)
    }
}

/// A hash of an object and its file time, so it changes with each push. Keys are stored: never change the function.
pub fn object_key(object: &GcObject, modified: Option<SystemTime>) -> u64 {
    let Timestamp(time) = modified.map_or_default(Timestamp::from);
    let hash = Sha256::digest(match object {
        GcObject::Revision { repository, digest } => {
            format!("manifest {repository} {digest} {time}")
        }
        GcObject::Layer { repository, digest } => format!("layer {repository} {digest} {time}"),
        GcObject::Data { digest } => format!("data {digest} {time}"),
    });
    let first = hash.iter().take(8);
    first.fold(0, |key, byte| key << 8 | u64::from(*byte))
}
