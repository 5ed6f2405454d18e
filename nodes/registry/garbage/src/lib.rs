//! Finds garbage in a store: manifests, links and blobs that nothing references, with the reason for each.
//!
//! - [`Marker`] finds it while clients push, run after run; [`remove_objects`] removes it.
//! - [`collect`] does both at once, for a store that no registry serves.
//!
//! `walk`, `links`, `manifests` and `blobs` read the store, `inventory` remembers the content that cannot change, `reachable`
//! and `plan` decide. This crate knows no requests and no nodes: `nodes/registry/jobs/src/collect` coordinates a
//! collection with them.

mod blobs;
mod digest_ids;
mod extent;
mod fetched;
mod holdings;
mod implied;
mod in_use;
mod inventory;
mod links;
mod manifests;
mod mark;
mod mirrored;
mod node_files;
mod offline;
mod plan;
mod present;
mod pull_times;
mod reachable;
mod references;
mod refusal;
mod remove;
mod removed_tags;
mod store_copy;
mod stored;
mod walk;

use roadstead_oci::Digest;
use roadstead_storage_driver::{StorePath, layout};

pub use blobs::BlobDirectory;
pub use digest_ids::{DigestId, DigestIds};
pub use extent::{MarkExtent, object_key};
pub use fetched::FetchRecord;
pub use holdings::{MirrorHoldings, UnmanagedContent};
pub use mark::{GarbageReason, MarkResult, Marker, UnneededObject};
pub use mirrored::{CachedContent, CachedLink, CachedManifest, CachedRepository, MirrorScope};
pub use node_files::{Departed, NodeFiles};
pub use offline::{CollectOptions, CollectSummary, collect};
pub use plan::MarkPolicy;
pub use present::PresentManifests;
pub use pull_times::{ManifestKey, ManifestUse, PullFormat, PullTimes};
pub use refusal::{CollectError, CollectRefusal, DamagedEntry};
pub use remove::{TagIndexEntries, remove_objects};
pub use removed_tags::{RemovedTag, RemovedTagList, record_removed_tags, removed_tags, store_time};
pub use store_copy::StoreCopy;
pub use stored::{StoredLink, StoredRepository};

/// Directories of a repository.
const LAYERS: &str = "_layers";
const REVISIONS: &str = "_manifests/revisions";
const TAGS: &str = "_manifests/tags";

/// The name of a repository, also of one with an invalid name.
fn repository_name(repository: &StorePath) -> &str {
    let root = layout::repositories();
    let below = repository.as_str().strip_prefix(root.as_str());
    below.map_or(repository.as_str(), |name| name.trim_start_matches('/'))
}

/// The directory of a digest below `parent`: `<parent>/sha256/<hex>`.
fn digest_path(parent: &str, digest: &Digest) -> String {
    format!("{parent}/{}/{}", digest.algorithm(), digest.hex())
}

#[cfg(test)]
mod tests;
