//! Cases for buckets of S3 only. `clouds` has the cases for all object stores.

mod answers;
mod bulk;
mod costs;
mod credentials;
mod degraded;
mod delayed_removals;
mod disk_cache;
mod endpoints;
mod faults;
mod hung_attempts;
mod large;
pub(crate) mod last_known;
mod layers;
mod listings;
mod manifest_pushes;
mod many_tags;
mod policies;
mod real_stores;
mod reference;
mod retries;
pub(crate) mod sharing;
mod slow;
mod starts;
mod trust;
mod versions;

use std::time::Duration;

use roadstead_tests::{Options, Registry, Seaweed};

/// Deadline for background work of the store or the registry.
pub(crate) const SOON: Duration = Duration::from_mins(1);

/// A registry on this prefix of the bucket, which sends blobs itself.
#[track_caller]
fn serve(seaweed: &Seaweed, root: &str) -> Registry {
    Registry::roadstead(Options::default().storage(seaweed.storage(root)))
}

/// Bytes that encode their own offset.
pub(crate) fn pattern(length: usize) -> Vec<u8> {
    let byte = |at: usize| (at.wrapping_mul(31) ^ (at >> 8) ^ (at >> 16)).to_le_bytes()[0];
    (0..length).map(byte).collect()
}
