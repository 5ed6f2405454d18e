//! Finds garbage in a store: manifests, links and blobs that nothing references, with the reason for each.
//!
//! - [`mark()`] finds it while clients push, run after run; [`remove_objects`] removes it.
//! - [`collect`] does both at once, for a store that no registry serves.
//!
//! `roadstead_repository` reads the store and decides which manifests stay. This crate knows no requests and no nodes:
//! `nodes/registry/jobs/src/collect` coordinates a collection with them.

mod extent;
mod mark;
mod offline;
mod plan;
mod remove;

pub use extent::{MarkExtent, object_key};
pub use mark::mark;
pub use offline::{CollectSummary, collect};
pub use plan::{GarbageReason, MarkPolicy, MarkResult, UnneededObject};
pub use remove::{TagIndexEntries, remove_objects};
pub use roadstead_repository::{
    CachedContent, CachedLink, CachedManifest, CachedRepository, CollectError, CollectOptions,
    CollectRefusal, DamagedEntry, Departed, DigestId, DigestIds, FetchRecord, Inventory as Marker,
    ManifestKey, ManifestUse, MirrorHoldings, MirrorScope, NodeFiles, PullFormat, PullTimes,
    RemovedTag, RemovedTagList, StoreCopy, UnmanagedContent, record_removed_tags, removed_tags,
    store_time,
};

#[cfg(test)]
mod tests;
